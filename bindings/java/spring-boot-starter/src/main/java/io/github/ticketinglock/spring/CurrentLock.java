package io.github.ticketinglock.spring;

import io.github.ticketinglock.Ticket;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.util.Assert;

/** Gives a {@link Locked} method its fencing token and loss signal. */
public final class CurrentLock {
    private static final ThreadLocal<Boolean> IS_DISABLED = ThreadLocal.withInitial(() -> false);

    private CurrentLock() {}

    /**
     * Returns the ticket of this thread's innermost {@code @Locked} method. Closing it has no effect.
     *
     * @throws IllegalStateException if there is none, or if {@code ticketing.enabled} is false
     */
    public static Ticket ticket() {
        LockedCall call = LockedCall.current();
        if (call != null) {
            return call.ticket();
        }
        Assert.state(
                !IS_DISABLED.get(),
                "ticketing.enabled is false, so this @Locked method has no ticket: enable the starter, and set"
                        + " ticketing.servers to the address of a TestServer");
        throw new IllegalStateException(
                "no @Locked method is running on this thread: call the method from another bean");
    }

    /** The advice of a disabled starter. */
    static @Nullable Object proceedWithoutLock(MethodInvocation call) throws Throwable {
        boolean outer = IS_DISABLED.get();
        IS_DISABLED.set(true);
        try {
            return call.proceed();
        } finally {
            IS_DISABLED.set(outer);
        }
    }
}
