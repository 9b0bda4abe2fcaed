package io.github.ticketinglock;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A reentrant {@link Lock} that a thread owns. All views of one key from one client are the same lock. Threads wait in
 * the server's FIFO queue, and queue again every 255 s.
 *
 * <p>Unlike a local lock, this one can be lost. Re-entry then throws the {@linkplain LockHandle#checkHeld loss}, and
 * the thread must still unlock its earlier holds. Acquire errors other than a timeout are also thrown.
 *
 * <p>A view with {@linkplain AcquireOptions#withShared shared} options is a read lock. There are no upgrades: a thread
 * that holds a share gets an {@link IllegalMonitorStateException} from a view that allows fewer holders.
 */
public final class FencedLock implements Lock {
    private static final Duration MAX_WAIT = Duration.ofSeconds(255);
    private static final Map<Owner, Hold> HOLDS = new ConcurrentHashMap<>();

    private final TicketBroker broker;
    private final String key;
    private final AcquireOptions options;

    private record Owner(TicketBroker broker, String key, Thread thread) {}

    private record Hold(Ticket ticket, long count) {}

    FencedLock(TicketBroker broker, String key, AcquireOptions options) {
        this.broker = broker;
        this.key = key;
        this.options = options;
    }

    @Override
    public void lock() {
        boolean isLocked = reenter();
        while (!isLocked) {
            isLocked = enter(broker.attemptCall(key, options, MAX_WAIT).join());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        // The timeout is 292 years.
        tryLock(Long.MAX_VALUE, TimeUnit.NANOSECONDS);
    }

    @Override
    public boolean tryLock() {
        return reenter() || enter(broker.tryAcquire(key, options));
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        long start = System.nanoTime();
        long timeout = Math.max(0, unit.toNanos(time));
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        // A short timeout could elapse during the round trip, although the lock is free.
        boolean isLocked = timeout < TimeUnit.SECONDS.toNanos(1) ? tryLock() : reenter();
        long left = timeout - (System.nanoTime() - start);
        while (!isLocked && left > 0) {
            Duration wait = Duration.ofNanos(Math.min(left, MAX_WAIT.toNanos()));
            isLocked = enter(broker.attemptCall(key, options, wait).await(left));
            left = timeout - (System.nanoTime() - start);
        }
        if (!isLocked) {
            // The timeout can elapse before the core reports an outage, which must not look like contention.
            broker.waitReady(Duration.ZERO);
        }
        return isLocked;
    }

    /**
     * Ends one hold, even if this method throws. The last one {@linkplain Ticket#close closes} the ticket.
     *
     * @throws IllegalMonitorStateException if this thread has no hold
     * @throws TicketException {@code NOT_HELD} if the lease expired or the ticket was ended directly, so another client
     *     may have held the lock
     */
    @Override
    public void unlock() {
        Hold hold = hold();
        if (hold.count > 1) {
            HOLDS.put(owner(), new Hold(hold.ticket, hold.count - 1));
        } else {
            HOLDS.remove(owner());
            hold.ticket.close(true);
        }
    }

    /** Throws {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    /**
     * Returns the ticket of this thread, for its fencing token, renewal and loss notification.
     *
     * @throws IllegalMonitorStateException if this thread has no hold
     */
    public Ticket ticket() {
        return hold().ticket;
    }

    /** Returns how often this thread must call {@link #unlock}. A loss does not change the number. */
    public long getHoldCount() {
        Hold hold = HOLDS.get(owner());
        return hold == null ? 0 : hold.count;
    }

    private boolean enter(Optional<Ticket> granted) {
        granted.ifPresent(ticket -> HOLDS.put(owner(), new Hold(ticket, 1)));
        return granted.isPresent();
    }

    private boolean reenter() {
        Hold hold = HOLDS.get(owner());
        if (hold != null) {
            hold.ticket.checkHeld();
            if (!options.isSatisfiedBy(hold.ticket.grants().get(0).limit())) {
                throw new IllegalMonitorStateException(
                        "cannot upgrade the shared lock \"" + key + "\" that this thread holds: unlock it first");
            }
            HOLDS.put(owner(), new Hold(hold.ticket, hold.count + 1));
        }
        return hold != null;
    }

    private Hold hold() {
        Hold hold = HOLDS.get(owner());
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock \"" + key + "\"");
        }
        return hold;
    }

    private Owner owner() {
        return new Owner(broker, key, Thread.currentThread());
    }
}
