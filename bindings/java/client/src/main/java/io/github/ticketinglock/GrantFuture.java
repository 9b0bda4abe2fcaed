package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * The future of an acquire or a campaign. It completes with an auto-renewed lock only once code asks for the result: by
 * reading or polling it, or through a dependent stage that has not timed out or been cancelled. If no code does so
 * within the first lease, the lock is released, and the future fails with {@code INSUFFICIENT_LEASE}.
 *
 * <p>A lock stays renewed once it was read, and while a stage of this future waits, runs or has succeeded, even if a
 * later stage has timed out. So set a time limit on this future, and not on a chain of stages. If the stage fails or its
 * executor rejects it, and after {@code allOf}, {@code anyOf} or a stage of another future, the lease is left to expire
 * if the ticket is garbage-collected before its first use.
 *
 * <p>Call {@link LockHandle#enter} before the work, and close the ticket on every path. {@link TicketBroker#holdAsync}
 * does both.
 */
public class GrantFuture<T> extends CompletableFuture<T> {
    // `allOf` and `anyOf` call no method of a future, and leave no trace on a completed one. If the result were
    // published immediately, their stages could be running when the lock is released as unreceived. The result is
    // therefore withheld until there is a dependent, so a lock is released only if no code can have seen it.

    private static final long MAX_POLL_MILLIS = 16;

    /** The time after the first lease during which the result can still be read. */
    private static final Duration READ_TIME = Duration.ofSeconds(1);

    /** The stages that were attached while this future was incomplete. Each is one of its dependents. */
    private final Queue<CompletableFuture<?>> stages = new ConcurrentLinkedQueue<>();

    /** The number of threads in {@link #get} or {@link #join}. */
    private final AtomicInteger readers = new AtomicInteger();

    /** Completes once code has the ticket. Garbage collection must not end the lock from then on. */
    private final CompletableFuture<@Nullable Void> received = new CompletableFuture<>();

    /** Completes with this future, or earlier if its result is withheld. */
    private final CompletableFuture<@Nullable Void> decided = new CompletableFuture<>();

    /** The published result, or null after a failure. This is the only dependent that belongs to the SDK. */
    private final CompletableFuture<@Nullable T> outcome;

    /** The result that contains an auto-renewed lock. Any other lock expires without help. */
    private volatile @Nullable T offered;

    GrantFuture() {
        outcome = super.handle((result, error) -> result);
        stages.clear();
        outcome.thenRun(() -> {
            stages.clear();
            decided.complete(null);
        });
    }

    /**
     * Returns a future that completes normally once the result or the error is available, and does not ask for it. This
     * is for a scheduler that reads the result only when it resumes the waiting task, as the Kotlin SDK does.
     */
    public CompletableFuture<@Nullable Void> whenDone() {
        return decided.copy();
    }

    @Override
    public boolean isDone() {
        publish();
        return super.isDone();
    }

    @Override
    public State state() {
        publish();
        return super.state();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        startRead();
        try {
            return super.get();
        } finally {
            endRead();
        }
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        startRead();
        try {
            return super.get(timeout, unit);
        } finally {
            endRead();
        }
    }

    @Override
    public T join() {
        startRead();
        try {
            return super.join();
        } finally {
            endRead();
        }
    }

    @Override
    public T getNow(T valueIfAbsent) {
        return isDone() ? join() : valueIfAbsent;
    }

    @Override
    public T resultNow() {
        if (!isDone() || isCompletedExceptionally()) {
            throw new IllegalStateException("the future has no result");
        }
        return join();
    }

    @Override
    public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
        return onTimeout(whenDone(), timeout, unit, this::completeExceptionally);
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long timeout, TimeUnit unit) {
        return onTimeout(whenDone(), timeout, unit, error -> complete(value));
    }

    /** Every method that attaches a stage to this future calls this. */
    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        CompletableFuture<U> stage = new CompletableFuture<>();
        if (super.isDone()) {
            // The JDK completes such a stage without running its dependents.
            receive();
        } else {
            stages.add(stage);
            if (offered != null) {
                deliverTo(stage);
            }
        }
        return stage;
    }

    /** A stage of another future calls this before it depends on this one. */
    @Override
    public CompletableFuture<T> toCompletableFuture() {
        receive();
        return this;
    }

    /** Completes with a result that contains an auto-renewed lock, or releases the lock if no code asks for it. */
    void offer(T result, LockHandle handle, Executor executor) {
        String key = handle.grants().get(0).key();
        Duration limit = handle.remaining().plus(READ_TIME);
        handle.onFirstUse(() -> received.complete(null));
        received.thenRun(handle::pin);
        outcome.thenAccept(published -> {
            if (published != result) {
                handle.abandon();
            }
        });
        offered = result;
        List<CompletableFuture<?>> waiting =
                stages.stream().filter(stage -> !stage.isDone()).toList();
        if (!waiting.isEmpty()) {
            waiting.forEach(this::deliverTo);
        } else if (readers.get() > 0 || hasForeignDependent()) {
            publish();
        } else {
            withhold(key, limit, executor);
        }
    }

    private void withhold(String key, Duration limit, Executor executor) {
        String message = "lock \"" + key + "\": released because no code received it within its lease";
        try {
            Consumer<Throwable> fail =
                    timeout -> completeExceptionally(new TicketException(Kind.INSUFFICIENT_LEASE, message, key));
            onTimeout(outcome.copy(), limit.toNanos(), TimeUnit.NANOSECONDS, fail);
            poll(1, executor);
        } catch (OutOfMemoryError noTimerThread) {
            // Without the JDK's timer, a later `allOf` would never complete.
            publish();
        }
        decided.complete(null);
    }

    private void poll(long delayMillis, Executor executor) {
        delayedExecutor(delayMillis, TimeUnit.MILLISECONDS, Runnable::run).execute(() -> {
            if (hasForeignDependent()) {
                executor.execute(this::publish);
            } else if (!super.isDone()) {
                poll(Math.min(2 * delayMillis, MAX_POLL_MILLIS), executor);
            }
        });
    }

    /**
     * Detects {@code allOf}, {@code anyOf} and the stages of other futures. The count is too low after the JDK has
     * unlinked a stage whose other input won. This future then fails, so no stage runs without the lock.
     */
    private boolean hasForeignDependent() {
        return getNumberOfDependents() > 1 + stages.size();
    }

    private void startRead() {
        readers.incrementAndGet();
        receive();
    }

    /** A read that timed out or was interrupted has not received the ticket. */
    private void endRead() {
        readers.decrementAndGet();
        if (super.isDone()) {
            receive();
        }
    }

    /** Runs the dependent stages if there is a withheld result. */
    private void publish() {
        T result = offered;
        if (result != null && !super.isDone()) {
            super.complete(result);
        }
    }

    /**
     * A stage that is rejected, or times out in its executor's queue, never gets the ticket. Only its success therefore
     * counts as a receipt. Until then, the JDK keeps this future reachable.
     */
    private void deliverTo(CompletableFuture<?> stage) {
        stage.thenRun(this::receive);
        publish();
    }

    private void receive() {
        if (offered != null) {
            received.complete(null);
            publish();
        }
    }

    /**
     * Runs the action unless {@code end} or this future completes in time. The inherited timeouts cancel their timer in
     * a dependent stage, which would ask for the result.
     */
    private CompletableFuture<T> onTimeout(
            CompletableFuture<?> end, long timeout, TimeUnit unit, Consumer<Throwable> action) {
        end.orTimeout(timeout, unit).exceptionally(error -> {
            if (!super.isDone()) {
                action.accept(error);
            }
            return null;
        });
        return this;
    }
}
