package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Delivers the events of a client on its own daemon thread, until it or the client is closed. */
public final class Subscription implements AutoCloseable {
    private final long id;
    private final Consumer<LockEvent> subscriber;
    private final Supplier<@Nullable String> traceParent;
    private final CompletableFuture<@Nullable Void> done = new CompletableFuture<>();
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    Subscription(NativeRef client, Consumer<LockEvent> subscriber, Supplier<@Nullable String> traceParent) {
        this.subscriber = requireNonNull(subscriber, "subscriber");
        this.traceParent = requireNonNull(traceParent, "traceParent");
        id = Native.call("subscribe", client).number();
        try {
            Threads.startDaemon("ticketing-events", this::read);
        } catch (TicketException noThread) {
            Native.call("unsubscribe", id);
            // Reading the last events frees the subscription.
            Native.call("events", id);
            throw noThread;
        }
    }

    /** Returns a future that completes after the last event was delivered. */
    public CompletableFuture<@Nullable Void> whenDone() {
        return done.copy();
    }

    /** Unsubscribes, and waits up to 1 s for the delivery of queued events. Idempotent. */
    @Override
    public void close() {
        Native.call("unsubscribe", id);
        try {
            Latch.of(done, TimeUnit.SECONDS.toNanos(1)).await();
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    @Nullable
    String traceParent() {
        try {
            return traceParent.get();
        } catch (Exception | Error error) {
            report(error);
            return null;
        }
    }

    private void read() {
        try {
            Reply reply;
            do {
                reply = Native.call("events", id);
                reply.list(LockEvent::new).forEach(this::deliver);
            } while (!reply.flag());
        } catch (RuntimeException | Error error) {
            Log.warn("telemetry subscription failed and was closed", error);
            Native.call("unsubscribe", id);
        } finally {
            done.complete(null);
        }
    }

    private void deliver(LockEvent event) {
        try {
            subscriber.accept(event);
        } catch (Exception | Error error) {
            report(error);
        }
    }

    /** A broken subscriber fails for every lock, which would flood the log. */
    private void report(Throwable error) {
        Log.write(hasWarned.getAndSet(true) ? Level.DEBUG : Level.WARNING, "telemetry subscriber failed", error);
    }
}
