/** Code that the Java, Kotlin and Spring modules share. It is not public API, and can change in any release. */
@NullMarked
package io.github.ticketinglock.internal;

import org.jspecify.annotations.NullMarked;
