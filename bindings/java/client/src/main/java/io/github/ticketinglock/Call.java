package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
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
    /** Not the common pool, where unrelated work could delay a loss notification. */
    static final Executor DEFAULT_EXECUTOR = new ForkJoinPool(
            Math.max(4, Runtime.getRuntime().availableProcessors()),
            ForkJoinPool.defaultForkJoinWorkerThreadFactory,
            null,
            true);

    private static final AtomicLong NEXT_TAG = new AtomicLong();
    private static final Map<Long, CompletableFuture<@Nullable Void>> PENDING = new ConcurrentHashMap<>();
    private static final Poller READER = new Poller("ticketing-completions", () -> !PENDING.isEmpty(), Call::poll);

    private final Context context;
    private final BiFunction<Reply, Context, T> decoder;
    private final @Nullable Object[] request;
    private final CompletableFuture<@Nullable Void> completed = new CompletableFuture<>();
    private @Nullable Kind recoveredKind;
    private @Nullable T fallback;
    private volatile long id;

    /** Where a result is delivered, and for how long a lock in it is auto-renewed. */
    record Context(Executor executor, Duration keep) {
        <T extends @Nullable Object> Call<T> call(BiFunction<Reply, Context, T> decoder, @Nullable Object... request) {
            return new Call<>(this, decoder, request);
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
        start();
        completed.join();
        return claim(true);
    }

    T await() throws InterruptedException {
        return await(Long.MAX_VALUE);
    }

    T await(long timeoutNanos) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        start();
        try {
            completed.get(timeoutNanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException interrupted) {
            Native.call("cancel", id);
            throw interrupted;
        } catch (TimeoutException elapsed) {
            Native.call("cancel", id);
            return fallback;
        } catch (ExecutionException impossible) {
            throw new AssertionError(impossible);
        }
        return claim(true);
    }

    CompletableFuture<T> submit() {
        return submit(new CompletableFuture<>());
    }

    <F extends CompletableFuture<T>> F submit(F future) {
        start();
        // This has no effect after the claim.
        future.whenComplete((result, error) -> Native.call("cancel", id));
        completed.thenRun(() -> {
            try {
                context.executor.execute(() -> deliver(future));
            } catch (RejectedExecutionException rejected) {
                DEFAULT_EXECUTOR.execute(() -> deliver(future));
            }
        });
        return future;
    }

    private void start() {
        long tag = NEXT_TAG.incrementAndGet();
        PENDING.put(tag, completed);
        try {
            READER.ensureRunning();
            id = Native.call("submit", tag, request).number();
        } catch (RuntimeException | Error error) {
            PENDING.remove(tag);
            throw error;
        }
    }

    private void deliver(CompletableFuture<T> future) {
        if (READER.isCurrentThread()) {
            // The executor runs tasks in the caller. A dependent stage that blocks would deadlock the reader.
            DEFAULT_EXECUTOR.execute(() -> deliver(future));
        } else if (!future.isDone()) {
            try {
                T result = claim(false);
                if (!future.complete(result) && unwrap(result) instanceof LockHandle unreceived) {
                    unreceived.abandon();
                }
            } catch (RuntimeException | Error error) {
                future.completeExceptionally(error);
            }
        }
    }

    private T claim(boolean startsBlock) {
        try {
            T result = decoder.apply(Native.call("claim", id, startsBlock), context);
            if (!context.keep.isZero() && unwrap(result) instanceof LockHandle handle) {
                keepOrAbandon(handle);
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
            handle.keep(context.keep);
        } catch (TicketException error) {
            handle.abandon();
            throw error;
        }
    }

    private static @Nullable Object unwrap(@Nullable Object result) {
        return result instanceof Optional<?> optional ? optional.orElse(null) : result;
    }

    private static boolean poll() {
        List<Long> tags = Native.call("completions").list(Reply::number);
        for (Long tag : tags) {
            CompletableFuture<@Nullable Void> completed = PENDING.remove(tag);
            if (completed != null) {
                completed.complete(null);
            }
        }
        return !tags.isEmpty();
    }
}
