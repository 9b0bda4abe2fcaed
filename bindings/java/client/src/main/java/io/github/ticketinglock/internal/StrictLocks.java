package io.github.ticketinglock.internal;

import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/**
 * Lets the Spring Boot starter make re-entry fail after every loss, including a time limit. Its callers always unlock,
 * and a leader initiator takes a successful re-entry as proof that its term continues.
 */
public final class StrictLocks {
    private static volatile UnaryOperator<Object> converter;
    private static volatile Consumer<Object> attempter;

    private StrictLocks() {}

    /** Called by the initializer of {@code FencedLock}, so before any lock exists. */
    public static void register(UnaryOperator<Object> toStrict, Consumer<Object> lockOrThrow) {
        converter = toStrict;
        attempter = lockOrThrow;
    }

    /** Returns the strict view of a {@code FencedLock}. */
    public static Object apply(Object lock) {
        return converter.apply(lock);
    }

    /** Like {@code tryLock()}, but throws {@code TIMEOUT} if the lock is held, because that error names the holder. */
    public static void lockOrThrow(Object lock) {
        attempter.accept(lock);
    }
}
