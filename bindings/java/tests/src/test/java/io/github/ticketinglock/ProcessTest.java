package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.runJava;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.Support.Background;
import io.github.ticketinglock.TicketException.LossReason;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Process exit, server death and virtual threads. */
@ExtendWith(TicketingExtension.class)
class ProcessTest {
    private static final int WAITERS = 100;

    /** Exits while a lock is auto-renewed and waiters are pending. */
    static final class Exit {
        public static void main(String[] args) throws Exception {
            TicketBroker broker = TicketBroker.connect(args[0]);
            broker.acquire("k", LONG.withKeep(Duration.ofHours(1)));
            for (int i = 0; i < WAITERS; i++) {
                broker.acquireAsync("k", LONG);
            }
            untilWaiters(broker, "k", WAITERS);
            if (args[1].equals("exit")) {
                new Background<>(() -> broker.acquire("k", LONG));
                untilWaiters(broker, "k", WAITERS + 1);
                System.exit(0);
            }
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"return", "exit"})
    void exitsCleanlyWithWaitersPending(String how, TestServer server) throws Exception {
        assertEquals("", runJava(List.of(), Exit.class, server.address(), how));
    }

    /** The readers wait in native code, where they delay the exit of the JVM. */
    static final class ReadersAfterClose {
        private static final List<String> READERS = List.of("ticketing-completions", "ticketing-log");

        public static void main(String[] args) throws Exception {
            until("close ends the readers", () -> closeEndsReaders(args[0]));
        }

        /** A reader that is not woken waits for 2 s in every attempt. A slow machine only needs more attempts. */
        private static boolean closeEndsReaders(String address) throws Exception {
            List<Thread> readers;
            try (TicketBroker broker = TicketBroker.connect(address)) {
                broker.acquire("k", LONG).release();
                readers = Thread.getAllStackTraces().keySet().stream()
                        .filter(thread -> READERS.contains(thread.getName()))
                        .toList();
            }
            assertEquals(READERS.size(), readers.size());
            boolean haveEnded = true;
            for (Thread reader : readers) {
                reader.join(250);
                haveEnded &= !reader.isAlive();
            }
            for (Thread reader : readers) {
                reader.join();
            }
            return haveEnded;
        }
    }

    @Test
    void closingTheLastClientEndsTheReaders(TestServer server) throws Exception {
        runJava(List.of(), ReadersAfterClose.class, server.address());
    }

    /** Each task calls {@code System.exit}, while a shutdown hook waits for its elector in another way. */
    static final class ExitInTasks {
        public static void main(String[] args) throws Exception {
            TicketBroker broker = TicketBroker.builder(args[0])
                    .drainTimeout(Duration.ofMillis(100))
                    .build();
            CompletableFuture<Void> exit = new CompletableFuture<>();
            for (String how : List.of("stop", "close", "stopAsync", "earlier")) {
                CompletableFuture<Ticket> term = new CompletableFuture<>();
                Elector elector = broker.elector(how, "a", leadership -> {
                    term.complete(leadership);
                    exit.join();
                    System.exit(0);
                });
                elector.start();
                CompletableFuture<TicketException> loss = term.get().lossOnly();
                Future<?> earlier = how.equals("earlier") ? elector.stopAsync() : null;
                Runtime.getRuntime().addShutdownHook(new Thread(new FutureTask<>(() -> {
                    switch (how) {
                        case "stop" -> elector.stop();
                        case "close" -> elector.close();
                        case "stopAsync" -> elector.stopAsync().get();
                        default -> earlier.get();
                    }
                    return System.out.printf("lost %s%n", loss.get().lossReason());
                })));
            }
            exit.complete(null);
        }
    }

    @Test
    void aShutdownHookDoesNotWaitForeverForAnElector(TestServer server) throws Exception {
        String output = runJava(List.of(), ExitInTasks.class, server.address());
        assertEquals(4, output.lines().filter("lost LEASE_EXPIRING"::equals).count(), output);
    }

    @Test
    void killedServerFailsEveryCall(TestServer server, TicketBroker broker) throws Exception {
        Ticket held = broker.acquire("k", LONG);
        Ticket kept =
                broker.acquire("kept", LONG.withLease(Duration.ofSeconds(8)).withKeep(Duration.ofHours(1)));
        AcquireOptions options = LONG.withWait(Duration.ofSeconds(8));
        List<Future<?>> calls = new ArrayList<>();
        calls.add(new Background<>(() -> broker.acquire("k", options)));
        calls.add(broker.acquireAsync("k", options));
        until(
                "both are queued",
                () -> broker.waiters("k") == 2 || calls.stream().anyMatch(Future::isDone));

        server.close();
        calls.add(new Background<>(() -> broker.getLock("k").tryLock()));
        AcquireOptions brief = LONG.withDeadline(Duration.ofMillis(200));
        AcquireOptions once = brief.withWait(Duration.ZERO);
        calls.add(new Background<>(() -> broker.tryHold("k", Ticket::token, once)));
        calls.add(broker.tryAcquireAsync("k", once));
        calls.add(broker.acquireAllAsync(List.of("a", "b"), options));
        calls.add(held.renewAsync(TIMEOUT));
        calls.add(held.releaseAsync());
        for (Future<?> call : calls) {
            assertTrue(failure(TicketException.class, call).isTransient());
        }
        assertEquals(LossReason.RENEWAL_UNCONFIRMED, kept.onLoss().get().lossReason());
        assertEquals(
                LossReason.RENEWAL_UNCONFIRMED,
                assertThrows(TicketException.class, kept::close).lossReason());
    }

    /** With one carrier thread, a waiter that pinned it would keep the others from queueing. */
    static final class VirtualThreads {
        public static void main(String[] args) throws Exception {
            ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
            try (TicketBroker broker = TicketBroker.connect(args[0])) {
                Ticket held = broker.acquire("k", LONG);
                FencedLock lock = broker.getLock("k");
                List<Future<?>> waiters = new ArrayList<>();
                for (int i = 0; i < WAITERS; i++) {
                    waiters.add(threads.submit(
                            () -> broker.acquire("k", LONG).releaseAsync().get()));
                    waiters.add(threads.submit(() -> {
                        lock.lock();
                        lock.unlock();
                    }));
                }
                untilWaiters(broker, "k", waiters.size());
                held.release();
                for (Future<?> waiter : waiters) {
                    waiter.get();
                }
            }
        }
    }

    @Test
    void waitingDoesNotPinVirtualThreads(TestServer server) throws Exception {
        List<String> options =
                List.of("-Djdk.virtualThreadScheduler.parallelism=1", "-Djdk.virtualThreadScheduler.maxPoolSize=1");
        assertEquals("", runJava(options, VirtualThreads.class, server.address()));
    }
}
