package io.github.ticketinglock;

import java.util.concurrent.CompletableFuture;

/**
 * A timeout that runs only while the JVM shuts down. {@code System.exit} never returns, so a shutdown hook that waits
 * for its caller would wait forever.
 */
final class ShutdownTimer {
    private ShutdownTimer() {}

    /** Runs the action unless the work completes in time, counted from now or from the shutdown if that is later. */
    static void start(CompletableFuture<?> work, long timeoutNanos, Runnable action) {
        Runnable timer = () -> {
            try {
                if (Latch.of(work, timeoutNanos).await()) {
                    return;
                }
            } catch (InterruptedException interrupted) {
                // Another hook may still be waiting for the work.
            }
            action.run();
        };
        // The hook returns immediately, so that it does not delay the exit itself.
        Runnable startTimer = () -> Threads.startDaemon("ticketing-drain", timer);
        Thread hook = new Thread(startTimer, "ticketing-shutdown");
        try {
            Runtime.getRuntime().addShutdownHook(hook);
            work.thenRun(() -> remove(hook));
        } catch (IllegalStateException shuttingDown) {
            startTimer.run();
        }
    }

    private static void remove(Thread hook) {
        try {
            Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException shuttingDown) {
            // Its timer finds the work complete.
        }
    }
}
