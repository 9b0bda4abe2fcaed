package io.github.ticketinglock.coroutines

import io.github.ticketinglock.AcquireOptions
import kotlin.time.Duration
import kotlin.time.toJavaDuration

/** Creates [AcquireOptions], which documents each option. Null selects the default. */
public fun acquireOptions(
    wait: Duration? = null,
    lease: Duration? = null,
    keep: Duration? = null,
    minRemaining: Duration? = null,
    holdAtLeast: Duration? = null,
): AcquireOptions {
    var options = AcquireOptions.defaults()
    if (wait != null) options = options.withWait(wait.toJavaDuration())
    if (lease != null) options = options.withLease(lease.toJavaDuration())
    if (keep != null) options = options.withKeep(keep.toJavaDuration())
    if (minRemaining != null) options = options.withMinRemaining(minRemaining.toJavaDuration())
    if (holdAtLeast != null) options = options.withHoldAtLeast(holdAtLeast.toJavaDuration())
    return options
}
