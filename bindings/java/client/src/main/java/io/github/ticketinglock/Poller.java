package io.github.ticketinglock;

import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;

/**
 * A daemon thread that drains a queue. It runs while any client is open, so that an open client needs no new thread.
 * It then exits when it has no work, so that its class loader can be collected.
 */
final class Poller {
    static final AtomicInteger OPEN_CLIENTS = new AtomicInteger();

    private final String name;
    private final BooleanSupplier hasWork;
    private final BooleanSupplier poll;
    private volatile boolean isRunning;

    /** {@code poll} handles a batch of events, and returns false if none arrived before its timeout. */
    Poller(String name, BooleanSupplier hasWork, BooleanSupplier poll) {
        this.name = name;
        this.hasWork = hasWork;
        this.poll = poll;
    }

    /** Must be called after a client was counted, or {@code hasWork} became true. */
    void ensureRunning() {
        if (!isRunning) {
            start();
        }
    }

    private synchronized void start() {
        if (!isRunning) {
            Threads.startDaemon(name, this::run);
            isRunning = true;
        }
    }

    private void run() {
        while (pollOnce() || continues()) {}
    }

    private boolean pollOnce() {
        try {
            return poll.getAsBoolean();
        } catch (Throwable error) {
            Log.warn("background thread failed; retrying", error);
            Threads.pause();
            return false;
        }
    }

    private synchronized boolean continues() {
        // Cleared first, so that a concurrent caller either is seen here or starts another thread.
        isRunning = false;
        isRunning = OPEN_CLIENTS.get() > 0 || hasWork.getAsBoolean();
        return isRunning;
    }
}
