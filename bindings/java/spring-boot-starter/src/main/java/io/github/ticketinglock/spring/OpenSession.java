package io.github.ticketinglock.spring;

import org.jspecify.annotations.Nullable;

/** A JPA persistence context that is bound to this thread, by open-in-view or by a transaction. */
@FunctionalInterface
interface OpenSession {
    /**
     * Updates the entities that were read before the grant. Returns false if one of them can still be stale.
     *
     * @param hasStarted whether the method is running, and can have read or referenced any attribute
     */
    boolean refresh(@Nullable Object[] arguments, boolean hasStarted);

    /** Returns whether the session has a connection that it does not use. Only valid outside a transaction. */
    default boolean hasIdleConnection() {
        return false;
    }

    /** Returns an idle connection to the pool. The session obtains another one when it needs one. */
    default void disconnect() {}

    /** Returns whether {@link #refresh} reads from the database. */
    default boolean needsConnection() {
        return false;
    }

    /** Obtains the connection that {@link #refresh} needs, which can block. */
    default void connect() {}
}
