package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.DeferredResults;
import io.github.ticketinglock.internal.TrackedBlock;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import org.jspecify.annotations.Nullable;

/**
 * The types of a block, and second names for {@link TicketBroker#hold} and its variants, with their defaults and errors.
 *
 * <p>Under these names, a {@linkplain AcquireOptions#withLease lease} without {@link AcquireOptions#withKeep} is a time
 * limit. It is not renewed unless the block calls {@link Ticket#keep}, and a block that outlasts it fails.
 */
public final class Locks {
    // As members of TicketBroker, these methods would shadow the Kotlin SDK's suspending extensions of the same names.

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

    /** A second name for {@link TicketBroker#hold}. */
    public static <T extends @Nullable Object, E extends Exception> T withLock(
            TicketBroker broker, String key, Block<T, E> block) throws E, InterruptedException {
        return withLock(broker, key, AcquireOptions.defaults(), block);
    }

    /** A second name for {@link TicketBroker#hold}, under which a lease is a {@linkplain Locks time limit}. */
    public static <T extends @Nullable Object, E extends Exception> T withLock(
            TicketBroker broker, String key, AcquireOptions options, Block<T, E> block) throws E, InterruptedException {
        return requireNonNull(broker, "broker").runHold(key, preset(options), block);
    }

    /**
     * A second name for {@link TicketBroker#tryHold}, under which a lease is a {@linkplain Locks time limit}. It never
     * queues, and ignores interrupts.
     *
     * @throws TicketException {@code INVALID_INPUT} if the options have a positive wait, or an error of {@code tryHold}
     */
    public static <T extends @Nullable Object, E extends Exception> Attempt<T> tryWithLock(
            TicketBroker broker, String key, AcquireOptions options, Block<T, E> block) throws E {
        try (TrackedBlock tracked = requireNonNull(broker, "broker").beginHold(block)) {
            AcquireOptions once = requireNonNull(options, "options").forTryWithLock();
            return attempt(broker.tryAcquire(key, once).map(tracked::start), block);
        }
    }

    /** A second name for {@link TicketBroker#holdAsync}, under which a lease is a {@linkplain Locks time limit}. */
    public static <T extends @Nullable Object> CompletableFuture<T> withLockAsync(
            TicketBroker broker, String key, AcquireOptions options, Block<? extends CompletionStage<T>, ?> block) {
        requireNonNull(block, "block");
        return requireNonNull(broker, "broker")
                .<Ticket, T>startHold(() -> broker.acquireCall(key, preset(options)), block::run);
    }

    private static AcquireOptions preset(AcquireOptions options) {
        return requireNonNull(options, "options").forWithLock();
    }

    static <T extends @Nullable Object, E extends Exception> Attempt<T> attempt(
            Optional<Ticket> ticket, Block<T, E> block) throws E {
        return new Attempt<>(ticket.isEmpty(), ticket.isEmpty() ? null : run(ticket.get(), block));
    }

    static <T extends @Nullable Object, E extends Exception> T run(Ticket ticket, Block<T, E> block) throws E {
        return run(ticket, () -> block.run(ticket));
    }

    /** A block that is bound to its locks. */
    interface Work<T extends @Nullable Object, E extends Exception> {
        T run() throws E;
    }

    /** Runs the block that a blocking acquire has started. */
    static <T extends @Nullable Object, E extends Exception> T run(LockHandle locks, Work<T, E> work) throws E {
        LockHandle.Scope scope = locks.scope();
        try (scope) {
            try {
                T result = work.run();
                Object value = DeferredResults.unwrap(result);
                // Holding the lock for a future would block one that acquires the same lock.
                if (DeferredResults.mayBePending(value)) {
                    throw DeferredResults.reject(locks, value);
                }
                return result;
            } catch (Throwable error) {
                locks.requestStop();
                throw error;
            }
        }
    }
}
