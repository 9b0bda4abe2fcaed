package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiFunction;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A request to the core. Exactly one of {@code await}, {@code join} and {@code submit} starts it.
 *
 * <p>One reader thread learns which calls have completed. The thread that resumes the caller then claims the result,
 * which rechecks the lease. Callers wait in Java and outside monitors, so they do not pin virtual threads.
 */
final class Call<T extends @Nullable Object> {
    /** Not the common pool, where unrelated work could delay a grant. */
    static final Executor DEFAULT_EXECUTOR = newPool();

    /** Holders that work in dependent stages can occupy every thread of the default executor. */
    private static final Executor SIGNAL_EXECUTOR = newPool();

    private static final AtomicLong NEXT_TAG = new AtomicLong();
    private static final Map<Long, Runnable> PENDING = new ConcurrentHashMap<>();
    private static final Poller READER = new Poller("ticketing-completions", () -> !PENDING.isEmpty(), Call::poll);

    private final Context context;
    private final BiFunction<Reply, Context, T> decoder;
    private final @Nullable Object[] request;
    private @Nullable Kind recoveredKind;
    private @Nullable T fallback;
    private volatile long id;
    private boolean isLeadership;

    /** Where a result is delivered, and for how long a lock in it is auto-renewed. */
    record Context(Executor executor, Duration keep) {
        <T extends @Nullable Object> Call<T> call(BiFunction<Reply, Context, T> decoder, @Nullable Object... request) {
            return new Call<>(this, decoder, request);
        }

        /** Returns the context of a stop or loss notification. */
        Context forSignals() {
            return executor == DEFAULT_EXECUTOR ? new Context(SIGNAL_EXECUTOR, keep) : this;
        }

        /** Creates a call that has no result. */
        Call<@Nullable Void> run(@Nullable Object... request) {
            return call((reply, unused) -> null, request);
        }
    }

    private Call(Context context, BiFunction<Reply, Context, T> decoder, @Nullable Object[] request) {
        this.context = context;
        this.decoder = decoder;
        this.request = request;
    }

    <U extends @Nullable Object> Call<U> map(Function<T, U> mapper) {
        return new Call<>(context, decoder.andThen(mapper), request);
    }

    /** Sets the result for errors of one kind, and for the timeout of {@link #await(long)}. */
    Call<T> recover(Kind kind, T result) {
        recoveredKind = kind;
        fallback = result;
        return this;
    }

    long id() {
        return id;
    }

    /** Blocks, and ignores interrupts. For calls that have a short timeout or must not be cancelled. */
    T join() {
        Latch completed = new Latch(Latch.FOREVER);
        start(completed::open);
        try {
            completed.join();
        } catch (RuntimeException | Error error) {
            cancel();
            throw error;
        }
        return claim(true);
    }

    T await() throws InterruptedException {
        return await(Latch.FOREVER);
    }

