package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.Grant;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.internal.GuardListener;
import io.github.ticketinglock.internal.StrictLocks;
import io.github.ticketinglock.internal.TrackedBlock;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.util.ClassUtils;

/**
 * One call of a {@link Locked} method, on one thread. {@link #run} is the advice outside the method's own transaction,
 * and {@link #start} is the advice inside it.
 */
final class LockedCall implements GuardListener {
    static final boolean HAS_TRANSACTIONS = isPresent("org.springframework.transaction.TransactionManager");
    private static final boolean HAS_JPA =
            isPresent("org.springframework.orm.jpa.EntityManagerHolder") && isPresent("jakarta.persistence.Entity");

    private final @Nullable LockedCall outer = current();
    private final long calledAt = System.nanoTime();
    private final LockedMethod method;
    private final TicketBroker broker;
    private final String key;
    private final FencedLock lock;
    private final ConnectionWaiters waiters;
    private final boolean isReentry;

    /** Null while this call has no hold. */
    private @Nullable Ticket ticket;

    private @Nullable TrackedBlock tracked;
    private @Nullable Object[] arguments = {};
    private String skipReason = "";
    private boolean isGuarded;
    private boolean isProvisional;
    private boolean hasStarted;

    /** Set when the method's work is known to have completed. Otherwise the unlock requests a stop of that work. */
    private boolean hasSucceeded;

    /** Whether a transaction has committed writes under the lock. */
    private boolean hasCommitted;

    private boolean wasLostBeforeCommit;

    LockedCall(LockedMethod method, TicketBroker broker, String key, ConnectionWaiters waiters) {
        this.method = method;
        this.broker = broker;
        this.key = key;
        this.waiters = waiters;
        lock = (FencedLock) StrictLocks.apply(broker.getLock(key, method.options()));
        isReentry = Holds.count(broker, key) > 0 && lock.ticket().lossReason() == null;
    }

    /** Returns this thread's innermost call. */
    static @Nullable LockedCall current() {
        return CURRENT.get() instanceof LockedCall call ? call : null;
    }

    /** Checks the locks of this thread's calls for a transaction further inside, which a loss does not roll back. */
    static void beforeCommit() {
        for (LockedCall call = current(); call != null; call = call.outer) {
            call.wasLostBeforeCommit = call.ticket == null || call.ticket.lossReason() != null;
        }
    }

    /** Records that a transaction has committed writes during this thread's calls. */
    static void recordCommit() {
        for (LockedCall call = current(); call != null; call = call.outer) {
            call.hasCommitted |= !call.wasLostBeforeCommit;
        }
    }

    Ticket ticket() {
        return requireNonNull(ticket, "the lock is not held");
    }

    boolean hasStarted() {
        return hasStarted;
    }

    @Nullable
    Object run(MethodInvocation call) throws Throwable {
        try (TrackedBlock block = new TrackedBlock(broker)) {
            tracked = block;
            return runLocked(call);
        }
    }

    private @Nullable Object runLocked(MethodInvocation call) throws Throwable {
        boolean inTransaction = HAS_TRANSACTIONS && TransactionalUnlock.isTransactionOpen();
        if (!(inTransaction ? waiters.await(this::acquire) : acquireWithoutConnection())) {
            return method.skip(skipReason);
        }
        if (inTransaction) {
            TransactionalUnlock.defer(ticket(), LockedCall::recordCommit, this::unlockAfterTransaction);
        } else if (!isReentry && method.queues() && mayNeedConnection()) {
            // The grant stays provisional until the call has a connection; see ConnectionWaiters. Only a call that
            // queues may yield its grant. A single attempt could find the key still held by that grant, and a
            // scheduled job could meanwhile run on another instance too.
            isProvisional = true;
            waiters.offer(ticket());
        }
        if (inTransaction && !isReentry) {
            method.warnOnce("lock acquired inside a transaction, which can have read stale rows and occupies a"
                    + " connection while it waits: put @Locked on the method that begins the transaction");
        }

        AutoCloseable exit = inTransaction ? null : this::unlock;
        CURRENT.set(this);
        try (exit) {
            Object result = call.proceed();
            if (method.isAwaited()) {
                // The @Async interceptor would wait for the future after the release.
                hasSucceeded = !(result instanceof Future<?> work) || await(work);
            } else if (LazyResults.isLazy(result)) {
                method.warnOnce("the result is evaluated after the release: compute it in the method");
            } else {
                hasSucceeded = true;
            }
            return result;
        } finally {
            CURRENT.set(outer);
        }
    }

    @Nullable
    Object start(MethodInvocation call) throws Throwable {
        // Retry advice can call this several times under one lock. Only the first call prepares the lock.
        if (!hasStarted) {
            List<OpenSession> sessions = isReentry ? List.of() : sessions();
            sessions.forEach(OpenSession::connect);
            if (!claim() && !waiters.await(this::acquire)) {
                return method.skip(skipReason);
            }
            protect();
            requireNonNull(tracked).start(ticket());
            arguments = call.getArguments();
            refresh(sessions, arguments);
            hasStarted = true;
        }
        if (HAS_TRANSACTIONS && TransactionalUnlock.isTransactionOpen()) {
            // The method's own transaction must not commit after a loss.
            TransactionalUnlock.defer(ticket(), LockedCall::recordCommit, isCommitted -> {});
        }
        return call.proceed();
    }

