package io.github.ticketinglock;

import java.time.Duration;
import java.time.Instant;
import java.util.List;

/**
 * A telemetry event of a {@link Subscription}. A property that does not apply is empty or zero. Ignore unknown kinds,
 * because later versions may add some.
 */
public final class LockEvent {
    private final String kind;
    private final List<String> keys;
    private final long token;
    private final String mode;
    private final String outcome;
    private final Instant start;
    private final Duration duration;
    private final String traceParent;
    private final long count;

    LockEvent(Reply reply) {
        kind = reply.text();
        keys = reply.list(Reply::text);
        token = reply.number();
        mode = reply.text();
        outcome = reply.text();
        start = Instant.EPOCH.plusNanos(reply.number());
        duration = reply.duration();
        traceParent = reply.text();
        count = reply.number();
    }

    /** Returns {@code acquire}, {@code release}, {@code loss}, {@code connection} or {@code dropped}. */
    public String kind() {
        return kind;
    }

    /** Returns the lock keys. They are unbounded in number, so do not use them as metric labels. */
    public List<String> keys() {
        return keys;
    }

    /** Returns the fencing token of the first key. */
    public long token() {
        return token;
    }

    /** Returns {@code exclusive}, {@code shared}, {@code multi}, {@code election} or {@code adopted}. */
    public String mode() {
        return mode;
    }

    /**
     * Returns {@code acquired}, {@code cancelled} or the error kind of an acquire, the reason of a loss, or the state of
     * the connection: {@code connected} or {@code disconnected}. All are in lower case.
     */
    public String outcome() {
        return outcome;
    }

    /** Returns when the acquire or the hold started, or when the connection changed. */
    public Instant start() {
        return start;
    }

    /** Returns the wait of an acquire, or the hold time up to a release or loss. */
    public Duration duration() {
        return duration;
    }

    /** Returns the W3C {@code traceparent} of the code that requested the lock. */
    public String traceParent() {
        return traceParent;
    }

    /** Returns the number of events that were dropped because the subscriber was too slow. */
    public long count() {
        return count;
    }

    @Override
    public String toString() {
        return "LockEvent[kind=%s, keys=%s, outcome=%s, duration=%s]".formatted(kind, keys, outcome, duration);
    }
}
