package io.github.ticketinglock;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** The ID of an object in the native library. IDs are never reused, so a stale one causes an error and not a crash. */
final class NativeRef {
    private static volatile @Nullable Cleaner cleaner;

    final long id;
    private final AtomicBoolean isOwned;
    private final Cleaner.Cleanable cleanable;

    /** {@code cleanup} runs at most once: in {@link #free}, or after this object becomes unreachable. */
    NativeRef(long id, Runnable cleanup) {
        AtomicBoolean isOwned = new AtomicBoolean(true);
        this.id = id;
        this.isOwned = isOwned;
        cleanable = cleaner().register(this, () -> {
            if (isOwned.getAndSet(false)) {
                cleanup.run();
            }
        });
    }

    void free() {
        cleanable.clean();
    }

    /** Makes the caller responsible for the cleanup. Returns false if it has already run or was already taken over. */
    boolean disown() {
        boolean wasOwned = isOwned.getAndSet(false);
        cleanable.clean();
        Reference.reachabilityFence(this);
        return wasOwned;
    }

    private static Cleaner cleaner() {
        Cleaner existing = cleaner;
        return existing != null ? existing : startCleaner();
    }

    /** Not in a static initializer, whose failure would be permanent. */
    private static synchronized Cleaner startCleaner() {
        try {
            if (cleaner == null) {
                cleaner = Cleaner.create();
            }
            return cleaner;
        } catch (OutOfMemoryError error) {
            throw Threads.shortage("Cleaner", error);
        }
    }
}
