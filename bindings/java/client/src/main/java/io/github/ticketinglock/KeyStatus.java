package io.github.ticketinglock;

import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** The state of a key at one instant during a query. It may be outdated on arrival. */
public final class KeyStatus {
    private final @Nullable Leader leader;
    private final long holders;
    private final long waiters;

    KeyStatus(Reply reply) {
        leader = reply.optional(Leader::new);
        holders = reply.number();
        waiters = reply.number();
    }

    /** Returns the winner of the key's election, or empty if the key is free or its holder has published no value. */
    public Optional<Leader> leader() {
        return Optional.ofNullable(leader);
    }

    /** Returns the number of holders: 0 if the key is free, and more than 1 only for a shared lock. */
    public long holders() {
        return holders;
    }

    /** Returns the length of the queue. */
    public long waiters() {
        return waiters;
    }

    @Override
    public String toString() {
        return "KeyStatus[leader=%s, holders=%s, waiters=%s]".formatted(leader, holders, waiters);
    }
}
