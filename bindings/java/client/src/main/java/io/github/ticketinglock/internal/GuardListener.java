package io.github.ticketinglock.internal;

import io.github.ticketinglock.Grant;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Lets the Spring Boot starter refresh entities once a guard has waited for the previous holder's commit. */
@FunctionalInterface
public interface GuardListener {
    /** The listener of this thread's guards. */
    ThreadLocal<@Nullable GuardListener> CURRENT = new ThreadLocal<>();

    /** Runs in the guard's transaction, before the guard returns. */
    void onAccepted(List<Grant> grants);
}
