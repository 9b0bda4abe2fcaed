package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.TicketBroker;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.util.Assert;

/** A Spring Integration registry of {@linkplain FencedLock reentrant FIFO locks with fencing tokens}. */
public final class TicketingLockRegistry implements ExpirableLockRegistry<FencedLock> {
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
    }

    /**
     * Returns the lock with this name, without acquiring it.
     *
     * @throws IllegalArgumentException unless the name is a string, because {@code toString} can differ between processes
     */
    @Override
    public FencedLock obtain(Object name) {
        Assert.isInstanceOf(String.class, name, "the lock key must be a string");
        return broker.getLock(TicketBroker.keyFor(keyPrefix + name), options);
    }

    /** Has no effect, because the registry stores nothing for a lock that is not held. */
    @Override
    public void expireUnusedOlderThan(long age) {}
}
