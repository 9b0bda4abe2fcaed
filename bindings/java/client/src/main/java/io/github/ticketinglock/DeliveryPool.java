package io.github.ticketinglock;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/**
 * The threads that complete futures. Not the common pool, where unrelated work could delay a grant.
 *
 * <p>A {@code ForkJoinPool} that fails to start a thread can drop a task, or leave it queued even after the shortage.
 * A standby thread therefore runs each delivery that has not started after 100 to 200 ms.
 */
final class DeliveryPool extends ForkJoinPool {
    static final DeliveryPool RESULTS = new DeliveryPool("ticketing-results");

    /** For stop requests and losses. Holders that work in dependent stages can occupy the other pool. */
    static final DeliveryPool SIGNALS = new DeliveryPool("ticketing-signals");

    /** This is reached only while a callback blocks the standby thread. Later deliveries rely on their executor. */
    private static final int MAX_WATCHED = 1 << 17;

    final Poller standby;
    private final BlockingQueue<Delivery> watched = new LinkedBlockingQueue<>(MAX_WATCHED);

    /** A task that runs once, on the first thread that takes it. */
    private record Delivery(
            AtomicReference<@Nullable Runnable> task,
            @Nullable ClassLoader loader) implements Runnable {
        boolean hasStarted() {
            return task.get() == null;
        }

        void runOnExecutor() {
            Runnable taken = task.getAndSet(null);
            if (taken != null) {
                taken.run();
            }
        }

        /** The shared threads have the system class loader, which cannot see into a Spring Boot jar or a WAR. */
        @Override
        public void run() {
            Thread thread = Thread.currentThread();
            ClassLoader previous = thread.getContextClassLoader();
            thread.setContextClassLoader(loader);
            runOnExecutor();
            thread.setContextClassLoader(previous);
        }
    }

    private DeliveryPool(String name) {
        super(Math.max(4, Runtime.getRuntime().availableProcessors()), defaultForkJoinWorkerThreadFactory, null, true);
        standby = new Poller(name, () -> !watched.isEmpty(), this::runOverdue);
    }

    /**
     * Returns an executor for the deliveries of a call from this thread. It prefers the client's executor, unless that
     * is {@link #RESULTS}, and falls back to this pool.
     */
    Executor forCaller(Executor preferred) {
        Thread caller = Thread.currentThread();
        ClassLoader loader = caller.getContextClassLoader();
        return task -> {
            Delivery delivery = new Delivery(new AtomicReference<>(task), loader);
            if (preferred == RESULTS) {
                runInPool(delivery);
            } else {
                runOn(preferred, delivery, Thread.currentThread() == caller ? null : Thread.currentThread());
            }
        };
    }

    private void runOn(Executor executor, Delivery delivery, @Nullable Thread dispatcher) {
        if (this == SIGNALS) {
            // The work that must stop may occupy every thread of the executor.
            watch(delivery);
        }
        try {
            executor.execute(() -> {
                if (Thread.currentThread() == dispatcher) {
                    // A stage that blocks would deadlock the reader or the JDK's timer.
                    runInPool(delivery);
                } else {
                    delivery.runOnExecutor();
                }
            });
        } catch (RuntimeException | Error rejected) {
            runInPool(delivery);
        }
    }

    private void runInPool(Delivery delivery) {
        try {
            execute(delivery);
        } catch (OutOfMemoryError noThread) {
            Log.write(System.Logger.Level.DEBUG, "cannot start a thread; using the standby thread", noThread);
        }
        watch(delivery);
    }

    private void watch(Delivery delivery) {
        watched.offer(delivery);
        try {
            standby.ensureRunning();
        } catch (TicketException noThread) {
            // Only after every client was closed. The executor may still have a thread.
            Log.warn("a future may not complete", noThread);
        }
    }

    private boolean runOverdue() {
        List<Delivery> batch = new ArrayList<>();
        try {
            Delivery first = watched.poll(2, TimeUnit.SECONDS);
            if (first == null) {
                return false;
            }
            batch.add(first);
        } catch (InterruptedException leftByCallback) {
            return true;
        }
        watched.drainTo(batch);
        Threads.pause();
        batch.removeIf(Delivery::hasStarted);
        if (!batch.isEmpty()) {
            batch.forEach(Delivery::run);
            // The pool starts a thread only for a task that finds its queue empty.
            for (ForkJoinTask<?> task = pollSubmission(); task != null; task = pollSubmission()) {
                task.quietlyInvoke();
            }
        }
        return true;
    }
}
