package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.DeferredResults;
import io.github.ticketinglock.internal.TrackedBlock;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/**
 * Does not renew by default; prefer {@link TicketBroker#hold}, which also fails after a loss. Runs a callback while a
 * lock is held. The lock is not reentrant. Closing the ticket in the callback has no effect. As in
 * {@link LockHandle#close}, a loss or a failed release is logged when the callback has ended. If the callback fails,
 * its ticket gets a {@linkplain Ticket#requestStop stop request} before the release.
 */
public final class Locks {
    // As members of TicketBroker, these methods would shadow the Kotlin SDK's suspending extensions of the same names.

    /** The class names of the blocks that have been logged for a deferred result. */
    private static final Set<String> WARNED = ConcurrentHashMap.newKeySet();

    private Locks() {}

    /** Work that requires a lock. */
    @FunctionalInterface
    public interface Block<T extends @Nullable Object, E extends Exception> {
        /** Does the work. Long work should check {@link Ticket#shouldStop}. */
        T run(Ticket ticket) throws E;
    }

    /** Work that requires several locks. */
    @FunctionalInterface
    public interface MultiBlock<T extends @Nullable Object, E extends Exception> {
        /** Does the work. Long work should check {@link Tickets#shouldStop}. */
        T run(Tickets tickets) throws E;
    }

    /**
     * The outcome of {@link TicketBroker#tryHold} or {@link #tryWithLock}. Unlike an {@code Optional}, it distinguishes
     * a null result from a skip.
     */
    public static final class Attempt<T extends @Nullable Object> {
        private final boolean isSkipped;
        private final @Nullable T value;

        private Attempt(boolean isSkipped, @Nullable T value) {
            this.isSkipped = isSkipped;
            this.value = value;
        }

        /** Returns true if the block did not run, because the lock was held. */
        public boolean isSkipped() {
            return isSkipped;
        }

        /**
         * Returns the result of the block.
         *
         * @throws IllegalStateException if the block was skipped
         */
        public T value() {
            if (isSkipped) {
                throw new IllegalStateException("the block was skipped: check isSkipped() first");
            }
            return value;
        }

        @Override
        public String toString() {
            return isSkipped ? "Attempt.skipped" : "Attempt[" + value + "]";
        }
    }

    /**
     * Does not renew by default; prefer {@link TicketBroker#hold}, which also fails after a loss. Runs a block with the
     * {@linkplain AcquireOptions#defaults default options}.
     */
    public static <T extends @Nullable Object, E extends Exception> T withLock(
            TicketBroker broker, String key, Block<T, E> block) throws E, InterruptedException {
        return withLock(broker, key, AcquireOptions.defaults(), block);
    }

    /**
     * Does not renew by default; prefer {@link TicketBroker#hold}, which also fails after a loss. Waits for the lock,
     * runs the block on this thread, releases the lock, and returns the block's result. The lock does not cover a
     * future, stream or publisher that the block returns. Such a result causes a stop request and a warning: use
     * {@link TicketBroker#holdAsync}, or consume it in the block.
     *
     * @throws TicketException if the {@linkplain TicketBroker#acquire(String, AcquireOptions) acquire} failed
     */
    public static <T extends @Nullable Object, E extends Exception> T withLock(
            TicketBroker broker, String key, AcquireOptions options, Block<T, E> block) throws E, InterruptedException {
        requireNonNull(block, "block");
        try (TrackedBlock tracked = new TrackedBlock(requireNonNull(broker, "broker"))) {
            return run(tracked.start(broker.acquire(key, options)), block);
        }
    }

    /**
     * Does not renew by default; prefer {@link TicketBroker#tryHold}, which also fails after a loss. Like
     * {@code withLock}, but skips the block instead of queueing. The timeout of a nested lock is still thrown.
     */
    public static <T extends @Nullable Object, E extends Exception> Attempt<T> tryWithLock(
            TicketBroker broker, String key, AcquireOptions options, Block<T, E> block) throws E {
        requireNonNull(block, "block");
        try (TrackedBlock tracked = new TrackedBlock(requireNonNull(broker, "broker"))) {
            return attempt(broker.tryAcquire(key, options).map(tracked::start), block);
        }
    }

    /**
     * Does not renew by default; prefer {@link TicketBroker#holdAsync}, which also fails after a loss. Holds the lock
     * until the block's stage completes, and completes after the release. The block must return promptly, because it
     * normally starts on the client's {@linkplain TicketBroker.Builder#executor executor}.
     *
     * <p>Cancelling the result, also with {@code orTimeout}, leaves the queue. Once the block has started, it only
     * {@linkplain Ticket#requestStop requests a stop}. If the block's own stage fails, times out or is cancelled, the
     * lock is released right after a stop request.
     *
     * <p>So put {@code orTimeout} on the result, and not on that stage.
     */
    public static <T extends @Nullable Object> CompletableFuture<T> withLockAsync(
            TicketBroker broker, String key, AcquireOptions options, Block<? extends CompletionStage<T>, ?> block) {
        requireNonNull(block, "block");
        CompletableFuture<Ticket> acquire =
                requireNonNull(broker, "broker").acquireCall(key, options).submit();
        return new AsyncBlock<Ticket, T>(block::run, () -> {}).runAfter(acquire);
    }

    static <T extends @Nullable Object, E extends Exception> Attempt<T> attempt(
            Optional<Ticket> ticket, Block<T, E> block) throws E {
        return new Attempt<>(ticket.isEmpty(), ticket.isEmpty() ? null : run(ticket.get(), block));
    }

    static <T extends @Nullable Object, E extends Exception> T run(Ticket ticket, Block<T, E> block) throws E {
        return run(ticket, block.getClass(), () -> block.run(ticket));
    }

    /** A block that is bound to its locks. */
    interface Work<T extends @Nullable Object, E extends Exception> {
        T run() throws E;
    }

    /** Runs the block that a blocking acquire has started. */
    static <T extends @Nullable Object, E extends Exception> T run(LockHandle locks, Class<?> block, Work<T, E> work)
            throws E {
        LockHandle.Scope scope = locks.scope();
        try (scope) {
            try {
                T result = work.run();
                Object value = locks.isHold() ? DeferredResults.unwrap(result) : result;
                // Holding the lock for a future would block one that acquires the same lock.
                if (DeferredResults.mayBePending(value)) {
                    if (locks.isHold()) {
                        throw DeferredResults.reject(locks, value);
                    }
                    locks.requestStop();
                    warnOnce(block.getName(), locks.grants().get(0).key());
                }
                return result;
            } catch (Throwable error) {
                locks.requestStop();
                throw error;
            }
        }
    }

    private static void warnOnce(String block, String key) {
        if (WARNED.add(block)) {
            String message = "lock is released before the returned future or stream completes; use holdAsync";
            Log.warn(message + " block=" + block + " key=" + key, null);
        }
    }
}
