package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.isFree;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What the Java layer adds to shared locks: the share of a grant, and re-entry through a lock view. */
@ExtendWith(TicketingExtension.class)
class SharedLockTest {
    private static final String SHARED_JSON =
            "{\"key\":\"k\",\"token\":\"9\",\"generation\":\"7\",\"slot\":65534,\"limit\":65535}";

    @Test
    void shareSurvivesDetachJsonAndAdoption(TicketBroker broker) throws Exception {
        // The other setters must preserve the limit.
        AcquireOptions permit = LONG.withLimit(3).withWait(TIMEOUT).withLease(TIMEOUT);
        try (Ticket first = broker.acquire("k", permit)) {
            Grant second = Grant.fromJson(broker.acquire("k", permit).detach().toJson());
            try (Ticket adopted = broker.adopt(second, TIMEOUT)) {
                assertEquals(List.of(first.token(), 1), List.of(adopted.generation(), adopted.slot()));
                assertEquals(
                        List.of(first.token(), 1, 3), shareOf(adopted.grants().get(0)));
                assertEquals(2, broker.status("k").holders());
            }
        }
    }

    @Test
    void shareIsPartOfTheGrant() {
        Grant grant = Grant.fromJson(SHARED_JSON);
        assertEquals(new Share(7, 65_534, 65_535), grant.share());
        assertEquals(List.of(7L, 65_534, 65_535), shareOf(grant));
        assertTrue(grant.toString().endsWith(", generation=7, slot=65534, limit=65535]"), grant.toString());
        assertEquals(List.of(9L, 0, 1), shareOf(new Grant("k", 9, 0, null, Duration.ZERO)));
    }

    @Test
    void lockViewCannotUpgradeAShare(TicketBroker broker) {
        FencedLock writer = broker.getLock("k", LONG);
        FencedLock permit = broker.getLock("k", LONG.withLimit(2));
        FencedLock reader = broker.getLock("k", LONG.withShared(true));
        List<FencedLock> strictestFirst = List.of(writer, permit, reader);
        for (FencedLock held : strictestFirst) {
            held.lock();
            for (FencedLock view : strictestFirst) {
                if (strictestFirst.indexOf(view) < strictestFirst.indexOf(held)) {
                    assertThrows(IllegalMonitorStateException.class, view::lock);
                } else {
                    view.lock();
                    view.unlock();
                }
            }
            held.unlock();
            assertTrue(isFree(broker, "k"));
        }
    }

    private static List<Number> shareOf(Grant grant) {
        return List.of(grant.generation(), grant.slot(), grant.limit());
    }
}
