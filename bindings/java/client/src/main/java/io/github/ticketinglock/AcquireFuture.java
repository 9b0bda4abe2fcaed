package io.github.ticketinglock;

import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A pending acquire. Completing it in any way, such as {@link #cancel} or {@link #orTimeout}, leaves the queue.
 * A timeout of {@code get}, or cancelling a dependent stage, does not.
 */
public final class AcquireFuture extends GrantFuture<Ticket> {
    /** Queries the position. With a limit, it first changes that of the acquire. */
    private final Function<@Nullable Long, CompletableFuture<QueuePosition>> query;

    AcquireFuture(Function<@Nullable Long, CompletableFuture<QueuePosition>> query) {
        this.query = query;
    }

    /** Queries the server for the queue position. */
    public CompletableFuture<QueuePosition> position() {
        return query.apply(null);
    }

    /**
     * Changes the {@linkplain AcquireOptions#withLimit limit} of this acquire, and returns its unchanged position. An
     * increase takes effect once the holders with a lower limit have left. Has no effect after the grant.
     *
     * <p>The future fails with {@code INVALID_INPUT} if {@code limit} is not 2 to 65,535, or the acquire is exclusive.
     */
    public CompletableFuture<QueuePosition> setLimit(int limit) {
        return query.apply((long) limit);
    }
}
