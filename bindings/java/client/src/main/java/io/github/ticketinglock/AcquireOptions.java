package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The immutable options of an acquire, which validates them. A wait or lease is rounded up to whole seconds. */
public final class AcquireOptions {
    private static final AcquireOptions DEFAULTS =
            new AcquireOptions(null, null, null, null, null, null, null, false, null);

    // Null selects the default of the core.
    private final @Nullable Duration wait;
    private final @Nullable Duration lease;
    private final @Nullable Duration minRemaining;
    private final @Nullable Duration holdAtLeast;
    final @Nullable Duration keep;
    private final @Nullable Long limit;
    private final @Nullable Boolean shared;
    private final boolean resolve;
    final @Nullable Duration deadline;

    private AcquireOptions(
            @Nullable Duration wait,
            @Nullable Duration lease,
            @Nullable Duration minRemaining,
            @Nullable Duration holdAtLeast,
            @Nullable Duration keep,
            @Nullable Long limit,
            @Nullable Boolean shared,
            boolean resolve,
            @Nullable Duration deadline) {
        this.wait = wait;
        this.lease = lease;
        this.minRemaining = minRemaining;
        this.holdAtLeast = holdAtLeast;
        this.keep = keep;
        this.limit = limit;
        this.shared = shared;
        this.resolve = resolve;
        this.deadline = deadline;
    }

    /** Returns the options of an exclusive lock with a wait of 30 s and a lease of 60 s, without auto-renewal. */
    public static AcquireOptions defaults() {
        return DEFAULTS;
    }

    /**
     * Sets the maximum time in the queue, at most 24 hours. Zero is a single attempt. Above 255 s, the acquire fails
     * with {@code UNSUPPORTED} unless the cluster has feature level 4.
     */
    public AcquireOptions withWait(Duration wait) {
        return new AcquireOptions(
                requireNonNull(wait, "wait"), lease, minRemaining, holdAtLeast, keep, limit, shared, resolve, deadline);
    }

    /** Sets the lease TTL, 1 to 250 s. */
    public AcquireOptions withLease(Duration lease) {
        return new AcquireOptions(
                wait,
                requireNonNull(lease, "lease"),
                minRemaining,
                holdAtLeast,
                keep,
                limit,
                shared,
                resolve,
                deadline);
    }

    /** Fails the acquire with {@code INSUFFICIENT_LEASE} if the grant has less lease time left than this. */
    public AcquireOptions withMinRemaining(Duration time) {
        return new AcquireOptions(
                wait, lease, requireNonNull(time, "time"), holdAtLeast, keep, limit, shared, resolve, deadline);
    }

    /**
     * Keeps the lock held for this long after the grant, at most 250 s. An earlier release returns immediately and
     * takes effect later. A shorter lease is raised to this time.
     */
    public AcquireOptions withHoldAtLeast(Duration time) {
        return new AcquireOptions(
                wait, lease, minRemaining, requireNonNull(time, "time"), keep, limit, shared, resolve, deadline);
    }

    /** Calls {@link LockHandle#keep} on the grant, and releases it if that fails. Zero disables auto-renewal. */
    public AcquireOptions withKeep(Duration upTo) {
        return new AcquireOptions(
                wait, lease, minRemaining, holdAtLeast, requireNonNull(upTo, "upTo"), limit, shared, resolve, deadline);
    }

    /**
     * Acquires a semaphore permit: the key has at most {@code limit} (1 to 65,535) holders at a time, including this
     * one. The smallest limit among the holders applies. The default, 1, is an exclusive lock. A multi-lock acquire
     * is always exclusive.
     */
    public AcquireOptions withLimit(int limit) {
        return new AcquireOptions(
                wait, lease, minRemaining, holdAtLeast, keep, (long) limit, shared, resolve, deadline);
    }

    /**
     * Sets whether to acquire a read lock, which excludes writers but not other readers. It cannot be combined with a
     * {@linkplain #withLimit limit} or used in a multi-lock acquire. Default: false.
     */
    public AcquireOptions withShared(boolean shared) {
        return new AcquireOptions(wait, lease, minRemaining, holdAtLeast, keep, limit, shared, resolve, deadline);
    }

    /**
     * Sets whether to {@linkplain TicketException#verify verify} an {@code INDETERMINATE} outcome automatically. An
     * acquire that was certainly not granted then queues again for the rest of its wait. Default: false.
     */
    public AcquireOptions withResolve(boolean resolve) {
        return new AcquireOptions(wait, lease, minRemaining, holdAtLeast, keep, limit, shared, resolve, deadline);
    }

    /**
     * Cancels the acquire exactly this long after the call, even if the server is unresponsive. It then fails with
     * {@code TIMEOUT}, or {@code NOT_CONNECTED} if it found no connection. The wait still applies. Default: none.
     */
    public AcquireOptions withDeadline(Duration deadline) {
        requireNonNull(deadline, "deadline");
        return new AcquireOptions(wait, lease, minRemaining, holdAtLeast, keep, limit, shared, resolve, deadline);
    }

    /**
     * Validates these options at startup, for a job that fires at this interval.
     *
     * @throws TicketException {@code INVALID_INPUT} for an invalid option, or a minimum hold that would skip firings
     */
    public void checkSchedule(Duration interval) {
        Duration hold = holdAtLeast == null ? Duration.ZERO : holdAtLeast;
        Native.call("check_min_hold", "holdAtLeast", hold, requireNonNull(interval, "interval"));
        Native.call("check_acquire", "job", fields());
    }

    boolean hasLimit() {
        return limit != null;
    }

    /** Returns the options of one acquire by a {@code Lock}, which cannot express an indeterminate outcome. */
    AcquireOptions forLock(@Nullable Duration deadline) {
        return new AcquireOptions(wait, lease, minRemaining, holdAtLeast, keep, limit, shared, true, deadline);
    }

    enum Mode {
        EXCLUSIVE,
        PERMIT,
        READ
    }

    Mode mode() {
        if (Boolean.TRUE.equals(shared)) {
            return Mode.READ;
        }
        return limit == null || limit == 1 ? Mode.EXCLUSIVE : Mode.PERMIT;
    }

    /** Returns whether a grant with this limit excludes every holder that these options exclude. */
    boolean isSatisfiedBy(int grantedLimit) {
        return Boolean.TRUE.equals(shared) || grantedLimit <= (limit == null ? 1 : limit);
    }

    @Nullable
    Object[] fields() {
        return new @Nullable Object[] {wait, lease, minRemaining, holdAtLeast, keep, limit, shared, resolve, deadline};
    }
}
