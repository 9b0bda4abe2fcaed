package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.internal.PendingHold;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiFunction;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A request to the core. Exactly one of {@code await}, {@code join} and {@code submit} starts it.
 *
 * <p>One reader thread learns which calls have completed. The thread that resumes the caller then claims the result,
 * which rechecks the lease. Callers wait in Java, not in native code, so they do not pin virtual threads.
 */
final class Call<T extends @Nullable Object> {
    private static final AtomicLong NEXT_TAG = new AtomicLong();
    private static final Map<Long, Runnable> PENDING = new ConcurrentHashMap<>();

    static final Poller READER = new Poller("ticketing-completions", Call::hasPending, Call::poll);

    private final Context context;
    private final BiFunction<Reply, Context, T> decoder;
    private final @Nullable Object[] request;
    private @Nullable Kind recoveredKind;
    private @Nullable T fallback;
    private long tag;
    private volatile long id;

    /** Where a result is delivered. */
    record Context(Executor executor) {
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

    static boolean hasPending() {
        return !PENDING.isEmpty();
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
        return deliverAfter(startFor(future), future, DeliveryPool.RESULTS);
    }

    /** Submits a call whose result is a stop request or a loss, which busy threads must not delay. */
    CompletableFuture<T> submitSignal() {
        CompletableFuture<T> future = new CompletableFuture<>();
        return deliverAfter(startFor(future), future, DeliveryPool.SIGNALS);
    }

    /** Submits a call whose result can be an auto-renewed lock, for a future that the application gets. */
    <F extends GrantFuture<T>> F submitGrant(F future) {
        return deliverAfter(startFor(future.whenDone()), future, DeliveryPool.RESULTS);
    }

    PendingHold submitUnclaimed() {
        CompletableFuture<@Nullable Void> completed = new CompletableFuture<>();
        Executor executor = DeliveryPool.RESULTS.forCaller(context.executor);
        start(() -> executor.execute(() -> completed.complete(null)));
        return new PendingHold(completed, () -> claim(true), this::cancel);
    }

    private CompletableFuture<@Nullable Void> startFor(CompletableFuture<?> future) {
        CompletableFuture<@Nullable Void> completed = new CompletableFuture<>();
        start(() -> completed.complete(null));
        future.whenComplete((result, error) -> cancel());
        return completed;
    }

    private <F extends CompletableFuture<T>> F deliverAfter(
            CompletableFuture<?> completed, F future, DeliveryPool pool) {
        Executor executor = pool.forCaller(context.executor);
        completed.thenRun(() -> executor.execute(() -> complete(future, executor)));
        return future;
    }

    /** Has no effect after the claim. */
    private void cancel() {
        boolean isWithdrawn = Native.call("cancel", id).flag();
        if (isWithdrawn) {
            // The reader receives no completion for it.
            PENDING.remove(tag);
        }
    }

    private void start(Runnable onCompletion) {
        tag = NEXT_TAG.incrementAndGet();
        PENDING.put(tag, onCompletion);
        try {
            READER.ensureRunning();
            id = Native.call("submit", tag, request).number();
        } catch (RuntimeException | Error error) {
            PENDING.remove(tag);
            throw error;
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
            } else if (handle.startsRenewed() && future instanceof GrantFuture<T> grant) {
                grant.offer(result, handle, executor);
            } else if (!future.complete(result)) {
                handle.abandon();
            }
        } catch (RuntimeException | Error error) {
            future.completeExceptionally(error);
        }
    }

    private T claim(boolean startsBlock) {
        try {
            T result = decoder.apply(Native.call("claim", id, startsBlock), context);
            if (startsBlock && unwrap(result) instanceof LockHandle handle && handle.startsRenewed()) {
                handle.pin();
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

    private static @Nullable Object unwrap(@Nullable Object result) {
        return result instanceof Optional<?> optional ? optional.orElse(null) : result;
    }

    private static boolean poll() {
        boolean waits = Poller.OPEN_CLIENTS.get() > 0 || hasPending();
        List<Long> tags = Native.call("completions", waits).list(Reply::number);
        for (Long tag : tags) {
            Runnable onCompletion = PENDING.remove(tag);
            if (onCompletion != null) {
                onCompletion.run();
            }
        }
        return !tags.isEmpty();
    }
}
