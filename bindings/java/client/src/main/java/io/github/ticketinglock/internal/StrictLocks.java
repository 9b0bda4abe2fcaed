package io.github.ticketinglock.internal;

import java.util.function.UnaryOperator;

/**
 * Lets the Spring Boot starter make re-entry fail after every loss, including a time limit. Its callers always unlock,
 * and a leader initiator takes a successful re-entry as proof that its term continues.
 */
public final class StrictLocks {
    private static volatile UnaryOperator<Object> converter;

    private StrictLocks() {}

    /** Called by the initializer of {@code FencedLock}, so before any lock exists. */
    public static void register(UnaryOperator<Object> toStrict) {
        converter = toStrict;
    }

    /** Returns the strict view of a {@code FencedLock}. */
    public static Object apply(Object lock) {
        return converter.apply(lock);
    }
}
