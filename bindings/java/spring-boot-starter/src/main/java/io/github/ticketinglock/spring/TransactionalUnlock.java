package io.github.ticketinglock.spring;

import io.github.ticketinglock.Ticket;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Holds a lock until its transaction completes. After an earlier release, the next holder would read stale rows. */
record TransactionalUnlock(Ticket ticket, Runnable unlock) implements TransactionSynchronization {
    /** Returns false if this thread has no transaction. */
    static boolean defer(Ticket ticket, Runnable unlock) {
        boolean isOpen = TransactionSynchronizationManager.isActualTransactionActive()
                && TransactionSynchronizationManager.isSynchronizationActive();
        if (isOpen) {
            TransactionSynchronizationManager.registerSynchronization(new TransactionalUnlock(ticket, unlock));
        }
        return isOpen;
    }

    /** Rolls back after a loss. After a stop request, the lock is still held. */
    @Override
    public void beforeCommit(boolean readOnly) {
        if (ticket.lossReason() != null) {
            ticket.checkHeld();
        }
    }

    @Override
    public void afterCompletion(int status) {
        unlock.run();
    }
}
