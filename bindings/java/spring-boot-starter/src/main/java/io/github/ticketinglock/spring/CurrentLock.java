package io.github.ticketinglock.spring;

import io.github.ticketinglock.Ticket;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.util.Assert;

/** Gives a {@link Locked} method its fencing token and loss signal. */
public final class CurrentLock {
    private static final ThreadLocal<@Nullable Ticket> TICKET = new ThreadLocal<>();

    private CurrentLock() {}

    /**
     * Returns the ticket of this thread's innermost {@code @Locked} method. Closing it has no effect.
     *
     * @throws IllegalStateException if there is none
     */
    public static Ticket ticket() {
        Ticket ticket = TICKET.get();
        Assert.state(ticket != null, "no @Locked method is running on this thread: call the method from another bean");
        return ticket;
    }

    static @Nullable Object proceedWith(Ticket ticket, MethodInvocation call) throws Throwable {
        Ticket outer = TICKET.get();
        TICKET.set(ticket);
        try {
            return call.proceed();
        } finally {
            TICKET.set(outer);
        }
    }
}
