/** Metrics and traces of a client, for Micrometer. */
@NullMarked
package io.github.ticketinglock.micrometer;

import org.jspecify.annotations.NullMarked;
