package io.github.ticketinglock.internal;

import io.github.ticketinglock.LockHandle;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/** A block, from its acquire to its release, that the Spring Boot starter can stop without closing the client. */
public final class TrackedBlock implements AutoCloseable {
    /** Only the identity of a client matters here. Its class depends on this one. */
    private static final Map<Object, Set<TrackedBlock>> BY_CLIENT = new ConcurrentHashMap<>();

    private final @Nullable Set<TrackedBlock> blocks;
    private final CompletableFuture<@Nullable Void> end = new CompletableFuture<>();
    private volatile @Nullable LockHandle locks;
    private volatile boolean isStopRequested;

    /** Registers a block, if its client is tracked. */
    public TrackedBlock(Object client) {
        blocks = BY_CLIENT.get(client);
        if (blocks != null) {
            blocks.add(this);
        }
    }

    /** Tracks the client's blocks until {@link #untrack}. */
    public static void track(Object client) {
        BY_CLIENT.putIfAbsent(client, ConcurrentHashMap.newKeySet());
    }

    /** Stops tracking, so that the client can be collected. */
    public static void untrack(Object client) {
        BY_CLIENT.remove(client);
    }

    /**
     * Sends a stop request to the current blocks, and completes when the running ones have ended. A waiting block gets
     * the request with its grant. Later blocks, such as those of a destroy method, get none.
     */
    public static CompletableFuture<Void> stopAll(Object client) {
        return CompletableFuture.allOf(BY_CLIENT.getOrDefault(client, Set.of()).stream()
                .map(TrackedBlock::stop)
                .toArray(CompletableFuture<?>[]::new));
    }

    /** Records the grant, and returns it. */
    public <H extends LockHandle> H start(H granted) {
        locks = granted;
        if (isStopRequested) {
            granted.requestStop();
        }
        return granted;
    }

    @Override
    public void close() {
        if (blocks != null) {
            blocks.remove(this);
            end.complete(null);
        }
    }

    private CompletableFuture<?> stop() {
        isStopRequested = true;
        LockHandle granted = locks;
        if (granted == null) {
            return CompletableFuture.completedFuture(null);
        }
        granted.requestStop();
        return end;
    }
}
