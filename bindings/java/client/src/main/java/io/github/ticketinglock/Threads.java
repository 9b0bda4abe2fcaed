package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;

/** Starts the SDK's threads, and reports a shortage as an error that the caller can retry. */
final class Threads {
    private Threads() {}

    /** Starts a thread that inherits no thread-local values. */
    static void startDaemon(String name, Runnable task) {
        Thread thread = new Thread(null, task, name, 0, false);
        thread.setDaemon(true);
        start(thread);
    }

    static void start(Thread thread) {
        try {
            thread.start();
        } catch (OutOfMemoryError error) {
            throw shortage(thread.getName(), error);
        }
    }

    static TicketException shortage(String name, OutOfMemoryError cause) {
        String message = "cannot start the thread " + name + ": " + cause.getMessage();
        return (TicketException) new TicketException(Kind.CLIENT_CAPACITY, message, null).initCause(cause);
    }

    static void pause() {
        pause(100);
    }

    /** Clears an interrupt, which a callback may have left on one of the SDK's threads. */
    static void pause(long millis) {
        Thread.interrupted();
        try {
            Thread.sleep(millis);
        } catch (InterruptedException interrupted) {
            // These threads end by their own conditions.
        }
    }
}
