package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.internal.HoldPreset;
import io.github.ticketinglock.internal.TimeLimits;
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
 * of a crashed process expires with its lease. {@code lockAtLeastFor} is a minimum hold, up to the server's
 * {@code --max-hold}, which outlasts the process once the job has ended, and also applies after a failure.
 *
 * <p>A job is skipped silently only if its lock is held: an outage throws {@link LockException}. If an extension throws
 * that exception, the lock keeps its previous limits.
 *
 * <p>If the lock was lost, or the job outlasted {@code lockAtMostFor}, {@link SimpleLock#unlock} throws
 * {@link LockException}, which replaces an exception of the job. ShedLock does not report a job's failure to the
 * provider, so background work that the job has started gets no stop request. Use {@link TicketBroker#hold} for that.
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
                AcquireOptions.defaults().withLease(leaseFor(job)).withKeep(job.getLockAtMostFor());
        try {
            String key = TicketBroker.keyFor(keyPrefix + job.getName());
            return broker.tryAcquire(key, (AcquireOptions) HoldPreset.TRY_HOLD.apply(options))
                    .map(ticket -> new JobLock(ticket, job));
        } catch (TicketException error) {
            throw new LockException(error.getMessage(), error);
        }
    }

    /** The lease covers as much of the minimum as it can, because only the lease holds the key after a crash. */
    private Duration leaseFor(LockConfiguration job) {
        Duration covering = max(lease, min(job.getLockAtLeastFor(), MAX_LEASE));
        return min(covering, max(job.getLockAtMostFor(), MIN_LEASE));
    }

    private static Duration min(Duration a, Duration b) {
        return a.compareTo(b) < 0 ? a : b;
    }

    private static Duration max(Duration a, Duration b) {
        return a.compareTo(b) > 0 ? a : b;
    }

    /** ShedLock cannot stop a job, so a loss is reported only by an extension or the unlock. */
    private final class JobLock extends AbstractSimpleLock {
        private final Ticket ticket;

        JobLock(Ticket ticket, LockConfiguration job) {
            super(job);
            this.ticket = ticket;
        }

        @Override
        protected void doUnlock() {
            try {
                ticket.closeAfter(Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil()));
            } catch (TicketException loss) {
                throw new LockException(loss.getMessage(), loss);
            }
        }

        /** The job continues after a failure, so the limits change only once the server has confirmed the lock. */
        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration job) {
            try {
                if (ticket.lossReason() == null) {
                    ticket.renew(leaseFor(job));
                    TimeLimits.replace(ticket, job.getLockAtMostFor(), leaseFor(job));
                }
            } catch (TicketException error) {
                if (ticket.lossReason() == null) {
                    throw new LockException(error.getMessage(), error);
                }
            }
            if (ticket.lossReason() == null) {
                return Optional.of(new JobLock(ticket, job));
            }
            // The result reports the loss, and ShedLock does not unlock after it.
            ticket.closeAsync();
            return Optional.empty();
        }
    }
}
