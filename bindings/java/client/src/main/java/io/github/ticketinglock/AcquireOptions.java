package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.HoldPreset;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The immutable options of an acquire, which validates them. A wait or lease is rounded up to whole seconds. */
public final class AcquireOptions {
    private static final AcquireOptions DEFAULTS = new AcquireOptions(OptionValues.NONE);

    private static final AcquireOptions HOLD = DEFAULTS.with("hold", true);

    private static final Duration DEFAULT_LOCK_LEASE = Duration.ofSeconds(60);

    static {
        HoldPreset.register((preset, options) -> forHold(preset == HoldPreset.TRY_HOLD, (AcquireOptions) options));
    }

    final OptionValues values;

    private AcquireOptions(OptionValues values) {
        this.values = values;
    }

    /**
     * Returns options of which none is set. An acquire then takes an exclusive lock with a wait of 30 s and a lease of
     * 60 s, without auto-renewal. {@link TicketBroker#hold} has its own defaults.
     */
    public static AcquireOptions defaults() {
        return DEFAULTS;
    }

    /**
     * Sets the maximum time in the queue, at most 24 hours. Zero is a single attempt.
     */
    public AcquireOptions withWait(Duration wait) {
        return with("wait", requireNonNull(wait, "wait"));
    }

    /** Sets the lease TTL, 1 to 250 s. */
    public AcquireOptions withLease(Duration lease) {
        return with("lease", requireNonNull(lease, "lease"));
    }

    /** Fails the acquire with {@code INSUFFICIENT_LEASE} if the grant has less lease time left than this. */
    public AcquireOptions withMinRemaining(Duration time) {
        return with("min_remaining", requireNonNull(time, "time"));
    }

    /**
     * Keeps the lock held for this long after the grant, up to the server's {@code --max-hold}. The server defers an
     * earlier release, even if this process exits. A shorter lease is raised to this time, up to 250 s.
     */
    public AcquireOptions withHoldAtLeast(Duration time) {
        return with("hold_at_least", requireNonNull(time, "time"));
    }

    /** {@linkplain LockHandle#keep Auto-renews} the lock for at most this long. Zero disables auto-renewal. */
    public AcquireOptions withKeep(Duration upTo) {
        return with("keep", requireNonNull(upTo, "upTo"));
    }

    /**
     * Acquires a semaphore permit: the key has at most {@code limit} (1 to 65,535) holders at a time, including this
     * one. The smallest limit among the holders applies. The default, 1, is an exclusive lock. A multi-lock acquire
     * is always exclusive.
     */
    public AcquireOptions withLimit(int limit) {
        return with("limit", (long) limit);
    }

    /**
     * Sets whether to acquire a read lock, which excludes writers but not other readers. It cannot be combined with a
     * {@linkplain #withLimit limit} or used in a multi-lock acquire. Default: false.
     */
    public AcquireOptions withShared(boolean shared) {
        return with("shared", shared);
    }

    /**
     * Sets whether to {@linkplain TicketException#verify verify} an {@code INDETERMINATE} outcome automatically. An
     * acquire that was certainly not granted then queues again for the rest of its wait. Default: false. A
     * {@linkplain TicketBroker#hold hold} always resolves.
     */
    public AcquireOptions withResolve(boolean resolve) {
        return with("resolve", resolve);
    }

    /**
     * Cancels the acquire this long after the call, even if the server is unresponsive. It then fails with
     * {@code TIMEOUT}, or {@code NOT_CONNECTED} if no server is responding. The wait still applies. Default: none.
     * Renewing the late grant of a hold can add up to 5 s.
     */
    public AcquireOptions withDeadline(Duration deadline) {
        return with("deadline", requireNonNull(deadline, "deadline"));
    }

    /**
     * Validates these options at startup, for a job that fires at this interval.
     *
     * @throws TicketException {@code INVALID_INPUT} for an invalid option, or a minimum hold that would skip firings
     */
    public void checkSchedule(Duration interval) {
        Object hold = values.byName().getOrDefault("hold_at_least", Duration.ZERO);
        Native.call("check_min_hold", "holdAtLeast", hold, requireNonNull(interval, "interval"));
        Native.call("check_acquire", "job", values);
    }

    @Nullable
    Duration keep() {
        return (Duration) values.byName().get("keep");
    }

    @Nullable
    Duration deadline() {
        return (Duration) values.byName().get("deadline");
    }

    boolean hasLimit() {
        return values.byName().containsKey("limit");
    }

    /** Returns the options of one acquire by a {@code Lock}. Without a time limit, its hold is not renewed yet. */
    AcquireOptions forLock(@Nullable Duration deadline) {
        AcquireOptions timed =
                deadline == null ? new AcquireOptions(values.without("deadline")) : withDeadline(deadline);
        AcquireOptions leased = values.byName().containsKey("lease") ? timed : timed.withLease(DEFAULT_LOCK_LEASE);
        // The lock sets its default limit after the grant, because it must also work with a server that cannot renew.
        return (keep() == null ? leased.withKeep(Duration.ZERO) : leased).with("hold", true);
    }

    /** Returns the options of {@code tryAcquire}, which never queues. */
    AcquireOptions forAttempt() {
        if (values.byName().get("wait") instanceof Duration wait && wait.isPositive()) {
            String message = "invalid wait: tryAcquire never waits; remove the option, or use acquire";
            throw new TicketException(TicketException.Kind.INVALID_INPUT, message, null);
        }
        return withWait(Duration.ZERO);
    }

    /** Returns the options of a {@code hold}. Those that the caller has not set stay unset, for the core's preset. */
    static AcquireOptions forHold(boolean isTry, AcquireOptions... layers) {
        AcquireOptions options = isTry ? HOLD.withWait(Duration.ZERO) : HOLD;
        for (AcquireOptions layer : requireNonNull(layers, "options")) {
            for (var option : requireNonNull(layer, "options").values.byName().entrySet()) {
                options = options.with(option.getKey(), option.getValue());
            }
        }
        if (Boolean.FALSE.equals(options.values.byName().get("resolve"))) {
            throw new TicketException(
                    TicketException.Kind.INVALID_INPUT, "hold always resolves: remove withResolve(false)", null);
        }
        return options;
    }

    enum Mode {
        EXCLUSIVE,
        PERMIT,
        READ
    }

    Mode mode() {
        if (isShared()) {
            return Mode.READ;
        }
        return limit() == 1 ? Mode.EXCLUSIVE : Mode.PERMIT;
    }

    /** Returns whether a grant with this limit excludes every holder that these options exclude. */
    boolean isSatisfiedBy(int grantedLimit) {
        return isShared() || grantedLimit <= limit();
    }

    private boolean isShared() {
        return (boolean) values.byName().getOrDefault("shared", false);
    }

    private long limit() {
        return (long) values.byName().getOrDefault("limit", 1L);
    }

    private AcquireOptions with(String name, Object value) {
        return new AcquireOptions(values.with(name, value));
    }
}
