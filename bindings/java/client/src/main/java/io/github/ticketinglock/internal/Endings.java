package io.github.ticketinglock.internal;

import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;

/** Lets the Kotlin SDK report how a block has ended, which a public {@code close} cannot. */
public final class Endings {
    private static volatile BiFunction<Object, Boolean, CompletableFuture<?>> exit;

    private Endings() {}

    /** Called by the initializer of {@code LockHandle}, so before any handle exists. */
    public static void register(BiFunction<Object, Boolean, CompletableFuture<?>> implementation) {
        exit = implementation;
    }

    /** Closes the scope of a {@code LockHandle}. After a failure, its threads get a stop request first. */
    public static CompletableFuture<?> exitAsync(Object locks, boolean hasFailed) {
        return exit.apply(locks, hasFailed);
    }
}
