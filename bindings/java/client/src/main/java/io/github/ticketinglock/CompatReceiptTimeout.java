package io.github.ticketinglock;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Gives code one lease to receive a lock. Time during which a stage waits for its other input does not count. Frozen;
 * see {@link CompatReceipt}.
 */
final class CompatReceiptTimeout {
    /** Prevents a busy loop if little of the first lease was left. */
    private static final Duration MIN_TIMEOUT = Duration.ofMillis(500);

    /** Completes with false on timeout. */
    final CompletableFuture<Boolean> isReceived = new CompletableFuture<>();

    /** Completes once the timeout runs or is not needed. Executors are not called earlier, because they may block. */
    final CompletableFuture<@Nullable Void> armed = new CompletableFuture<>();

    private final List<BooleanSupplier> pauses = new ArrayList<>();
    private @Nullable Duration timeout;
    private long currentTimer;

    synchronized void start(Duration lease) {
        timeout = lease.compareTo(MIN_TIMEOUT) < 0 ? MIN_TIMEOUT : lease;
        restart();
    }

    /** Suspends the timeout until the condition is false, or until {@link #resume}. */
    synchronized void pauseWhile(BooleanSupplier condition) {
        pauses.removeIf(it -> !it.getAsBoolean());
        pauses.add(condition);
    }

    synchronized void resume(BooleanSupplier condition) {
        pauses.remove(condition);
        restart();
    }

    private void restart() {
        if (timeout != null) {
            long timer = ++currentTimer;
            isReceived
                    .copy()
                    .orTimeout(timeout.toNanos(), TimeUnit.NANOSECONDS)
                    .exceptionally(error -> hasElapsed(timer) && isReceived.complete(false));
        }
    }

    private synchronized boolean hasElapsed(long timer) {
        if (timer == currentTimer && pauses.stream().anyMatch(BooleanSupplier::getAsBoolean)) {
            restart();
        }
        return timer == currentTimer;
    }
}