    /**
     * Refreshes the loaded entities after the first guard of each key. A previous holder may have paused after its own
     * guard, and committed after this call's grant. Entities that were read before this guard can therefore be stale.
     */
    @Override
    public void onAccepted(List<Grant> grants) {
        List<String> keys = grants.stream().map(Grant::key).toList();
        List<@Nullable Object> inUse = new ArrayList<>();
        boolean isFirst = false;
        for (LockedCall call = this; call != null; call = call.outer) {
            Collections.addAll(inUse, call.arguments);
            if (!call.isGuarded && !call.isReentry && keys.contains(call.key)) {
                call.isGuarded = true;
                isFirst = true;
            }
        }
        if (isFirst) {
            refresh(sessions(), inUse.toArray());
        }
    }

    private void refresh(List<OpenSession> sessions, @Nullable Object[] inUse) {
        for (OpenSession session : sessions) {
            if (!session.refresh(inUse, hasStarted)) {
                method.warnOnce("cannot refresh every entity that was read before the grant: set"
                        + " spring.jpa.open-in-view=false, or read entities only inside the method, after its guard");
            }
        }
    }

    /** Returns whether the call can wait for a pooled connection before the method starts. */
    private boolean mayNeedConnection() {
        return method.isTransactional() || sessions().stream().anyMatch(OpenSession::needsConnection);
    }

    /**
     * Acquires the lock without occupying a pooled connection while it waits. An open-in-view request keeps its
     * connection between transactions. If the lock is not available at once, this returns that connection first.
     */
    private boolean acquireWithoutConnection() {
        List<OpenSession> idle = isReentry || method.maxWait() == null
                ? List.of()
                : sessions().stream().filter(OpenSession::hasIdleConnection).toList();
        if (!idle.isEmpty()) {
            try {
                if (tryLock(0)) {
                    return true;
                }
            } catch (TicketException error) {
                if (error.kind() != Kind.NOT_CONNECTED) {
                    throw error;
                }
            }
            idle.forEach(OpenSession::disconnect);
        }
        return acquire();
    }

    /** Returns false if the call is skipped. */
    private boolean acquire() {
        if (method.maxWait() == null || method.maxWait().isZero()) {
            return attempt();
        }
        long left = TimeUnit.NANOSECONDS.convert(method.maxWait()) - (System.nanoTime() - calledAt);
        if (!tryLock(left)) {
            throw new TicketException(
                    Kind.TIMEOUT, "lock \"" + key + "\": not acquired within maxWait " + method.maxWait(), key);
        }
        return true;
    }

    /** Tries once. Returns false if the call is skipped. */
    private boolean attempt() {
        try {
            StrictLocks.lockOrThrow(lock);
            return record(true);
        } catch (TicketException error) {
            if (error.kind() != Kind.TIMEOUT) {
                throw error;
            }
            if (method.maxWait() != null) {
                throw new TicketException(Kind.TIMEOUT, error.getMessage() + "; maxWait is 0", key);
            }
            skipReason = String.valueOf(error.getMessage());
            return record(false);
        }
    }

    private boolean tryLock(long nanos) {
        try {
            return record(lock.tryLock(nanos, TimeUnit.NANOSECONDS));
        } catch (InterruptedException interrupted) {
            // The method may not declare this exception.
            Thread.currentThread().interrupt();
            throw new CancellationException("lock \"" + key + "\": interrupted while waiting");
        }
    }

    private boolean record(boolean isLocked) {
        ticket = isLocked ? lock.ticket() : null;
        return isLocked;
    }

    /** Makes a provisional grant final. Returns false if this call has no hold, because the grant was yielded. */
    private boolean claim() {
        if (isProvisional && !waiters.claim(ticket())) {
            ticket = null;
            try {
                lock.unlock();
            } catch (TicketException abandoned) {
                // The hold has ended, and no work depends on it.
            }
        }
        isProvisional = false;
        return ticket != null;
    }

    /** Enters a scope, so that the method cannot release the lock early by closing the ticket. */
    private void protect() {
        try {
            ticket().enterScope();
        } catch (IllegalStateException reentered) {
            // An outer call has protected it.
        }
    }

    /**
     * Waits for asynchronous work, and returns whether it succeeded. An interrupt of this thread does not stop the
     * work, so it only requests a stop. The wait continues, because the lock must outlast the work.
     */
    private boolean await(Future<?> work) {
        try {
            work.get();
            return true;
        } catch (InterruptedException interrupted) {
            ticket().requestStop();
            boolean isSuccess = await(work);
            Thread.currentThread().interrupt();
            return isSuccess;
        } catch (ExecutionException | CancellationException failed) {
            // The future reports this to the caller.
            return false;
        }
    }

    private void unlockAfterTransaction(boolean isCommitted) {
        hasSucceeded &= isCommitted;
        hasCommitted |= isCommitted;
        unlock();
    }

    private void unlock() {
        if (!claim()) {
            return;
        }
        if (!hasSucceeded) {
            Holds.signalIfLast(broker, ticket());
        }
        try {
            // If the method has called `isHeldByCurrentThread` after a loss, the hold count is already 0. Report the
            // loss in that case, instead of an unlock without a hold.
            if (lock.getHoldCount() == 0) {
                ticket().checkHeld();
            }
            lock.unlock();
        } catch (TicketException error) {
            // The caller may repeat the work after this error, so it is only logged after a commit under the lock.
            if (!hasCommitted) {
                throw error;
            }
            LockedMethod.LOGGER.log(Level.WARNING, "lock lost after a commit: " + error.getMessage());
        }
    }

    private static List<OpenSession> sessions() {
        return HAS_JPA ? OpenSessions.ofThread() : List.of();
    }

    private static boolean isPresent(String type) {
        return ClassUtils.isPresent(type, Locked.class.getClassLoader());
    }
}
