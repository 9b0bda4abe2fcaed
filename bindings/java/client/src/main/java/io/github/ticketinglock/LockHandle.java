package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.DeferredResults;
import io.github.ticketinglock.internal.Endings;
import io.github.ticketinglock.internal.TimeLimits;
import java.lang.ref.Reference;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/**
 * One or more held locks. A handle is thread-safe, and any thread can release it.
 *
 * <p>A <em>block</em> is the work that a handle protects. The client never releases the locks of a running block, even
 * in {@link TicketBroker#close}. A handle from a blocking method starts its block immediately, and a handle from a
 * future starts it in {@link #enter}. {@link #close} ends the block, and throws if a lock was lost.
 *
 * <p>Garbage collection never releases a lock. A handle that is collected while held logs a warning: a hold stays
 * renewed, and any other lease expires. Any other auto-renewed handle that code has {@linkplain GrantFuture received}
 * is not collected, so it holds its locks until the time limit of the renewal.
 *
 * <p>With or without renewal, a loss is reported before the lease expires, and the work must then end immediately.
 * After a <em>stop request</em>, from {@link #requestStop}, an elector or the client's close, the locks are still held
 * and the work may finish. {@link #shouldStop} and {@link #onLoss} report both, and {@link #lossReason} and {@link
 * #lossOnly} only a loss. Polling reads the clock, so it is correct after a pause and while every thread is busy.
 *
 * <p>Try-with-resources cannot see an exception of its block: to stop background work, call
 * {@link #requestStop} yourself, or use {@link TicketBroker#hold}.
 */
public abstract sealed class LockHandle implements AutoCloseable permits Ticket, Tickets {
    static {
        DeferredResults.register(locks -> ((LockHandle) locks).letExpire());
        Endings.register((locks, hasFailed) -> ((LockHandle) locks).exitAsync(hasFailed));
        TimeLimits.register((locks, upTo, lease) -> ((LockHandle) locks).replaceKeep(upTo, lease));
    }

    private final NativeRef handle;
    private final List<Grant> grants;
    private final boolean isHold;
    private final boolean startsRenewed;
    private final Call.Context context;
    private final AtomicBoolean hasScope = new AtomicBoolean();
    /** The pending futures of {@link #onLoss}. */
    private final Set<CompletableFuture<TicketException>> stopSignals = ConcurrentHashMap.newKeySet();

    private volatile @Nullable Runnable onFirstUse;
    private volatile boolean hasDefaultLimit;

    /** A block that only its creator can end; see {@link #enterScope}. */
    public final class Scope implements AutoCloseable {
        private Scope() {}

        /** Ends the block, as {@link LockHandle#close} does outside a scope. */
        @Override
        public void close() {
            exit(false);
        }

        /** The asynchronous form of {@link #close}. */
        public CompletableFuture<@Nullable Void> closeAsync() {
            return exitAsync(false);
        }
    }

    LockHandle(Reply reply, Call.Context context) {
        long id = reply.number();
        this.grants = reply.list(Grant::read);
        this.isHold = reply.flag();
        this.startsRenewed = reply.flag();
        this.context = context;
        String key = grants.get(0).key();
        handle = new NativeRef(id, () -> {
            if (Native.call("drop_handle", id).flag()) {
                Log.warn("ticket was garbage-collected without being closed key=" + key, null);
            }
        });
    }

    /** Returns the locks as they were granted, in bytewise key order. This does not detach them. */
    public List<Grant> grants() {
        markUsed();
        return grants;
    }

    /** Returns the fencing domain in which tokens are comparable, or null if the server reported none. */
    public @Nullable String domain() {
        return grants().get(0).domain();
    }

    /** Returns a lower bound on the shortest remaining lease. It is zero after expiry or release. */
    public Duration remaining() {
        markUsed();
        return Native.call("remaining", handle).duration();
    }

    /**
     * Rechecks the lease and starts the block. Has no effect if the block is running.
     *
     * @throws TicketException {@code INSUFFICIENT_LEASE}, {@code CLOSED} or {@code NOT_HELD}; do not start the work
     */
    public void enter() {
        Native.call("enter", identity());
    }

    /**
     * Like {@link #enter}, for code that lends this handle to a callback. From now on, {@link #close} and
     * {@link #abandon} have no effect, and closing the scope ends the block. A release or detach still applies.
     *
     * @throws IllegalStateException if this handle already has a scope
     */
    public Scope enterScope() {
        enter();
        return scope();
    }

    /** Returns whether the work may continue: there was no stop request, loss, release or detach. */
    public boolean isHeld() {
        markUsed();
        return Native.call("is_held", handle).flag();
    }

    /** Returns true after a stop request, a loss or the end of the block. It is the opposite of {@link #isHeld}. */
    public boolean shouldStop() {
        return !isHeld();
    }

