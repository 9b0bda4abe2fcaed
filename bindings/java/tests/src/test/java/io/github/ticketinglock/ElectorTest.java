package io.github.ticketinglock;

import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.List;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What the Java layer adds to the elector: its thread, exceptions and the forms of stop. */
@ExtendWith(TicketingExtension.class)
class ElectorTest {

    @Test
    void campaignsAgainAfterAnErrorAndCanStopItself(TicketBroker broker) throws Exception {
        AtomicInteger runs = new AtomicInteger();
        AtomicReference<Elector> elector = new AtomicReference<>();
        elector.set(broker.elector("e", "a", leadership -> {
            if (runs.incrementAndGet() == 1) {
                throw new AssertionError("thrown by the test");
            }
            elector.get().stop();
            elector.get().close();
        }));
        elector.get().start().onStopped().get();
        assertEquals(2, runs.get());
        assertTrue(isFree(broker, "e"));
    }

    @Test
    void everyTermEndsWithASignal(TicketBroker broker) throws Exception {
        List<CompletableFuture<TicketException>> signals = new CopyOnWriteArrayList<>();
        try (Elector elector = broker.elector("e", "a", leadership -> {
            signals.add(leadership.onLoss());
            if (signals.size() == 1) {
                throw new IllegalStateException("thrown by the test");
            }
        })) {
            elector.start();
            until("a failed and a normal term", () -> signals.size() >= 2);
        }
        signals.forEach(it -> assertEquals(Kind.CLOSED, it.getNow(null).kind()));
    }

    @Test
    void stopDoesNotWaitInAThreadThatTheCurrentTermStarted(TicketBroker broker) throws Exception {
        ExecutorService earlier = Executors.newSingleThreadExecutor();
        ExecutorService current = Executors.newSingleThreadExecutor();
        AtomicInteger runs = new AtomicInteger();
        AtomicReference<Elector> elector = new AtomicReference<>();
        CompletableFuture<Void> checked = new CompletableFuture<>();
        Runnable waits = () -> assertFails(Kind.TIMEOUT, () -> elector.get().stop(Duration.ZERO));
        elector.set(broker.elector("e", "a", leadership -> {
            if (runs.incrementAndGet() == 1) {
                earlier.execute(leadership::stepDown);
                leadership.awaitStop(TIMEOUT);
            } else {
                earlier.submit(waits).get();
                current.submit(elector.get()::close).get();
                checked.complete(null);
            }
        }));
        elector.get().start().onStopped().get();
        assertTrue(checked.isDone());
        List.of(earlier, current).forEach(ExecutorService::shutdown);
    }

    @Test
    void aBrokenLoggerDoesNotEndTheElector(TicketBroker broker) throws Exception {
        Logger logger = Logger.getLogger("io.github.ticketinglock");
        logger.setFilter(record -> {
            throw new NoClassDefFoundError("thrown by the test");
        });
        AtomicInteger runs = new AtomicInteger();
        try (Elector elector = broker.elector("e", "a", leadership -> {
            throw new IllegalStateException("run " + runs.incrementAndGet());
        })) {
            CompletableFuture<Void> stopped = elector.start().onStopped();
            until("the second run", () -> runs.get() >= 2 || stopped.isDone());
            assertFalse(stopped.isDone());
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    void taskThatDoesNotReturnKeepsItsLock(TicketBroker broker) throws Exception {
        CompletableFuture<Ticket> term = new CompletableFuture<>();
        CountDownLatch finish = new CountDownLatch(1);
        Elector elector = broker.elector("e", "a", leadership -> {
            leadership.close();
            leadership.closeAsync().get();
            leadership.abandon();
            term.complete(leadership);
            finish.await();
        });
        elector.start();
        Ticket leadership = term.get();
        assertFails(Kind.INVALID_INPUT, elector::start);
        assertFails(Kind.INVALID_INPUT, () -> elector.stop(Duration.ofSeconds(-1)));
        assertFalse(leadership.shouldStop());

        assertFails(Kind.TIMEOUT, () -> elector.stop(Duration.ofMillis(50)));
        assertTrue(leadership.shouldStop());
        assertEquals(OptionalLong.of(leadership.token()), elector.token());
        assertFalse(isFree(broker, "e"));
        finish.countDown();
        elector.stop();
        assertFalse(elector.isLeader());
        assertTrue(isFree(broker, "e"));
    }

    @Test
    void explicitReleaseResigns(TicketBroker broker) throws Exception {
        CompletableFuture<Boolean> wasFree = new CompletableFuture<>();
        try (Elector elector = broker.elector("e", "a", leadership -> {
            leadership.release();
            wasFree.complete(isFree(broker, "e"));
        })) {
            elector.start();
            assertTrue(wasFree.get());
        }
    }

    @Test
    void survivesGarbageCollectionAndEndsWithItsClient(TicketBroker broker) throws Exception {
        Ticket rival = broker.campaign("e", "a");
        CompletableFuture<Void> stopped = broker.elector("e", "b", leadership -> leadership.awaitStop(TIMEOUT))
                .start()
                .onStopped();
        System.gc();
        rival.close();
        until("the election", () -> broker.leader("e").isPresent());
        broker.close();
        stopped.get();
    }

    @Test
    void misuseIsRejected(TicketBroker broker) throws Exception {
        Elector elector = broker.elector("e", "a", leadership -> {});
        elector.stop();
        assertFails(Kind.INVALID_INPUT, elector::start);
        assertThrows(NullPointerException.class, () -> broker.elector("e", "a", null));
        CampaignOptions limited = CampaignOptions.defaults().withDeadline(TIMEOUT);
        assertFails(Kind.INVALID_INPUT, () -> broker.elector("e", "a", limited, leadership -> {}));
    }
}
