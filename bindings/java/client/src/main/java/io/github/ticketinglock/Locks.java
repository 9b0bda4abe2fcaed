package io.github.ticketinglock;

import io.github.ticketinglock.internal.DeferredResults;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** The types of the blocks of {@link TicketBroker#hold} and its variants. */
public final class Locks {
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

    /** The outcome of {@link TicketBroker#tryHold}. Unlike an {@code Optional}, it distinguishes null from a skip. */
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
        locks.scope();
        T result;
        try {
            result = work.run();
            Object value = DeferredResults.unwrap(result);
            // Holding the lock for a future would block one that acquires the same lock.
            if (DeferredResults.mayBePending(value)) {
                throw DeferredResults.reject(locks, value);
            }
        } catch (Throwable error) {
            try {
                locks.exit(true);
            } catch (RuntimeException | Error loss) {
                error.addSuppressed(loss);
            }
            throw error;
        }
        locks.exit(false);
        return result;
    }
}