    /**
     * Waits until {@link #shouldStop}, and returns false if the timeout elapses first.
     *
     * @throws TicketException {@code INVALID_INPUT} for a negative timeout
     */
    public boolean awaitStop(Duration timeout) throws InterruptedException {
        long nanos = TicketException.checkTimeout(timeout);
        context.run("lost", identity())
                .recover(TicketException.Kind.NOT_HELD, null)
                .await(nanos);
        return shouldStop();
    }

    /**
     * Signals every thread that watches this handle to stop. The locks stay held and renewed until {@link #close},
     * which completes any pending {@link #onLoss} future on its own thread before it releases them.
     */
    public void requestStop() {
        Native.call("request_stop", handle);
    }

    /**
     * Returns why the locks are lost, or null while they are held, also after a stop request. After a release or
     * detach, it returns {@code NOT_HELD}.
     */
    public TicketException.@Nullable LossReason lossReason() {
        markUsed();
        return Native.call("loss_reason", handle).optional(TicketException.LossReason::read);
    }

    /**
     * Throws unless {@link #isHeld}.
     *
     * @throws TicketException {@code NOT_HELD} or {@code CLOSED}, with the reason of a loss
     */
    public void checkHeld() {
        Native.call("check_held", identity());
    }

    /**
     * Returns a future that completes when the work must stop: a lease is about to expire, a lock is lost, or a
     * stop is requested. Its value has the {@linkplain TicketException#lossReason reason}. The future is cancelled if
     * the locks are released or detached first, and fails with {@code NOT_HELD} if they already were.
     */
    public CompletableFuture<TicketException> onLoss() {
        CompletableFuture<TicketException> signal =
                context.call(this::readLoss, "lost", identity()).submitSignal();
        stopSignals.add(signal);
        signal.whenComplete((loss, error) -> stopSignals.remove(signal));
        return signal;
    }

    /** Like {@link #onLoss}, but ignores stop requests, so that work that is finishing can still detect a loss. */
    public CompletableFuture<TicketException> lossOnly() {
        return context.call(this::readLoss, "loss_only", identity()).submitSignal();
    }

    /**
     * Extends the leases to {@code lease} (1 to 250 s) from now. After a failure, the previous expiry stands.
     *
     * @throws TicketException {@code NOT_HELD} if a lease has expired, {@code NOT_CONNECTED} after 5 s without a
     *     response, or {@code BUSY} at the server's maximum hold time
     */
    public void renew(Duration lease) {
        context.run("renew", identity(), requireNonNull(lease, "lease")).join();
    }

    /** The asynchronous form of {@link #renew}. */
    public CompletableFuture<@Nullable Void> renewAsync(Duration lease) {
        return context.run("renew", identity(), requireNonNull(lease, "lease")).submit();
    }

    /**
     * Auto-renews the leases for at most {@code upTo} from now. Renewal runs on a native thread, so it continues during
     * garbage collection. Use {@link #onLoss} or {@link #isHeld} to stop the work in time.
     *
     * @throws TicketException {@code UNSUPPORTED} by the server, or {@code INVALID_INPUT} for a second call
     */
    public void keep(Duration upTo) {
        requireNonNull(upTo, "upTo");
        if (hasDefaultLimit) {
            // The caller did not set this time limit, so its own first call must not fail.
            replaceKeep(upTo, null);
            hasDefaultLimit = false;
            return;
        }
        Native.call("keep", identity(), upTo);
        pin();
    }

    /**
     * Releases the locks, even after a loss. Errors for further locks of a set are suppressed exceptions.
     *
     * <p>In a {@linkplain TicketBroker#hold hold}, this reports a loss as the end of the block would, and the rest of
     * the block runs without them. In any block, a loss up to this call also fails the end of the block.
     *
     * @throws TicketException {@code NOT_HELD} if a lease had expired or the handle was already released, or
     *     {@code RELEASE_UNCONFIRMED} after 5 s without a response. Never repeat work because of that error, which
     *     {@link #close} only logs.
     */
    public void release() {
        releaseCall().join();
    }

    /** The asynchronous form of {@link #release}. */
    public CompletableFuture<@Nullable Void> releaseAsync() {
        return releaseCall().submit();
    }

    /**
     * Ends the block and releases the locks. Lost locks are left to expire, because the work may still be stopping.
     * A release that fails for another reason does not undo the work, so it is only logged. Has no effect the second
     * time, or in a {@linkplain #enterScope scope}.
     *
     * @throws TicketException {@code NOT_HELD} with a {@linkplain TicketException#lossReason reason} if a lock was lost
     *     before this call, or before an earlier release or detach. The work may still have committed.
     */
    @Override
    public void close() {
        if (!hasScope.get()) {
            exit(false);
        }
    }

