package io.github.ticketinglock;

import static io.github.ticketinglock.Support.ATTEMPT;
import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(TicketingExtension.class)
class LocksTest {
    private static final AcquireOptions KEPT = LONG.withKeep(Duration.ofHours(1));

    @Test
    void theBlockOwnsItsLockUntilItEnds(TicketBroker broker) throws Exception {
        boolean wasFree = Locks.withLock(broker, "k", ticket -> {
            ticket.close();
            return isFree(broker, "k");
        });
        assertFalse(wasFree);
        assertTrue(isFree(broker, "k"));
        assertThrows(
                IOException.class,
                () -> Locks.withLock(broker, "k", LONG, ticket -> {
                    throw new IOException();
                }));
        assertThrows(NullPointerException.class, () -> Locks.withLock(broker, "k", null));
        assertTrue(isFree(broker, "k"));
    }

    @Test
    void onlyItsOwnContentionSkipsABlock(TicketBroker broker) throws Exception {
        assertNull(Locks.tryWithLock(broker, "k", ATTEMPT, ticket -> null).value());
        try (Ticket held = broker.acquire("held", LONG)) {
            Locks.Attempt<Long> attempt = Locks.tryWithLock(broker, held.key(), ATTEMPT, Ticket::token);
            assertTrue(attempt.isSkipped());
            assertThrows(IllegalStateException.class, attempt::value);
            assertFails(
                    Kind.TIMEOUT, () -> Locks.tryWithLock(broker, "k", ATTEMPT, it -> broker.acquire("held", ATTEMPT)));
        }
        assertFails(Kind.INVALID_INPUT, () -> Locks.tryWithLock(broker, "a b", ATTEMPT, Ticket::token));
    }

    @Test
    void aCallThatNeverWaitsRejectsAWait(TicketBroker broker) {
        AcquireOptions waits = AcquireOptions.defaults().withWait(Duration.ofNanos(1));
        String block = assertFails(Kind.INVALID_INPUT, () -> Locks.tryWithLock(broker, "k", waits, Ticket::token))
                .getMessage();
        String ticket = assertFails(Kind.INVALID_INPUT, () -> broker.tryAcquire("k", waits))
                .getMessage();
        assertTrue(block.endsWith("use tryHold") && ticket.endsWith("use acquire"));
        assertEquals(ticket, broker.tryAcquireAsync("k", waits).exceptionNow().getMessage());
    }

    @Test
    void everyFormIsAHoldWhoseLeaseIsATimeLimit(TicketBroker broker) throws Exception {
        List<Form> forms = List.of(
                (options, block) -> Locks.withLock(broker, "k", options, block),
                (options, block) -> Locks.tryWithLock(broker, "k", options, block),
                (options, block) -> {
                    try {
                        Locks.withLockAsync(broker, "k", options, it -> CompletableFuture.completedStage(block.run(it)))
                                .join();
                    } catch (CompletionException error) {
                        throw (TicketException) error.getCause();
                    }
                });
        for (Form form : forms) {
            form.run(AcquireOptions.defaults().withResolve(false), ticket -> {
                assertTrue(ticket.remaining().toSeconds() <= 30);
                return assertFails(Kind.INVALID_INPUT, ticket::detach);
            });
            AcquireOptions limited = ATTEMPT.withLease(Duration.ofSeconds(2));
            TicketException loss = assertFails(
                    Kind.NOT_HELD, () -> form.run(limited, it -> it.lossOnly().join()));
            assertEquals(TicketException.LossReason.TIME_LIMIT, loss.lossReason());
            until("the expiry", () -> isFree(broker, "k"));
        }
        assertThrows(IllegalStateException.class, () -> Locks.withLock(broker, "k", it -> new CompletableFuture<>()));
    }

    private interface Form {
        void run(AcquireOptions options, Locks.Block<Object, RuntimeException> block) throws Exception;
    }

    @Test
    void workThatOutlivesItsBlockIsSignalledBeforeTheRelease(TestServer server) throws Exception {
        // The signal must not depend on the executor.
        try (TicketBroker broker =
                TicketBroker.builder(server.address()).executor(task -> {}).build()) {
            CompletableFuture<CompletableFuture<TicketException>> signal = new CompletableFuture<>();
            assertThrows(
                    IOException.class,
                    () -> Locks.withLock(broker, "k", ticket -> {
                        signal.complete(ticket.onLoss());
                        throw new IOException();
                    }));
            assertEquals(
                    TicketException.LossReason.CLOSED, signal.get().getNow(null).lossReason());
            assertThrows(
                    CancellationException.class,
                    Locks.withLock(broker, "k", it -> new AtomicReference<>(it.onLoss()))
                            .get()::get);
        }
    }

    @Test
    void aStageThatTimesOutSignalsItsWork(TicketBroker broker) throws Exception {
        CompletableFuture<CompletableFuture<TicketException>> signal = new CompletableFuture<>();
        CompletableFuture<Object> result = Locks.withLockAsync(broker, "k", KEPT, ticket -> {
            signal.complete(ticket.onLoss());
            return new CompletableFuture<>().orTimeout(1, TimeUnit.MILLISECONDS);
        });
        failure(TimeoutException.class, result);
        assertEquals(
                TicketException.LossReason.CLOSED, signal.get().getNow(null).lossReason());
    }

    @Test
    void anAsyncBlockCompletesAfterTheRelease(TicketBroker broker) throws Exception {
        assertEquals(
                7,
                Locks.withLockAsync(broker, "k", KEPT, it -> CompletableFuture.completedStage(7))
                        .get());
        assertTrue(isFree(broker, "k"));
        List<Locks.Block<CompletionStage<Object>, ?>> failing = List.of(
                it -> null,
                it -> CompletableFuture.failedStage(new NullPointerException()),
                it -> requireNonNull(null));
        for (var block : failing) {
            failure(NullPointerException.class, Locks.withLockAsync(broker, "k", KEPT, block));
            assertTrue(isFree(broker, "k"));
        }
        failure(TicketException.class, Locks.withLockAsync(broker, "a b", KEPT, it -> new CompletableFuture<>()));
    }

    @Test
    void cancellationLeavesTheQueueOrRequestsAStop(TicketBroker broker) throws Exception {
        CompletableFuture<Ticket> started = new CompletableFuture<>();
        CompletableFuture<Object> work = new CompletableFuture<>();
        CompletableFuture<?> running = Locks.withLockAsync(broker, "k", KEPT, ticket -> {
            started.complete(ticket);
            return work;
        });
        assertFalse(started.get().shouldStop());
        CompletableFuture<?> waiting = Locks.withLockAsync(broker, "k", KEPT, it -> new CompletableFuture<>());
        untilWaiters(broker, "k", 1);
        waiting.cancel(false);
        untilWaiters(broker, "k", 0);

        running.cancel(false);
        assertTrue(started.get().shouldStop());
        assertFalse(isFree(broker, "k"));
        work.complete(null);
        until("the release", () -> isFree(broker, "k"));
    }
}
