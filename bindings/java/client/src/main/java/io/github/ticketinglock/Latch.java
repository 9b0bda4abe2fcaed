package io.github.ticketinglock;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;

/**
 * A wait by one thread, which runs nothing else meanwhile.
 *
 * <p>{@code CompletableFuture.get} runs other tasks of the common pool on the waiting thread. They would re-enter that
 * thread's locks, or queue behind a grant that it can no longer claim.
 */
final class Latch implements ForkJoinPool.ManagedBlocker {
    static final long FOREVER = Long.MAX_VALUE;

    private final CountDownLatch latch = new CountDownLatch(1);
    private final long timeoutNanos;

    Latch(long timeoutNanos) {
        this.timeoutNanos = timeoutNanos;
    }

    /** Returns a latch that opens when the future completes in any way. */
    static Latch of(CompletableFuture<?> future, long timeoutNanos) {
        Latch latch = new Latch(timeoutNanos);
        future.whenComplete((result, error) -> latch.open());
        return latch;
    }

    void open() {
        latch.countDown();
    }

    /** Returns false if the timeout elapsed. */
    boolean await() throws InterruptedException {
        try {
            // The pool may need a spare thread for the task that releases the lock.
            ForkJoinPool.managedBlock(this);
        } catch (RejectedExecutionException | OutOfMemoryError noSpareThread) {
            block();
        }
        return isReleasable();
    }

    /** Waits until the latch is open, and preserves the interrupt status. */
    void join() {
        boolean wasInterrupted = false;
        while (!isReleasable()) {
            try {
                // A pool that is shutting down interrupts every managed wait.
                if (wasInterrupted) {
                    block();
                } else {
                    await();
                }
            } catch (InterruptedException interrupted) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public boolean block() throws InterruptedException {
        if (timeoutNanos == FOREVER) {
            latch.await();
        } else {
            latch.await(timeoutNanos, TimeUnit.NANOSECONDS);
        }
        return true;
    }

    @Override
    public boolean isReleasable() {
        return latch.getCount() == 0;
    }
}
