package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;

/** A bean that adjusts the starter's client, after the properties have been applied. */
@FunctionalInterface
public interface TicketBrokerCustomizer {
    /** Changes the settings of the client. */
    void customize(TicketBroker.Builder builder);
}