    T await(long timeoutNanos) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        Latch completed = new Latch(timeoutNanos);
        start(completed::open);
        boolean isComplete = false;
        try {
            isComplete = completed.await();
        } finally {
            if (!isComplete) {
                cancel();
            }
        }
        return isComplete ? claim(true) : fallback;
    }

    CompletableFuture<T> submit() {
        CompletableFuture<T> future = new CompletableFuture<>();
        return deliverAfter(startFor(future), future);
    }

    /** Submits a call whose result can be an auto-renewed lock, for a future that the application gets. */
    <F extends GrantFuture<T>> F submitGrant(F future, boolean isLeadership) {
        this.isLeadership = isLeadership;
        CompletableFuture<@Nullable Void> completed = startFor(future);
        if (isAutoRenewed()) {
            future.trackReceipt();
        }
        return deliverAfter(completed, future);
    }

    private boolean isAutoRenewed() {
        return isLeadership || !context.keep.isZero();
    }

    private CompletableFuture<@Nullable Void> startFor(CompletableFuture<T> future) {
        CompletableFuture<@Nullable Void> completed = new CompletableFuture<>();
        start(() -> completed.complete(null));
        future.whenComplete((result, error) -> cancel());
        return completed;
    }

    private <F extends CompletableFuture<T>> F deliverAfter(CompletableFuture<?> completed, F future) {
        Thread caller = Thread.currentThread();
        ClassLoader loader = caller.getContextClassLoader();
        Executor executor = task -> {
            Thread dispatcher = Thread.currentThread() == caller ? null : Thread.currentThread();
            try {
                context.executor.execute(() -> deliver(task, loader, dispatcher));
            } catch (RejectedExecutionException rejected) {
                DEFAULT_EXECUTOR.execute(() -> deliver(task, loader, null));
            }
        };
        completed.thenRun(() -> executor.execute(() -> complete(future, executor)));
        return future;
    }

    /** Has no effect after the claim. */
    private void cancel() {
        Native.call("cancel", id);
    }

    private void start(Runnable onCompletion) {
        long tag = NEXT_TAG.incrementAndGet();
        PENDING.put(tag, onCompletion);
        try {
            READER.ensureRunning();
            id = Native.call("submit", tag, request).number();
        } catch (RuntimeException | Error error) {
            PENDING.remove(tag);
            throw error;
        }
    }

    private static void deliver(Runnable task, @Nullable ClassLoader loader, @Nullable Thread dispatcher) {
        if (Thread.currentThread() == dispatcher) {
            // The executor runs tasks in the caller. A stage that blocks would deadlock the reader or the JDK's timer.
            DEFAULT_EXECUTOR.execute(() -> deliver(task, loader, null));
        } else {
            // The shared threads have the system class loader, which cannot see into a Spring Boot jar or a WAR.
            Thread thread = Thread.currentThread();
            ClassLoader previous = thread.getContextClassLoader();
            boolean isShared = thread instanceof ForkJoinWorkerThread worker
                    && (worker.getPool() == DEFAULT_EXECUTOR || worker.getPool() == SIGNAL_EXECUTOR);
            if (isShared) {
                thread.setContextClassLoader(loader);
            }
            task.run();
            if (isShared) {
                thread.setContextClassLoader(previous);
            }
        }
    }

    private void complete(CompletableFuture<T> future, Executor executor) {
        if (future.isDone()) {
            return;
        }
        try {
            T result = claim(false);
            if (!(unwrap(result) instanceof LockHandle handle)) {
                future.complete(result);
            } else if (!offer(future, result, handle, executor)) {
                handle.abandon();
            }
        } catch (RuntimeException | Error error) {
            future.completeExceptionally(error);
        }
    }

    /** Returns false if the future is already complete. */
    private boolean offer(CompletableFuture<T> future, T result, LockHandle handle, Executor executor) {
        if (future instanceof GrantFuture<T> grant && grant.receipt != null) {
            return grant.receipt.offer(result, handle, executor);
        }
        if (isAutoRenewed()) {
            handle.pin();
        }
        return future.complete(result);
    }

    private T claim(boolean startsBlock) {
        try {
            T result = decoder.apply(Native.call("claim", id, startsBlock), context);
            if (unwrap(result) instanceof LockHandle handle && !context.keep.isZero()) {
                keepOrAbandon(handle);
                if (startsBlock) {
                    handle.pin();
                }
            }
            return result;
        } catch (TicketException error) {
            if (error.kind() == recoveredKind) {
                return fallback;
            }
            error.context = context;
            throw error;
        }
    }

    private void keepOrAbandon(LockHandle handle) {
        try {
            handle.startRenewal(context.keep);
        } catch (TicketException error) {
            handle.abandon();
            throw error;
        }
    }

    private static @Nullable Object unwrap(@Nullable Object result) {
        return result instanceof Optional<?> optional ? optional.orElse(null) : result;
    }

    private static Executor newPool() {
        int threads = Math.max(4, Runtime.getRuntime().availableProcessors());
        return new ForkJoinPool(threads, ForkJoinPool.defaultForkJoinWorkerThreadFactory, null, true);
    }

    private static boolean poll() {
        List<Long> tags = Native.call("completions").list(Reply::number);
        for (Long tag : tags) {
            Runnable onCompletion = PENDING.remove(tag);
            if (onCompletion != null) {
                onCompletion.run();
            }
        }
        return !tags.isEmpty();
    }
}
