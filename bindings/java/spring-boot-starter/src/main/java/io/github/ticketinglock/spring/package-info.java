/** Locked methods, adapters for ShedLock and Spring Integration, and their Spring Boot auto-configuration. */
@NullMarked
package io.github.ticketinglock.spring;

import org.jspecify.annotations.NullMarked;
