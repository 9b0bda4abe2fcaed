package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.internal.StrictLocks;
import io.github.ticketinglock.internal.TrackedBlock;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;
import org.springframework.util.Assert;

/**
 * A Spring Integration registry of {@linkplain FencedLock reentrant FIFO locks with fencing tokens}. Names must be
 * strings. Unlocking a lost lock throws {@code TicketException}, where Spring's registries throw
 * {@code ConcurrentModificationException}. {@code RenewableLockRegistry} and {@code DistributedLock} are not
 * implemented, because renewal is automatic.
 *
 * <p>A {@code LockRegistryLeaderInitiator} revokes leadership at its first heartbeat after a loss. A term ends after
 * {@code ticketing.keep}, and a new election follows.
 *
 * <p>If the initiator is a bean, the lock stays held until {@code onRevoked} and its listeners have returned, for at
 * most the shutdown timeout. After that, or if {@code onRevoked} throws, the lease is left to expire. An initiator that
 * is not a bean, or has its own {@code LeaderEventPublisher}, unlocks before {@code onRevoked}, so terms can overlap.
 */
public final class TicketingLockRegistry implements ExpirableLockRegistry<FencedLock> {
    /** For {@link LeaderTerms}, because the registry of an initiator need not be a bean. */
    private static final Set<TicketingLockRegistry> INSTANCES = Collections.newSetFromMap(new WeakHashMap<>());

    private final TicketBroker broker;
    private final String keyPrefix;
    private final AcquireOptions options;

    /**
     * Creates a registry. It does not close the client.
     *
     * @param keyPrefix prepended to each lock name before {@link TicketBroker#keyFor}; may be empty
     * @param options the options of every acquire, except for their wait
     */
    public TicketingLockRegistry(TicketBroker broker, String keyPrefix, AcquireOptions options) {
        this.broker = requireNonNull(broker, "broker");
        this.keyPrefix = requireNonNull(keyPrefix, "keyPrefix");
        this.options = requireNonNull(options, "options");
        synchronized (INSTANCES) {
            INSTANCES.add(this);
        }
    }

    static List<TicketingLockRegistry> instances() {
        synchronized (INSTANCES) {
            return List.copyOf(INSTANCES);
        }
    }

    /**
     * Returns the lock with this name, without acquiring it. It needs an unlock even after its time limit.
     *
     * @throws IllegalArgumentException unless the name is a string, because {@code toString} can differ between
     *     processes
     */
    @Override
    public FencedLock obtain(Object name) {
        Assert.isInstanceOf(String.class, name, "the lock key must be a string");
        return (FencedLock) StrictLocks.apply(broker.getLock(TicketBroker.keyFor(keyPrefix + name), options));
    }

    /** If the work fails, it gets a {@linkplain Ticket#requestStop stop request} before the release. */
    @Override
    public <T extends @Nullable Object, E extends Throwable> T executeLocked(Object name, CheckedCallable<T, E> work)
            throws E, InterruptedException {
        return ExpirableLockRegistry.super.executeLocked(name, signalFailure(name, work));
    }

    /** If the work fails, it gets a {@linkplain Ticket#requestStop stop request} before the release. */
    @Override
    public <T extends @Nullable Object, E extends Throwable> T executeLocked(
            Object name, Duration wait, CheckedCallable<T, E> work) throws E, InterruptedException, TimeoutException {
        return ExpirableLockRegistry.super.executeLocked(name, wait, signalFailure(name, work));
    }

    /** If the work fails, it gets a {@linkplain Ticket#requestStop stop request} before the release. */
    @Override
    public <E extends Throwable> void executeLocked(Object name, CheckedRunnable<E> work)
            throws E, InterruptedException {
        executeLocked(name, callable(work));
    }

    /** If the work fails, it gets a {@linkplain Ticket#requestStop stop request} before the release. */
    @Override
    public <E extends Throwable> void executeLocked(Object name, Duration wait, CheckedRunnable<E> work)
            throws E, InterruptedException, TimeoutException {
        executeLocked(name, wait, callable(work));
    }

    /** Has no effect, because the registry stores nothing for a lock that is not held. */
    @Override
    public void expireUnusedOlderThan(long age) {}

    private static <E extends Throwable> CheckedCallable<@Nullable Object, E> callable(CheckedRunnable<E> work) {
        return () -> {
            work.run();
            return null;
        };
    }

    private <T extends @Nullable Object, E extends Throwable> CheckedCallable<T, E> signalFailure(
            Object name, CheckedCallable<T, E> work) {
        return () -> {
            Ticket ticket = obtain(name).ticket();
            try (TrackedBlock tracked = new TrackedBlock(broker)) {
                tracked.start(ticket);
                return work.call();
            } catch (Throwable failure) {
                Holds.signalIfLast(broker, ticket);
                throw failure;
            }
        };
    }
}
