package io.github.ticketinglock.coroutines

import io.github.ticketinglock.AcquireOptions
import io.github.ticketinglock.GrantFuture
import io.github.ticketinglock.LockHandle
import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.Tickets
import io.github.ticketinglock.internal.DeferredResults
import io.github.ticketinglock.internal.Endings
import io.github.ticketinglock.internal.HoldPreset
import io.github.ticketinglock.internal.PendingHold
import java.util.Optional
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.atomic.AtomicBoolean
import kotlin.coroutines.Continuation
import kotlin.coroutines.startCoroutine
import kotlin.jvm.optionals.getOrNull
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.future.await
import kotlinx.coroutines.job
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext

// No function here returns a ticket: an enclosing `withTimeout` or `withContext` could discard it, and leak the lock.

/**
 * Runs [block] under the lock [key], and returns its result unless the lock was lost. The lock is released once the
 * block and its children have completed. It is not reentrant, and the block cannot detach it.
 *
 * By default, the call waits up to 60 s, and the lease is 30 s. The call always resolves an acquire that gets no
 * response. The lease is renewed while the block runs, so a block that hangs keeps the lock, up to the option `keep` or
 * the server's maximum hold time, but at least for its first lease. A loss, or closing the client, cancels the block.
 *
 * Cancelling the caller leaves the queue, and releases a grant that still arrives. During the block, a cancellation or
 * a failure of a child is a stop request. An inner `use` or `close` does not release the lock; `releaseAsync` does. A
 * release that fails is only logged, unless it reveals a loss.
 *
 * After a loss or a close, the call throws even if the block ignored the cancellation and finished. Cancellation comes
 * from another thread, so it can lag after a pause, whereas [Ticket.checkHeld] reads the clock. Code that finishes
 * after a cancellation can still detect a loss with [Ticket.lossReason] or [Ticket.lossOnly].
 *
 * @throws TicketException `NOT_HELD` with a [reason][TicketException.lossReason] if the lock was lost or a stop request
 *   cancelled the block, although the work may have committed. Before the block starts: `UNSUPPORTED` by a server
 *   without renewal, or another acquire error.
 * @throws IllegalStateException if the block returns work that the lock would not cover, such as a `Flow`, a publisher,
 *   a pending future or a running `Job` of another scope. The ticket then signals a loss, and the lease is left to
 *   expire. Also before the acquire, if the calling thread has a read-write Spring transaction, as in
 *   [TicketBroker.hold]. A reactive transaction is not detected.
 */
public suspend fun <T> TicketBroker.hold(
    key: String,
    options: AcquireOptions = AcquireOptions.defaults(),
    block: suspend CoroutineScope.(Ticket) -> T,
): T = runUnder(awaitHold<Ticket>(key, options, HoldPreset.HOLD, block), block)

/**
 * Like the single-key form, for 1 to 256 keys. Free keys take one round trip together. The loss of any lock cancels the
 * block.
 */
public suspend fun <T> TicketBroker.hold(
    keys: Collection<String>,
    options: AcquireOptions = AcquireOptions.defaults(),
    block: suspend CoroutineScope.(Tickets) -> T,
): T = runUnder(awaitHold<Tickets>(keys, options, HoldPreset.HOLD, block), block)

/**
 * Like [hold], but returns null if the lock is still held after the wait, which is zero by default. An outage is an
 * error, not a skip. With `holdAtLeast`, a job that several hosts schedule runs once.
 */
public suspend fun <T> TicketBroker.tryHold(
    key: String,
    options: AcquireOptions = AcquireOptions.defaults(),
    block: suspend CoroutineScope.(Ticket) -> T,
): T? = awaitHold<Optional<Ticket>>(key, options, HoldPreset.TRY_HOLD, block).getOrNull()?.let { runUnder(it, block) }

private suspend inline fun <reified H> TicketBroker.awaitHold(
    keys: Any,
    options: AcquireOptions,
    preset: HoldPreset,
    block: Any,
): H {
    val pending = PendingHold.start(this, keys, options, preset, block)
    try {
        pending.completed().await()
        // `await` ignores cancellation if the future is already complete.
        currentCoroutineContext().ensureActive()
    } catch (cancellation: CancellationException) {
        pending.cancel().run()
        throw cancellation
    }
    return pending.claim().get() as H
}

/**
 * Runs [block] under the result of a pending call such as [TicketBroker.adoptAsync], and takes ownership of it. The
 * ticket keeps its renewal rule, and the block may release or detach it. As in [hold], a loss cancels the block and
 * fails the call, and the block must not return pending work.
 *
 * @throws IllegalStateException if another call already owns the result
 */
