package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import java.lang.System.Logger.Level;
import java.lang.ref.Reference;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * Campaigns in the background, and runs a task while it is the leader. When the task returns or throws, the elector
 * resigns and campaigns again, with backoff and through outages. Two runs of the task never overlap.
 *
 * <p>The task runs on the elector's thread, which keeps the JVM alive until the elector stops or its client closes.
 */
public final class Elector implements AutoCloseable {
    /** The work of a leader. */
    @FunctionalInterface
    public interface Task {
        /**
         * Works until {@link Ticket#shouldStop}. The thread is not interrupted, and an exception is logged. The elector
         * ends the block, so closing the ticket has no effect. {@link Ticket#release} resigns immediately.
         */
        void run(Ticket leadership) throws Exception;
    }

    private final NativeRef client;
    private final NativeRef elector;
    private final Call.Context context;
    private final String name;
    private final Task task;
    private final CompletableFuture<@Nullable Void> stopped = new CompletableFuture<>();
    private volatile @Nullable Thread thread;

    Elector(NativeRef client, long id, Call.Context context, String name, Task task) {
        this.client = client;
        this.elector = new NativeRef(id, () -> Native.call("free", id));
        this.context = context;
        this.name = name;
        this.task = task;
    }

    /**
     * Starts to campaign, and returns this elector.
     *
     * @throws TicketException {@code INVALID_INPUT} if it was already started or stopped, or {@code CLOSED}
     */
    public synchronized Elector start() {
        Native.call("elector_start", elector);
        Thread loop = new Thread(this::run, "ticketing-elector-" + name);
        loop.setDaemon(false);
        loop.start();
        thread = loop;
        return this;
    }

    /** Returns whether this candidate is the leader. It stays so while its task finishes after a stop request. */
    public boolean isLeader() {
        return token().isPresent();
    }

    /** Returns the fencing token of the current term, or empty unless this candidate is the leader. */
    public OptionalLong token() {
        Long token = Native.call("elector_token", elector).optional(Reply::number);
        return token == null ? OptionalLong.empty() : OptionalLong.of(token);
    }

    /**
     * Signals the task, waits for it while the lease is renewed, and resigns. A standby stops immediately. A call from
     * the task's thread does not wait. A second call, or one before {@link #start}, logs a warning.
     */
    public void stop() throws InterruptedException {
        stop(Duration.ofNanos(Latch.FOREVER));
    }

    /**
     * Like {@link #stop()}, with a limit on the wait.
     *
     * @throws TicketException {@code TIMEOUT}, after which the lease is still renewed until the task returns, or
     *     {@code INVALID_INPUT} for a negative timeout
     */
    public void stop(Duration timeout) throws InterruptedException {
        long nanos = TicketException.checkTimeout(timeout);
        Latch latch = Latch.of(stopAsync(), nanos);
        if (Thread.currentThread() != thread && !latch.await()) {
            String message = "election \"%s\": not stopped after %s; the lock is renewed until the task returns";
            throw new TicketException(Kind.TIMEOUT, message.formatted(name, timeout), name);
        }
    }

    /** The asynchronous form of {@link #stop()}. Cancelling the future does not undo the request. */
    public CompletableFuture<@Nullable Void> stopAsync() {
        Native.call("elector_stop", elector);
        return afterStopRequest();
    }

    /** Returns a future that completes when the elector has stopped, also because its client was closed. */
    public CompletableFuture<@Nullable Void> onStopped() {
        return stopped.copy();
    }

    /** Like {@link #stop()}, but idempotent, and ignores interrupts. */
    @Override
    public void close() {
        Latch latch = Latch.of(closeAsync(), Latch.FOREVER);
        if (Thread.currentThread() != thread) {
            latch.join();
        }
    }

    /** The asynchronous form of {@link #close}. */
    public CompletableFuture<@Nullable Void> closeAsync() {
        return Native.call("elector_is_stopped", elector).flag() ? afterStopRequest() : stopAsync();
    }

    /** Synchronized, so that it sees the thread of a concurrent start. */
    private synchronized CompletableFuture<@Nullable Void> afterStopRequest() {
        if (thread == null) {
            stopped.complete(null);
        }
        return onStopped();
    }

    private void run() {
        try {
            for (Optional<Ticket> term = nextTerm(); term.isPresent(); term = nextTerm()) {
                lead(term.get());
            }
        } finally {
            stopped.complete(null);
            // The core's warnings are forwarded only while a client is reachable.
            Reference.reachabilityFence(client);
        }
    }

    private Optional<Ticket> nextTerm() {
        while (true) {
            try {
                return context.call(Ticket::readOptional, "next_term", elector).join();
            } catch (TicketException error) {
                // The core logs the failure and backs off.
            }
        }
    }

    private void lead(Ticket leadership) {
        LockHandle.Scope term = leadership.enterScope();
        // An interrupt that ended the previous run must not end this one.
        Thread.interrupted();
        try {
            task.run(leadership);
        } catch (Throwable error) {
            Log.LOGGER.log(Level.WARNING, "election task failed name=" + name, error);
        } finally {
            term.close();
        }
    }
}
