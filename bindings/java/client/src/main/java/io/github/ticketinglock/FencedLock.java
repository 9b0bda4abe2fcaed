package io.github.ticketinglock;

import io.github.ticketinglock.ThreadHold.Owner;
import io.github.ticketinglock.internal.StrictLocks;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import org.jspecify.annotations.Nullable;

/**
 * A {@linkplain TicketBroker#hold hold} as a reentrant {@link Lock} that a thread owns, for code that locks and
 * unlocks in separate methods. All views of one key from one client are the same lock. Threads wait in the server's
 * FIFO queue, through failovers and outages.
 *
 * <p>Unlike a local lock, this one can be lost. Re-entry then throws the {@linkplain LockHandle#checkHeld loss}, and
 * the thread must still unlock its earlier holds. Acquire errors other than a timeout are also thrown. A loss is
 * logged within about a second. So is a thread that ends without unlocking: its ticket then signals a loss, and the lease
 * is left to expire. A pooled thread does not end with its task, so always unlock in a {@code finally} block.
 *
 * <p>Only the thread that locked can unlock. To unlock on another thread, return a future from the block of
 * {@link TicketBroker#holdAsync}, and complete it there. For a lock that must outlast {@code main}, use an
 * {@link Elector}. Closing the client treats a held lock like a running block.
 *
 * <p>A view with {@linkplain AcquireOptions#withShared shared} options is a read lock. There are no upgrades: a thread
 * that holds a share gets an {@link IllegalMonitorStateException} from a view that allows fewer holders. Read,
 * permit and exclusive holds are counted separately, and each needs an unlock through a view of its own kind.
 *
 * <p>Every acquire {@linkplain AcquireOptions#withResolve resolves} an indeterminate outcome, and a {@code BUSY}
 * response is thrown. Re-entry also throws after a stop request. The lock is auto-renewed for up to one day, unless its
 * options or a call of {@code ticket().keep} set another time. Unlike in Redisson, setting a lease does not disable
 * renewal: for a fixed lease, add {@code withKeep(Duration.ZERO)}.
 *
 * <p>With {@link AcquireOptions#withKeep} in the options of {@code getLock}, a lock can be left to expire. After
 * that limit, the thread's next lock call is a new acquire with a new token, and not a re-entry. A late unlock throws
 * {@code NOT_HELD} for the 1,024 most recent such locks, and {@link IllegalMonitorStateException} for older ones.
 */
public final class FencedLock implements Lock {
    static final Duration DEFAULT_KEEP = Duration.ofDays(1);

    /** A shorter timeout could elapse during the round trip, so that a free lock would never be acquired. */
    private static final Duration MIN_EXACT_TIMEOUT = Duration.ofMillis(100);

    /** The time for the response to the single attempt that precedes such a short wait. */
    private static final Duration ATTEMPT_TIMEOUT = Duration.ofMillis(500);

    static {
        StrictLocks.register(lock -> ((FencedLock) lock).strict(), lock -> ((FencedLock) lock).lockOrThrow());
    }

    private final TicketBroker broker;
    private final String key;
    private final AcquireOptions options;
    private final boolean mayExpire;

    FencedLock(TicketBroker broker, String key, AcquireOptions options, boolean mayExpire) {
        this.broker = broker;
        this.key = key;
        this.options = options;
        this.mayExpire = mayExpire;
    }

