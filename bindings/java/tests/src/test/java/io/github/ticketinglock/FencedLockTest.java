package io.github.ticketinglock;

import static io.github.ticketinglock.Support.ATTEMPT;
import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import faults.FaultyProxy;
import io.github.ticketinglock.Support.Background;
import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.TicketException.LossReason;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

@ExtendWith(TicketingExtension.class)
class FencedLockTest {
    @Test
    void isReentrantAcrossViews(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k");
        lock.lock();
        Ticket ticket = lock.ticket();
        broker.getLock("k").lockInterruptibly();
        assertTrue(lock.tryLock() && lock.tryLock(1, TimeUnit.DAYS));
        for (int holds = 4; holds > 0; holds--) {
            assertEquals(holds, lock.getHoldCount());
            assertSame(ticket, lock.ticket());
            assertFalse(isFree(broker, "k"));
            lock.unlock();
        }
        assertTrue(isFree(broker, "k"));
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void readersShareAndAWriterExcludes(TicketBroker broker) throws Exception {
        FencedReadWriteLock lock = broker.getReadWriteLock("k", LONG.withShared(true));
        lock.writeLock().lock();
        assertFalse(new Background<Boolean>(lock.readLock()::tryLock).get());
        lock.writeLock().unlock();

        lock.readLock().lock();
        assertTrue(lock.readLock().isHeldByCurrentThread());
        assertFalse(lock.writeLock().isHeldByCurrentThread());
        assertFalse(new Background<Boolean>(lock.writeLock()::tryLock).get());
        broker.tryAcquire("k", ATTEMPT.withShared(true)).orElseThrow().release();
        assertThrows(IllegalMonitorStateException.class, lock.writeLock()::lock);
        lock.readLock().unlock();
        assertFails(Kind.INVALID_INPUT, () -> broker.getReadWriteLock("k", LONG.withLimit(2)));
    }

    @Test
    void aLostLockIsNotHeldAndCanBeLockedAgain(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k", LONG);
        lock.lock();
        assertFalse(new Background<>(lock::isHeldByCurrentThread).get());
        lock.ticket().requestStop();
        assertTrue(lock.isHeldByCurrentThread());
        broker.release("k", lock.ticket().token());
        assertFails(Kind.NOT_HELD, () -> lock.ticket().renew(Duration.ofSeconds(250)));
        until("the loss", () -> !lock.isHeldByCurrentThread());
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
        assertTrue(lock.tryLock());
        lock.unlock();
    }

    @Test
    void unlockReportsThatTheTicketHasEnded(TicketBroker broker) {
        for (Consumer<Ticket> end : List.<Consumer<Ticket>>of(Ticket::close, Ticket::release)) {
            FencedLock lock = broker.getLock("k");
            lock.lock();
            end.accept(lock.ticket());
            assertFails(Kind.NOT_HELD, lock::unlock);
            assertEquals(0, lock.getHoldCount());
        }
    }

    @Test
    void outageIsNotReportedAsContention() throws Exception {
        // This listener never sends a greeting.
        try (ServerSocket silent = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"));
                TicketBroker broker = TicketBroker.connect("127.0.0.1:" + silent.getLocalPort())) {
            FencedLock lock = broker.getLock("k");
            assertFails(Kind.NOT_CONNECTED, () -> lock.tryLock(1500, TimeUnit.MILLISECONDS));
            assertFails(Kind.NOT_CONNECTED, () -> lock.tryLock(1, TimeUnit.MILLISECONDS));
        }
    }

    @Test
    void timeoutBelowARoundTripReportsAHeldLock(TicketBroker broker) throws Exception {
        try (Ticket held = broker.acquire("k", LONG)) {
            for (long micros = 10; micros < 5000; micros += 50) {
                assertFalse(broker.getLock(held.key()).tryLock(micros, TimeUnit.MICROSECONDS));
            }
        }
    }

    @Test
    void belongsToOneThreadAndOneClient(TestServer server, TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k");
        lock.lock();
        assertFalse(new Background<>(lock::tryLock).get());
        failure(IllegalMonitorStateException.class, new Background<>(Executors.callable(lock::unlock)));
        try (TicketBroker other = TicketBroker.connect(server.address())) {
            assertFalse(other.getLock("k").tryLock());
        }
        lock.unlock();
    }

    @Test
    void excludesOtherThreads(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k");
        List<Long> tokens = new ArrayList<>();
        Runnable work = () -> {
            for (int i = 0; i < 50; i++) {
                lock.lock();
                tokens.add(lock.ticket().token());
                lock.unlock();
            }
        };
        for (Future<?> worker : Stream.generate(() -> new Background<>(Executors.callable(work)))
                .limit(8)
                .toList()) {
            worker.get();
        }
        assertEquals(400, tokens.size());
        assertEquals(tokens.stream().distinct().sorted(Long::compareUnsigned).toList(), tokens);
    }

    @ParameterizedTest
    @ValueSource(longs = {Long.MIN_VALUE, 0, 1, 50_000_000, 200_000_000, 1_100_000_000})
    void timedTryLockNeverGivesUpEarly(long nanos, TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k");
        try (Ticket held = broker.acquire("k", LONG)) {
            long start = System.nanoTime();
            assertFalse(lock.tryLock(nanos, TimeUnit.NANOSECONDS));
            assertTrue(System.nanoTime() - start >= nanos);
            untilWaiters(broker, held.key(), 0);
        }
        // A stall can fail one attempt, but none could succeed within this timeout.
        until("a free lock ignores the timeout", () -> lock.tryLock(Math.min(nanos, 1), TimeUnit.NANOSECONDS));
        lock.unlock();
    }

    @Test
    void onlyLockIgnoresInterrupts(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k");
        lock.lock();
        Background<Boolean> uninterruptible = new Background<>(() -> {
            lock.lock();
            lock.unlock();
            return Thread.interrupted();
        });
        Background<Long> interruptible = new Background<>(() -> {
            lock.lockInterruptibly();
            return lock.getHoldCount();
        });
        untilWaiters(broker, "k", 2);
        uninterruptible.thread.interrupt();
        interruptible.thread.interrupt();
        failure(InterruptedException.class, interruptible);
        untilWaiters(broker, "k", 1);
        lock.unlock();
        assertTrue(uninterruptible.get(), "the interrupt status is preserved");
    }

    @Test
    void unansweredAcquireIsResolved(TestServer server) throws Throwable {
        List<ThrowingConsumer<FencedLock>> entries =
                List.of(FencedLock::lock, FencedLock::lockInterruptibly, FencedLock::tryLock);
        for (ThrowingConsumer<FencedLock> entry : entries) {
            try (FaultyProxy proxy = new FaultyProxy(server.address());
                    TicketBroker broker = TicketBroker.connect(proxy.address())) {
                broker.waitReady(TIMEOUT);
                FencedLock lock = broker.getLock(FaultyProxy.CUT);
                entry.accept(lock);
                lock.unlock();
            }
        }
    }

    @Test
    void shortTryLockFailsOrIsInterruptedDuringAStall(TestServer server) throws Exception {
        try (FaultyProxy proxy = new FaultyProxy(server.address());
                TicketBroker broker = TicketBroker.connect(proxy.address())) {
            broker.waitReady(TIMEOUT);
            FencedLock lock = broker.getLock(FaultyProxy.STALLED);
            until("an attempt whose timeout is not extended", () -> {
                long start = System.nanoTime();
                assertFails(Kind.NOT_CONNECTED, () -> lock.tryLock(200, TimeUnit.MILLISECONDS));
                return System.nanoTime() - start < TimeUnit.MILLISECONDS.toNanos(400);
            });
            assertFails(Kind.NOT_CONNECTED, () -> lock.tryLock(0, TimeUnit.MILLISECONDS));
            Background<Boolean> waiter = new Background<>(() -> lock.tryLock(1, TimeUnit.DAYS));
            until("the thread waits", () -> waiter.thread.getState() == Thread.State.WAITING);
            waiter.thread.interrupt();
            failure(InterruptedException.class, waiter);
            server.close();
        }
    }

    @Test
    void unmatchedUnlockReleasesNothing(TicketBroker broker) {
        List<FencedLock> views = Stream.of(LONG, LONG.withLimit(2), LONG.withShared(true))
                .map(options -> broker.getLock("k", options))
                .toList();
        for (FencedLock held : views) {
            held.lock();
            views.stream()
                    .filter(view -> view != held)
                    .forEach(view -> assertThrows(IllegalMonitorStateException.class, view::unlock));
            assertFalse(isFree(broker, "k"));
            held.unlock();
        }
    }

    @Test
    void viewWithOptionsIsRenewed(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k", LONG.withLease(Duration.ofSeconds(6)));
        lock.lock();
        Ticket ticket = lock.ticket();
        until("a renewal", () -> {
            ticket.checkHeld();
            Duration before = ticket.remaining();
            Thread.sleep(200);
            return ticket.remaining().compareTo(before) > 0;
        });
        ticket.keep(TIMEOUT);
        assertFails(Kind.INVALID_INPUT, () -> ticket.keep(TIMEOUT));
        lock.unlock();
    }

    @Test
    void keepReplacesTheDefaultLimitOfAView(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k", LONG.withLease(Duration.ofSeconds(4)));
        lock.lock();
        Ticket ticket = lock.ticket();
        ticket.keep(Duration.ZERO);
        until("the time limit", () -> ticket.lossReason() == TicketException.LossReason.TIME_LIMIT);
        assertEquals(
                LossReason.TIME_LIMIT, assertFails(Kind.NOT_HELD, lock::unlock).lossReason());
    }

    @Test
    void viewWithOptionsWorksWithoutRenewal() {
        try (TestServer server = TestServer.start("--max-hold", "0");
                TicketBroker broker = TicketBroker.connect(server.address())) {
            FencedLock lock = broker.getLock("k", LONG);
            lock.lock();
            assertFails(Kind.UNSUPPORTED, () -> lock.ticket().keep(Duration.ofHours(1)));
            lock.ticket().keep(Duration.ofSeconds(1));
            lock.unlock();
        }
    }

    @Test
    void reentryFailsAfterALoss(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k", LONG);
        lock.lock();
        broker.release("k", lock.ticket().token());
        assertFails(Kind.NOT_HELD, () -> lock.ticket().renew(TIMEOUT));

        List<Executable> entries = List.of(
                lock::lock, lock::lockInterruptibly, lock::tryLock, () -> lock.tryLock(500, TimeUnit.MILLISECONDS));
        for (Executable entry : entries) {
            assertEquals(LossReason.NOT_HELD, assertFails(Kind.NOT_HELD, entry).lossReason());
        }
        assertFails(Kind.NOT_HELD, lock::unlock);
        assertEquals(0, lock.getHoldCount());
        assertTrue(lock.tryLock());
        lock.unlock();
    }
}
