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
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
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