    /** The asynchronous form of {@link #close}. */
    public CompletableFuture<@Nullable Void> closeAsync() {
        return hasScope.get() ? CompletableFuture.completedFuture(null) : exitAsync(false);
    }

    /**
     * Returns immediately, and has the server release the locks after a delay, which {@code --max-hold} caps. The delay
     * still applies after the client has closed.
     *
     * <p>If the server rejects the deferral, the client logs a warning, and leaves the leases to expire.
     *
     * @param delay if zero or negative, this is {@link #close}
     * @throws TicketException {@code NOT_HELD} after a loss, like {@code close}
     */
    public void closeAfter(Duration delay) {
        if (delay.isNegative() || delay.isZero() || lossReason() != null) {
            close();
        } else if (!hasScope.get() && handle.disown()) {
            Native.call("exit_after", identity(), delay);
        }
    }

    /**
     * Undoes the acquire in the background, for work that never starts. A minimum hold does not apply.
     * Has no effect after a release or detach, or in a {@linkplain #enterScope scope}.
     */
    public void abandon() {
        if (!hasScope.get() && handle.disown()) {
            Native.call("abandon", handle);
        }
    }

    @Override
    public String toString() {
        return getClass().getSimpleName() + grants;
    }

    /** Like {@link #enterScope}, for a block that has started. */
    Scope scope() {
        if (hasScope.getAndSet(true)) {
            throw new IllegalStateException(
                    "another block owns the lock \"" + grants.get(0).key() + "\": use its ticket directly");
        }
        return new Scope();
    }

    /** Returns whether the locks were granted with auto-renewal. */
    boolean startsRenewed() {
        return startsRenewed;
    }

    /** Ends the block, even in a scope. Returns false if the locks have already ended. */
    boolean exit(boolean hasFailed) {
        boolean isOwned = handle.disown();
        if (isOwned) {
            exitCall(hasFailed).join();
        }
        return isOwned;
    }

    CompletableFuture<@Nullable Void> exitAsync(boolean hasFailed) {
        return handle.disown() ? exitCall(hasFailed).submit() : CompletableFuture.completedFuture(null);
    }

    /**
     * Keeps this handle reachable through a pending call, so that the collector cannot stop its auto-renewal. The core
     * renews a hold without its handle.
     */
    void pin() {
        if (!isHold) {
            lossOnly();
        }
    }

    /** Raises the time limit of a hold, if the server supports renewal. The caller can still {@link #keep} it once. */
    void keepByDefault(Duration upTo) {
        hasDefaultLimit = true;
        try {
            replaceKeep(upTo, null);
        } catch (TicketException error) {
            if (error.kind() != TicketException.Kind.UNSUPPORTED) {
                abandon();
                throw error;
            }
        }
    }

    /** Signals a loss and stops auto-renewal. Returns false if the locks were already released or detached. */
    boolean letExpire() {
        handle.disown();
        return Native.call("let_expire", handle).flag();
    }

    /** For {@link GrantFuture}. Concurrent first uses can each run the action. */
    void onFirstUse(Runnable action) {
        onFirstUse = action;
    }

    List<Grant> detachAll() {
        List<Grant> detached = Native.call("detach", identity()).list(Grant::read);
        freeUnlessLost();
        return detached;
    }

    private void replaceKeep(Duration upTo, @Nullable Duration lease) {
        Native.call("replace_keep", identity(), upTo, lease);
    }

    private Call<@Nullable Void> releaseCall() {
        return context.run("release", identity()).map(done -> {
            freeUnlessLost();
            return done;
        });
    }

    /** After a release or detach, the native handle is needed only to report a loss at the end of the block. */
    private void freeUnlessLost() {
        if (!Native.call("has_ended_with_loss", handle).flag()) {
            handle.free();
        }
    }

    /** Delivers a stop request first: an executor could otherwise deliver it after the next holder has started. */
    private Call<@Nullable Void> exitCall(boolean hasFailed) {
        if (!stopSignals.isEmpty()) {
            if (hasFailed) {
                requestStop();
            }
            try {
                checkHeld();
            } catch (TicketException stop) {
                // After a release, the error has no reason, and the core decides the result of the futures.
                if (stop.lossReason() != null) {
                    stopSignals.forEach(signal -> signal.complete(stop));
                }
            }
        }
        return context.run(hasFailed ? "exit_failed" : "exit", identity());
    }

    private void markUsed() {
        Runnable action = onFirstUse;
        if (action != null) {
            onFirstUse = null;
            action.run();
        }
    }

    private TicketException readLoss(Reply reply, Call.Context unused) {
        Reference.reachabilityFence(this);
        if (reply.isEmpty()) {
            throw new CancellationException("the lock was released before a loss");
        }
        return new TicketException(reply);
    }

    /** The key is for error messages, because the library forgets a handle at its release. */
    private Object[] identity() {
        return new Object[] {handle, grants().get(0).key()};
    }
}
