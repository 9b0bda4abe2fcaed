/** A real Ticketing server for tests. Start with {@link io.github.ticketinglock.junit.TicketingExtension}. */
@NullMarked
package io.github.ticketinglock.junit;

import org.jspecify.annotations.NullMarked;
