/**
 * The client of Ticketing, a distributed lock service with FIFO queues, leases and fencing tokens. Start with
 * {@link io.github.ticketinglock.TicketBroker}.
 *
 * <p>A null argument throws {@link java.lang.NullPointerException}. Every other failure is a
 * {@link io.github.ticketinglock.TicketException}, which an asynchronous method reports through its future. Tokens,
 * owner IDs and node IDs are unsigned 64-bit integers; see {@link java.lang.Long#toUnsignedString(long)}.
 *
 * <p>Each lock operation has an {@code Async} form, which needs no thread while it waits. Blocking methods do not pin
 * virtual threads, and run no other task of a {@code ForkJoinPool} while they wait. Releases and renewals ignore
 * interrupts.
 *
 * <p>The client logs to the {@link java.lang.System.Logger} named {@code io.github.ticketinglock}.
 */
@NullMarked
package io.github.ticketinglock;

import org.jspecify.annotations.NullMarked;
