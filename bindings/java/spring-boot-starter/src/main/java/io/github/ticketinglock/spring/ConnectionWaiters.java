package io.github.ticketinglock.spring;

import io.github.ticketinglock.Ticket;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;

/**
 * Breaks the deadlock between callers that wait for a lock with a pooled connection, and a holder that waits for one.
 *
 * <p>A transaction cannot return its connection, so the holder yields. Its grant is provisional until its transaction
 * has begun. If that is slow while such callers wait, the grant is abandoned, and the holder queues again once it has a
 * connection. The method has not started by then. Keys are not compared, because the cycle can span instances.
 */
final class ConnectionWaiters {
    private static final long BEGIN_TIMEOUT_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

    /** After a timeout, later grants yield immediately for this long, so that the timeouts do not add up. */
    private static final long SHORTAGE_NANOS = TimeUnit.SECONDS.toNanos(1);

    private static final Executor TIMER =
            CompletableFuture.delayedExecutor(BEGIN_TIMEOUT_NANOS, TimeUnit.NANOSECONDS, Runnable::run);

    private final AtomicInteger waiters = new AtomicInteger();
    private final AtomicBoolean isTimerSet = new AtomicBoolean();

    /** The {@code nanoTime} of each provisional grant. */
    private final Map<Ticket, Long> provisional = new ConcurrentHashMap<>();

    private volatile long shortageEndsAt = System.nanoTime();

    /** Runs the acquire of a caller that occupies a connection. */
    boolean await(BooleanSupplier acquire) {
        waiters.incrementAndGet();
        try {
            setTimer();
            return acquire.getAsBoolean();
        } finally {
            waiters.decrementAndGet();
        }
    }

    /** Allows a grant to be abandoned until its {@link #claim}. */
    void offer(Ticket ticket) {
        long now = System.nanoTime();
        if (waiters.get() > 0 && now - shortageEndsAt < 0) {
            ticket.abandon();
        } else {
            provisional.put(ticket, now);
        }
    }

    /** Returns false if the grant is abandoned. */
    boolean claim(Ticket ticket) {
        boolean isKept = provisional.remove(ticket) != null;
        if (!isKept) {
            // The timer may not have done so yet, and an unlock would start the minimum hold.
            ticket.abandon();
        }
        return isKept;
    }

    private void setTimer() {
        if (isTimerSet.compareAndSet(false, true)) {
            try {
                TIMER.execute(this::abandonStalledGrants);
            } catch (OutOfMemoryError noThread) {
                isTimerSet.set(false);
                throw noThread;
            }
        }
    }

    private void abandonStalledGrants() {
        isTimerSet.set(false);
        if (waiters.get() == 0) {
            return;
        }
        setTimer();
        long now = System.nanoTime();
        provisional.forEach((ticket, grantedAt) -> {
            if (now - grantedAt >= BEGIN_TIMEOUT_NANOS && provisional.remove(ticket) != null) {
                shortageEndsAt = now + SHORTAGE_NANOS;
                ticket.abandon();
            }
        });
    }
}
