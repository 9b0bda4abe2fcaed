package io.github.ticketinglock.spring;

import io.github.ticketinglock.Ticket;
import java.lang.reflect.Method;
import java.util.function.Consumer;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Holds a lock until its transaction completes. After an earlier release, the next holder would read stale rows. */
record TransactionalUnlock(Ticket ticket, Runnable onWrite, Consumer<Boolean> unlock)
        implements TransactionSynchronization {
    static boolean isTransactionOpen() {
        return TransactionSynchronizationManager.isActualTransactionActive()
                && TransactionSynchronizationManager.isSynchronizationActive();
    }

    static boolean isTransactional(Method method) {
        return new AnnotationTransactionAttributeSource(false).getTransactionAttribute(method, null) != null;
    }

    /**
     * Requires an open transaction. {@code onWrite} runs after its commit, unless it is read-only. {@code unlock}
     * always runs, and receives whether it has committed.
     */
    static void defer(Ticket ticket, Runnable onWrite, Consumer<Boolean> unlock) {
        TransactionSynchronizationManager.registerSynchronization(new TransactionalUnlock(ticket, onWrite, unlock));
    }

    /** Rolls back after a loss. After a stop request, the lock is still held. */
    @Override
    public void beforeCommit(boolean readOnly) {
        if (ticket.lossReason() != null) {
            ticket.checkHeld();
        }
    }

    @Override
    public void afterCommit() {
        if (!TransactionSynchronizationManager.isCurrentTransactionReadOnly()) {
            onWrite.run();
        }
    }

    @Override
    public void afterCompletion(int status) {
        unlock.accept(status == STATUS_COMMITTED);
    }
}
