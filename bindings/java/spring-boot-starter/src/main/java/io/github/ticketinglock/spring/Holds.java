package io.github.ticketinglock.spring;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import java.util.List;

/** This thread's holds of a reentrant lock. They share one ticket, but each kind of view counts its own. */
final class Holds {
    private static final List<AcquireOptions> VIEWS = List.of(
            AcquireOptions.defaults(),
            AcquireOptions.defaults().withShared(true),
            AcquireOptions.defaults().withLimit(2));

    private Holds() {}

    static long count(TicketBroker broker, String key) {
        long count = 0;
        for (AcquireOptions view : VIEWS) {
            count += broker.getLock(key, view).getHoldCount();
        }
        return count;
    }

    /** Stops the background work of a failed call before the release. An outer holder may handle the failure. */
    static void signalIfLast(TicketBroker broker, Ticket ticket) {
        if (count(broker, ticket.key()) == 1) {
            ticket.requestStop();
        }
    }
}
