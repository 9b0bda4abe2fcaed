package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.Support.Background;
import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.TicketException.LossReason;
import io.github.ticketinglock.junit.TicketingExtension;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A {@link FencedLock} that is lost, or is never unlocked. */
@ExtendWith(TicketingExtension.class)
class ThreadHoldTest {
    private static final AcquireOptions SHORT = LONG.withLease(Duration.ofSeconds(2));

    private final Logger logger = Logger.getLogger("io.github.ticketinglock");
    private final List<String> logs = new CopyOnWriteArrayList<>();

    @BeforeEach
    void captureLogs() {
        logger.setFilter(record -> logs.add(record.getMessage()));
    }

    @AfterEach
    void restoreLogs() {
        logger.setFilter(null);
    }

    @Test
    void aLossIsLoggedAndStillFailsReentry(TicketBroker broker) throws Exception {
        FencedLock released = broker.getLock("released-key");
        released.lock();
        released.ticket().release();
        FencedLock lock = broker.getLock("lost-key", LONG.withKeep(TIMEOUT));
        lock.lock();
        broker.release("lost-key", lock.ticket().token());
        assertFails(Kind.NOT_HELD, () -> lock.ticket().renew(TIMEOUT));
        until("the warning", () -> isLogged("reason=\"not_held\"", "lost-key"));
        assertFalse(isLogged("lost", "released-key"));
        assertFails(Kind.NOT_HELD, lock::tryLock);
        assertFails(Kind.NOT_HELD, lock::unlock);
    }

    @Test
    void theLeaseOfAnEndedThreadIsLeftToExpire(TicketBroker broker) throws Exception {
        var loss = new Background<>(() -> {
            FencedLock lock = broker.getLock("orphan", LONG);
            lock.lock();
            return lock.ticket().lossOnly();
        });
        until("the warning", () -> isLogged("thread ended", "orphan"));
        assertEquals(LossReason.LEASE_EXPIRING, loss.get().get().lossReason());
        assertFalse(isFree(broker, "orphan"), "work that the thread started may still be running");
    }

    @ParameterizedTest
    @ValueSource(longs = {0, 1})
    void aLockCanBeAcquiredAgainAfterItsTimeLimit(long keepMillis, TicketBroker broker) throws Exception {
        FencedLock limited = broker.getLock("k", SHORT.withKeep(Duration.ofMillis(keepMillis)));
        limited.lock();
        Ticket first = limited.ticket();
        first.lossOnly().get();

        FencedLock lock = broker.getLock("k");
        until("the expiry", lock::tryLock);
        assertNotEquals(first.token(), lock.ticket().token());
        lock.unlock();
        assertTrue(isFree(broker, "k"));
        // If the second call was nested, the outer one still learns of its loss.
        assertFails(Kind.NOT_HELD, limited::unlock);
        assertEquals(0, lock.getHoldCount());
    }

    @Test
    void anEarlierLossEndsAtTheTimeLimit(TicketBroker broker) throws Exception {
        FencedLock lock = broker.getLock("k", SHORT.withKeep(Duration.ZERO));
        lock.lock();
        Ticket first = lock.ticket();
        broker.releaseAsync("k", first.token()).exceptionally(expired -> null).get();
        assertFails(Kind.NOT_HELD, () -> first.renew(TIMEOUT));
        // The limit is a time, and has no signal.
        Thread.sleep(2001);
        assertTrue(broker.getLock("k").tryLock());
        lock.unlock();
    }

    @Test
    void expiredLocksAreBoundedAndEndWithTheirThread(TicketBroker broker) throws Exception {
        List<WeakReference<Ticket>> tickets = new ArrayList<>();
        Background<Boolean> owner = new Background<>(() -> {
            for (int key = 0; key < 1100; key++) {
                FencedLock lock = broker.getLock("fixed:" + key, SHORT.withKeep(Duration.ZERO));
                lock.lock();
                tickets.add(new WeakReference<>(lock.ticket()));
            }
            until("the warning", () -> isLogged("reason=\"time_limit\"", "fixed:"));
            until("the bound", () -> countReachable(tickets) <= 1024);
            // The loss is reported before the server expires the lease.
            return broker.getLock("fixed:0").tryLock(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        });
        assertTrue(owner.get());
        until("the cleanup", () -> countReachable(tickets) == 0);
        assertFalse(isLogged("garbage-collected", "fixed:"));
    }

    private boolean isLogged(String text, String key) {
        return logs.stream().anyMatch(it -> it.contains(text) && it.contains(key));
    }

    private static long countReachable(List<WeakReference<Ticket>> tickets) {
        System.gc();
        return tickets.stream().filter(it -> it.get() != null).count();
    }
}
