package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The future of an acquire or a campaign. Auto-renewal does not outlast the first lease unless code receives the lock:
 * by reading the result, through a dependent stage that has not timed out or been cancelled, or by using the ticket.
 * Otherwise the lock is released, and the result becomes an {@code INSUFFICIENT_LEASE} error. An asynchronous
 * stage receives the lock only when its executor starts it. The results of {@code copy} and {@code exceptionally}
 * follow the same rules.
 *
 * <p>{@code allOf} and {@code anyOf} also keep the lock, as does a stage that waits for its other input. If a later
 * stage of a chain has timed out, or the chain started from another future, the lease is left to expire once the
 * unused ticket is garbage-collected. Poll with {@link #isDone}: {@code state()} does not receive the lock, and reports
 * {@code RUNNING} until the future is used in another way or fails.
 *
 * <p>These rules infer the caller's intent, and exist for compatibility. Prefer {@link TicketBroker#holdAsync}, which
 * does not need them. Otherwise call {@link LockHandle#enter} before the work, and close the ticket on every path.
 */
public class GrantFuture<T> extends CompatAsyncStages<T> {
    /** Null unless the lock is auto-renewed. Any other lock expires without help. */
    volatile @Nullable CompatReceipt<T> receipt;

    /** Whether this is a copy from {@link #source}, which the application never gets. */
    boolean isPrivate;

    GrantFuture() {}

    /**
     * Returns a future that completes normally after this one, and does not count as receiving the lock. This is for
     * a scheduler that reads the result only when it resumes the waiting task, as the Kotlin SDK does.
     */
    public CompletableFuture<@Nullable Void> whenDone() {
        CompatReceipt<T> tracked = receipt;
        return tracked == null ? handle((result, error) -> null) : tracked.decided.copy();
    }

    @Override
    public boolean isDone() {
        CompatReceipt<T> tracked = receipt;
        if (tracked != null && tracked.isWithheld()) {
            tracked.receive(false);
            publish();
        }
        return super.isDone();
    }

    @Override
    public boolean complete(T value) {
        return declineGrant() && super.complete(value);
    }

    @Override
    public boolean completeExceptionally(Throwable error) {
        requireNonNull(error, "error");
        return declineGrant() && super.completeExceptionally(error);
    }

    @Override
    public boolean cancel(boolean mayInterruptIfRunning) {
        return declineGrant() && super.cancel(mayInterruptIfRunning);
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        publish();
        super.get();
        receive();
        return super.get();
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        publish();
        super.get(timeout, unit);
        return get();
    }

    @Override
    public T join() {
        publish();
        super.join();
        receive();
        return super.join();
    }

    @Override
    public T getNow(T valueIfAbsent) {
        return isDone() ? join() : valueIfAbsent;
    }

    /** Overrides the method of Java 19 and later. */
    public T resultNow() {
        if (!isDone() || isCompletedExceptionally()) {
            throw new IllegalStateException("the future has no result");
        }
        return join();
    }

    @Override
    public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
        return onTimeout(timeout, unit, this::completeExceptionally);
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long timeout, TimeUnit unit) {
        return onTimeout(timeout, unit, error -> complete(value));
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        CompatReceipt<T> tracked = receipt;
        if (tracked == null) {
            return new CompletableFuture<>();
        }
        CompletableFuture<U> stage = tracked.newStage();
        if (tracked.timeout.isReceived.isDone()) {
            publish();
        }
        return stage;
    }

    /** A stage of another future calls this before it depends on this one. */
    @Override
    public CompletableFuture<T> toCompletableFuture() {
        CompatReceipt<T> tracked = receipt;
        if (tracked != null) {
            tracked.addUnknownStage();
            publish();
        }
        return this;
    }

    @Override
    public CompletionStage<T> minimalCompletionStage() {
        toCompletableFuture();
        return super.minimalCompletionStage();
    }

    @Override
    <U> CompletableFuture<U> attachAsync(Executor executor, Function<Executor, CompletableFuture<U>> attach) {
        CompatReceipt<T> tracked = receipt;
        // The JDK replaces a common pool that has a single thread, but cannot see it through a wrapper.
        Executor target = executor == ForkJoinPool.commonPool() ? defaultExecutor() : requireNonNull(executor);
        return tracked == null ? attach.apply(target) : tracked.attachAsync(target, attach);
    }

    @Override
    CompletableFuture<T> attachRelay(Supplier<CompletableFuture<T>> attach) {
        CompatReceipt<T> tracked = receipt;
        return tracked == null || isCompletedExceptionally()
                ? attach.get()
                : tracked.attachRelay(new GrantFuture<>(), attach);
    }

    /**
     * A private copy lets an executor start a stage while this future withholds its result. Also, the JDK unlinks a
     * stage if its other input wins, which would offset the count of unknown dependents.
     */
    @Override
    CompatAsyncStages<T> source() {
        CompatReceipt<T> tracked = receipt;
        if (tracked == null || isPrivate || super.isDone()) {
            return this;
        }
        GrantFuture<T> relay = new GrantFuture<>();
        relay.isPrivate = true;
        // Unlike `copy`, this does not wrap the error in a CompletionException.
        BiConsumer<T, @Nullable Throwable> passError = (result, error) -> {
            if (error != null) {
                relay.completeExceptionally(error);
            }
        };
        return tracked.attachRelay(relay, () -> whenComplete(passError));
    }

    /** Must be called before the future is shared. */
    void trackReceipt() {
        if (CompatReceipt.SUPPORTS_JDK) {
            receipt = new CompatReceipt<>(this, new CompatReceiptTimeout(), new CompletableFuture<>());
        }
    }

    /** Unlike {@link #isDone}, this is false for a withheld result. */
    boolean isPublished() {
        return super.isDone();
    }

    /** Returns false if the grant came first. */
    private boolean declineGrant() {
        CompatReceipt<T> tracked = receipt;
        return tracked == null || tracked.grant.cancel(false);
    }

    /** Passes a withheld result to the superclass. This runs dependent stages, so the caller must hold no monitor. */
    void publish() {
        CompatReceipt<T> tracked = receipt;
        if (tracked != null && tracked.isWithheld()) {
            super.complete(tracked.grant.join());
        }
    }

    /** The inherited timeouts cancel their timer in a dependent stage, which would count as receiving the lock. */
    private CompletableFuture<T> onTimeout(long timeout, TimeUnit unit, Consumer<Throwable> action) {
        whenDone().orTimeout(timeout, unit).exceptionally(error -> {
            action.accept(error);
            return null;
        });
        return this;
    }

    private void receive() {
        CompatReceipt<T> tracked = receipt;
        if (tracked != null) {
            tracked.receive(true);
        }
    }
}
