package io.github.ticketinglock;

import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/**
 * The additional fields of a shared {@link Grant}.
 *
 * <p>They are stored in a weak identity map, because a record cannot have a private field, and a new component would
 * break the record patterns in users' code. A separate grant type would let {@code detach}, {@code grants} and
 * {@code fromJson} drop a share silently, and a fence would then reject its concurrent holders.
 */
record Share(long generation, int slot, int limit) {
    private static final Map<GrantRef, Share> BY_GRANT = new ConcurrentHashMap<>();
    private static final ReferenceQueue<Grant> COLLECTED = new ReferenceQueue<>();

    static Share read(Reply reply) {
        return new Share(reply.number(), (int) reply.number(), (int) reply.number());
    }

    /** Returns null for an exclusive grant. */
    static @Nullable Share of(Grant grant) {
        Share share = BY_GRANT.get(new GrantRef(grant, null));
        Reference.reachabilityFence(grant);
        return share;
    }

    void attachTo(Grant grant) {
        for (Reference<?> stale = COLLECTED.poll(); stale != null; stale = COLLECTED.poll()) {
            BY_GRANT.remove(stale);
        }
        BY_GRANT.put(new GrantRef(grant, COLLECTED), this);
    }

    /** Compares by identity. With {@code equals}, collecting one grant would remove the share of an equal one. */
    private static final class GrantRef extends WeakReference<Grant> {
        private final int hash;

        GrantRef(Grant grant, @Nullable ReferenceQueue<Grant> queue) {
            super(grant, queue);
            hash = System.identityHashCode(grant);
        }

        @Override
        public boolean equals(@Nullable Object other) {
            Grant grant = get();
            return this == other || (grant != null && other instanceof GrantRef ref && ref.refersTo(grant));
        }

        @Override
        public int hashCode() {
            return hash;
        }
    }
}