    @Override
    public void lock() {
        if (!reenter()) {
            enter(queue(null).join());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        // The timeout is 292 years.
        tryLock(Long.MAX_VALUE, TimeUnit.NANOSECONDS);
    }

    /**
     * Returns false if the lock is held.
     *
     * @throws TicketException {@code NOT_CONNECTED} if there is no connection, or the response misses the options'
     *     {@linkplain AcquireOptions#withDeadline deadline}
     */
    @Override
    public boolean tryLock() {
        return reenter() || enter(attempt(options.deadline()).join());
    }

    /**
     * Returns false if the lock is still held when the timeout elapses. A timeout below 100 ms allows up to 500 ms for
     * the first response, so that it can acquire a free lock.
     *
     * @throws TicketException {@code NOT_CONNECTED} instead of returning false, if no server has confirmed in time that
     *     the lock is held, or if there is no connection or no leader
     */
    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        long start = System.nanoTime();
        long timeout = Math.max(0, unit.toNanos(time));
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        boolean isLocked = reenter();
        boolean isShort = timeout < MIN_EXACT_TIMEOUT.toNanos();
        if (!isLocked && isShort) {
            isLocked = enter(attempt(ATTEMPT_TIMEOUT).await());
        }
        long left = timeout - (System.nanoTime() - start);
        if (!isLocked && left > 0) {
            try {
                isLocked = enter(queue(Duration.ofNanos(left)).await());
            } catch (TicketException error) {
                // The attempt has found the lock held, and the rest of the timeout can be shorter than a round trip.
                if (!isShort || error.kind() != TicketException.Kind.NOT_CONNECTED) {
                    throw error;
                }
            }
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
     * @throws IllegalMonitorStateException if this thread has no hold of this view's kind
     * @throws TicketException {@code NOT_HELD} if the lock was lost or the ticket was ended directly, so another client
     *     may have held the lock
     */
    @Override
    public void unlock() {
        ThreadHold hold = hold();
        if (!hold.counts.containsKey(options.mode())) {
            throw new IllegalMonitorStateException(
                    "this thread holds the lock \"%s\" as %s, not as %s: unlock the view that locked it"
                            .formatted(key, hold.counts.keySet(), options.mode()));
        }
        hold.counts.compute(options.mode(), (mode, count) -> count > 1 ? count - 1 : null);
        if (hold.counts.isEmpty()) {
            hold.unregister();
            if (!hold.ticket.exit(false)) {
                hold.ticket.checkHeld();
            }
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
        ThreadHold hold = ThreadHold.latest(owner());
        return hold == null ? 0 : hold.counts.getOrDefault(options.mode(), 0L);
    }

    /**
     * Returns whether this thread has a hold of this view's kind, and the lock is not lost.
     *
     * <p>If it is lost, this ends all of the thread's holds of the key. So a thread that unlocks only after a result of
     * true can lock again, and an unlock after false throws {@link IllegalMonitorStateException}.
     */
    public boolean isHeldByCurrentThread() {
        ThreadHold hold = ThreadHold.latest(owner());
        if (hold != null && hold.counts.containsKey(options.mode()) && hold.ticket.lossReason() != null) {
            hold.unregister();
            // The result of this method reports the loss.
            hold.ticket.closeAsync();
            // An expired hold can precede this one.
            return isHeldByCurrentThread();
        }
        return getHoldCount() > 0;
    }

    /** Returns a view whose locks must be unlocked, so that re-entry also fails after the time limit. */
    FencedLock strict() {
        return new FencedLock(broker, key, options, false);
    }

    private void lockOrThrow() {
        if (!reenter()) {
            AcquireOptions single = options.forLock(options.deadline()).withWait(Duration.ZERO);
            addHold(broker.acquireCall(key, single).join());
        }
    }

    private Call<Optional<Ticket>> attempt(@Nullable Duration deadline) {
        return broker.attemptCall(key, options.forLock(deadline));
    }

    private Call<Optional<Ticket>> queue(@Nullable Duration deadline) {
        return broker.optionalCall("acquire_unbounded", key, options.forLock(deadline));
    }

    private boolean enter(Optional<Ticket> granted) {
        granted.ifPresent(this::addHold);
        return granted.isPresent();
    }

    private void addHold(Ticket ticket) {
        Duration keep = options.keep();
        if (keep == null) {
            ticket.keepByDefault(DEFAULT_KEEP);
        }
        new ThreadHold(owner(), ticket, mayExpire ? keep : null).register(options.mode());
    }

    private boolean reenter() {
        ThreadHold hold = ThreadHold.active(owner());
        if (hold == null) {
            return false;
        }
        try {
            hold.ticket.checkHeld();
        } catch (TicketException lost) {
            if (hold.retireIfExpired()) {
                return false;
            }
            throw lost;
        }
        if (!options.isSatisfiedBy(hold.ticket.grants().get(0).limit())) {
            throw new IllegalMonitorStateException(
                    "cannot upgrade the shared lock \"" + key + "\" that this thread holds: unlock it first");
        }
        hold.counts.merge(options.mode(), 1L, Long::sum);
        return true;
    }

    private ThreadHold hold() {
        ThreadHold hold = ThreadHold.latest(owner());
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock \"" + key + "\"");
        }
        return hold;
    }

    private Owner owner() {
        return new Owner(broker, key, Thread.currentThread());
    }
}
