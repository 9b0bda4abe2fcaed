package io.github.ticketinglock.internal;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * An acquire whose caller claims the result. A claim starts the renewal of a hold, so the Kotlin SDK claims only when
 * its coroutine resumes. A hung dispatcher then cannot keep a lock.
 *
 * @param completed completes normally when there is a result or an error to claim
 * @param claim returns the {@code LockHandle} and starts its block, or throws. A try-lock returns an {@code Optional}.
 * @param cancel leaves the queue, or releases an unclaimed grant
 */
public record PendingHold(CompletableFuture<@Nullable Void> completed, Supplier<?> claim, Runnable cancel) {
    private static volatile Starter starter;

    /** The implementation of {@link #start}. */
    public interface Starter {
        /** See {@link PendingHold#start}. */
        PendingHold start(Object broker, Object keys, Object options, HoldPreset preset, Object block);
    }

    /** Called by the initializer of {@code TicketBroker}, so before any client exists. */
    public static void register(Starter implementation) {
        starter = implementation;
    }

    /**
     * Acquires a key or a collection of keys, with a {@code TicketBroker} and {@code AcquireOptions}. The block only
     * identifies the call site.
     */
    public static PendingHold start(Object broker, Object keys, Object options, HoldPreset preset, Object block) {
        return starter.start(broker, keys, options, preset, block);
    }
}
