package io.github.ticketinglock;

import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/** A daemon thread that drains a native queue. It exits when unneeded, so that its class loader can be collected. */
final class Poller {
    private final String name;
    private final BooleanSupplier isNeeded;
    private final BooleanSupplier poll;
    private final AtomicReference<@Nullable Thread> running = new AtomicReference<>();

    /** {@code poll} handles a batch of events, and returns false if none arrived before its timeout. */
    Poller(String name, BooleanSupplier isNeeded, BooleanSupplier poll) {
        this.name = name;
        this.isNeeded = isNeeded;
        this.poll = poll;
    }

    /** Must be called after {@code isNeeded} becomes true. */
    void ensureRunning() {
        if (running.get() != null) {
            return;
        }
        Thread thread = new Thread(null, this::run, name, 0, false);
        thread.setDaemon(true);
        if (running.compareAndSet(null, thread)) {
            try {
                thread.start();
            } catch (OutOfMemoryError error) {
                running.set(null);
                throw error;
            }
        }
    }

    private void run() {
        try {
            while (poll.getAsBoolean() || isNeeded.getAsBoolean()) {}
        } finally {
            running.set(null);
            // A caller may have relied on this thread just before that, or `poll` may have thrown.
            if (isNeeded.getAsBoolean()) {
                ensureRunning();
            }
        }
    }
}