public suspend fun <H : LockHandle, T> CompletableFuture<H>.withLock(block: suspend CoroutineScope.(H) -> T): T =
    owning {
        runUnder(awaitOrAbandon { it }, block)
    }

/** Like [withLock], for a call such as [TicketException.verifyAsync]. Returns null if the lock was not acquired. */
public suspend fun <T> CompletableFuture<Optional<Ticket>>.withLockOrNull(
    block: suspend CoroutineScope.(Ticket) -> T
): T? = owning { awaitOrAbandon { it.getOrNull() }.getOrNull()?.let { runUnder(it, block) } }

/** The futures of running calls. */
private val owned = ConcurrentHashMap.newKeySet<Any>()

/** A second owner would release the locks while the block of the first is still running. */
private inline fun <T> Any.owning(action: () -> T): T {
    check(owned.add(this)) { "this future is already used by another withLock; acquire the lock again" }
    try {
        return action()
    } finally {
        owned.remove(this)
    }
}

private suspend fun <R> CompletableFuture<R>.awaitOrAbandon(locksOf: (R) -> LockHandle?): R =
    try {
        // The grant counts as received only when this coroutine resumes, so a hung dispatcher cannot hold it.
        if (this is GrantFuture) whenDone().await()
        // `await` ignores cancellation if the future is already complete.
        await().also { currentCoroutineContext().ensureActive() }
    } catch (cancellation: CancellationException) {
        cancel(false)
        // The grant may have come first.
        thenAccept { locksOf(it)?.abandon() }
        throw cancellation
    }

/** Runs [block] with the result of this call. The end of a term signals even after a normal return. */
internal suspend fun <T> CompletableFuture<Ticket>.withTerm(block: suspend CoroutineScope.(Ticket) -> T): T =
    runUnder(awaitOrAbandon { it }, block, isTerm = true)

private suspend fun <H : LockHandle, T> runUnder(
    locks: H,
    block: suspend CoroutineScope.(H) -> T,
    isTerm: Boolean = false,
): T {
    try {
        locks.enterScope()
    } catch (error: TicketException) {
        locks.abandon()
        throw error
    }
    var hasFailed = false
    try {
        val result = withSignals(locks, block)
        val value = DeferredResults.unwrap(result)
        if (if (value is Job) !value.isCompleted else DeferredResults.mayBePending(value)) {
            throw DeferredResults.reject(locks, checkNotNull(value))
        }
        if (isTerm) locks.requestStop()
        return result
    } catch (error: Throwable) {
        hasFailed = true
        throw error
    } finally {
        try {
            withContext(NonCancellable) { Endings.exitAsync(locks, hasFailed).await() }
        } catch (loss: TicketException) {
            if (!hasFailed) throw loss
        }
    }
}

/** Cancels [block] on a stop request or a loss, and turns its cancellation into a stop request. */
internal suspend fun <H : LockHandle, T> withSignals(locks: H, block: suspend CoroutineScope.(H) -> T): T =
    coroutineScope {
        // Unconfined, because the block may occupy every thread of the caller's dispatcher.
        val watcher = launch(Dispatchers.Unconfined, CoroutineStart.UNDISPATCHED) { throw locks.onLoss().await() }
        try {
            coroutineScope {
                val job = coroutineContext.job
                val isRunning = AtomicBoolean(true)
                job.onCancelling {
                    if (isRunning.get() || job.children.any()) {
                        // Otherwise the watcher would report this stop request in place of its cause.
                        watcher.cancel()
                        locks.requestStop()
                    }
                }
                try {
                    block(locks)
                } finally {
                    isRunning.set(false)
                }
            }
                .also { locks.throwIfLost() }
        } finally {
            watcher.cancel()
        }
    }

/** Reads the clock: after a pause, a block can finish before another thread has cancelled it. */
private fun LockHandle.throwIfLost() {
    if (lossReason() == null) return
    try {
        checkHeld()
    } catch (error: TicketException) {
        // There is no reason if the block released or detached the locks itself.
        if (error.lossReason() != null) throw error
    }
}

/**
 * Runs [action] as soon as this job fails or is cancelled. `invokeOnCompletion` would wait for the job's children, and
 * a child coroutine would keep the job from completing.
 */
private fun Job.onCancelling(action: () -> Unit) = suspend {
    awaitCancellation()
}
    .startCoroutine(Continuation<Unit>(this) { if (isCancelled) action() })
