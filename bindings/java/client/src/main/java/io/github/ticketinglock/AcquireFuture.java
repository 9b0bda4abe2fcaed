package io.github.ticketinglock;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * A pending acquire. Completing it in any way, such as {@link #cancel} or {@link #orTimeout}, leaves the queue.
 * Cancelling a dependent stage does not.
 */
public final class AcquireFuture extends CompletableFuture<Ticket> {
    private final Supplier<CompletableFuture<QueuePosition>> query;

    AcquireFuture(Supplier<CompletableFuture<QueuePosition>> query) {
        this.query = query;
    }

    /** Queries the server for the queue position. */
    public CompletableFuture<QueuePosition> position() {
        return query.get();
    }
}
