package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * A ShedLock provider. A lock is auto-renewed for {@code lockAtMostFor}, and expires a few seconds after that. The lock
 * of a crashed process expires with its lease.
 */
public final class TicketingLockProvider implements ExtensibleLockProvider {
    private static final Duration MIN_LEASE = Duration.ofSeconds(1);
    private static final Duration MAX_LEASE = Duration.ofSeconds(250);

    private final TicketBroker broker;
    private final String keyPrefix;
    private final Duration lease;

    /**
     * Creates a provider. It does not close the client.
     *
     * @param keyPrefix prepended to each lock name before {@link TicketBroker#keyFor}; may be empty
     * @param lease the lease TTL, 1 to 250 s; raised to {@code lockAtLeastFor} and lowered to {@code lockAtMostFor}
     */
    public TicketingLockProvider(TicketBroker broker, String keyPrefix, Duration lease) {
        this.broker = requireNonNull(broker, "broker");
        this.keyPrefix = requireNonNull(keyPrefix, "keyPrefix");
        this.lease = requireNonNull(lease, "lease");
    }

    /**
     * Tries to acquire the lock, and returns empty only if it is held.
     *
     * @throws LockException for any other failure, such as an unreachable cluster
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration job) {
        AcquireOptions options =
                AcquireOptions.defaults().withLease(leaseFor(job)).withResolve(true);
        try {
            String key = TicketBroker.keyFor(keyPrefix + job.getName());
            return broker.tryAcquire(key, options).map(ticket -> hold(ticket, job));
        } catch (TicketException error) {
            throw new LockException(error.getMessage(), error);
        }
    }

    /** The lease covers as much of the minimum as it can, because only the lease holds the key after a crash. */
    private Duration leaseFor(LockConfiguration job) {
        Duration covering = max(lease, min(job.getLockAtLeastFor(), MAX_LEASE));
        return min(covering, max(job.getLockAtMostFor(), MIN_LEASE));
    }

    private SimpleLock hold(Ticket ticket, LockConfiguration job) {
        try {
            ticket.keep(job.getLockAtMostFor());
        } catch (TicketException error) {
            ticket.close();
            throw error;
        }
        return new JobLock(ticket, job);
    }

    private static Duration min(Duration a, Duration b) {
        return a.compareTo(b) < 0 ? a : b;
    }

    private static Duration max(Duration a, Duration b) {
        return a.compareTo(b) > 0 ? a : b;
    }

    /** ShedLock cannot stop a job, so the client's warning is the only report of a loss. */
    private final class JobLock extends AbstractSimpleLock {
        private final Ticket ticket;

        JobLock(Ticket ticket, LockConfiguration job) {
            super(job);
            this.ticket = ticket;
        }

        @Override
        protected void doUnlock() {
            ticket.closeAfter(Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil()));
        }

        /**
         * The renewal limit of a ticket is final, so this moves the lock to a new ticket. The job continues after a
         * failure, so the old ticket renews the lock until the new one does.
         */
        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration job) {
            try {
                ticket.checkHeld();
                Ticket extended = broker.adopt(ticket.grants().get(0), leaseFor(job));
                try {
                    extended.keep(job.getLockAtMostFor());
                    ticket.detach();
                } catch (TicketException error) {
                    // Unlike close, this does not release an adopted lock.
                    extended.abandon();
                    throw error;
                }
                return Optional.of(new JobLock(extended, job));
            } catch (TicketException error) {
                if (error.kind() != TicketException.Kind.NOT_HELD) {
                    throw new LockException(error.getMessage(), error);
                }
                ticket.close();
                return Optional.empty();
            }
        }
    }
}
