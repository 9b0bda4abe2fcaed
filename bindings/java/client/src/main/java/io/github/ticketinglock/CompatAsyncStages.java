package io.github.ticketinglock;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.NullUnmarked;

/**
 * Intercepts the stages that get the result on an executor, or only pass it on. The JDK has no such hook. Frozen; see
 * {@link CompatReceipt}.
 */
@NullUnmarked
abstract class CompatAsyncStages<T> extends CompletableFuture<T> {
    /** Calls {@code attach} with the executor or a wrapper of it, and returns the new stage. */
    abstract <U> CompletableFuture<U> attachAsync(Executor executor, Function<Executor, CompletableFuture<U>> attach);

    /** Calls {@code attach}, whose stage passes the result on without giving it to any code. */
    abstract CompletableFuture<T> attachRelay(Supplier<CompletableFuture<T>> attach);

    /** Returns this future or a copy, for a stage that is asynchronous or depends on either of two inputs. */
    abstract CompatAsyncStages<T> source();

    private <U> CompletableFuture<U> async(
            Executor executor,
            Function<Executor, CompletableFuture<U>> attachHere,
            Function<CompatAsyncStages<T>, CompletableFuture<U>> attachToCopy) {
        CompatAsyncStages<T> source = source();
        return source == this ? attachAsync(executor, attachHere) : attachToCopy.apply(source);
    }

    @Override
    public CompletableFuture<T> copy() {
        return attachRelay(super::copy);
    }

    @Override
    public CompletableFuture<T> exceptionally(Function<Throwable, ? extends T> fn) {
        return attachRelay(() -> super.exceptionally(fn));
    }

    @Override
    public CompletableFuture<T> exceptionallyAsync(Function<Throwable, ? extends T> fn) {
        return attachRelay(() -> super.exceptionallyAsync(fn));
    }

    @Override
    public CompletableFuture<T> exceptionallyAsync(Function<Throwable, ? extends T> fn, Executor executor) {
        return attachRelay(() -> super.exceptionallyAsync(fn, executor));
    }

    @Override
    public CompletableFuture<T> exceptionallyCompose(Function<Throwable, ? extends CompletionStage<T>> fn) {
        return attachRelay(() -> super.exceptionallyCompose(fn));
    }

    @Override
    public CompletableFuture<T> exceptionallyComposeAsync(Function<Throwable, ? extends CompletionStage<T>> fn) {
        return attachRelay(() -> super.exceptionallyComposeAsync(fn));
    }

    @Override
    public CompletableFuture<T> exceptionallyComposeAsync(
            Function<Throwable, ? extends CompletionStage<T>> fn, Executor executor) {
        return attachRelay(() -> super.exceptionallyComposeAsync(fn, executor));
    }

    @Override
    public <U> CompletableFuture<U> thenApplyAsync(Function<? super T, ? extends U> fn) {
        return thenApplyAsync(fn, defaultExecutor());
    }

    @Override
    public <U> CompletableFuture<U> thenApplyAsync(Function<? super T, ? extends U> fn, Executor executor) {
        return async(executor, it -> super.thenApplyAsync(fn, it), it -> it.thenApplyAsync(fn, executor));
    }

    @Override
    public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> fn) {
        return thenAcceptAsync(fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> fn, Executor executor) {
        return async(executor, it -> super.thenAcceptAsync(fn, it), it -> it.thenAcceptAsync(fn, executor));
    }

    @Override
    public CompletableFuture<Void> thenRunAsync(Runnable fn) {
        return thenRunAsync(fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<Void> thenRunAsync(Runnable fn, Executor executor) {
        return async(executor, it -> super.thenRunAsync(fn, it), it -> it.thenRunAsync(fn, executor));
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(Function<? super T, ? extends CompletionStage<U>> fn) {
        return thenComposeAsync(fn, defaultExecutor());
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(
            Function<? super T, ? extends CompletionStage<U>> fn, Executor executor) {
        return async(executor, it -> super.thenComposeAsync(fn, it), it -> it.thenComposeAsync(fn, executor));
    }

    @Override
    public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> fn) {
        return whenCompleteAsync(fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> fn, Executor executor) {
        return async(executor, it -> super.whenCompleteAsync(fn, it), it -> it.whenCompleteAsync(fn, executor));
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(BiFunction<? super T, Throwable, ? extends U> fn) {
        return handleAsync(fn, defaultExecutor());
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(BiFunction<? super T, Throwable, ? extends U> fn, Executor executor) {
        return async(executor, it -> super.handleAsync(fn, it), it -> it.handleAsync(fn, executor));
    }

    @Override
    public <U, V> CompletableFuture<V> thenCombineAsync(
            CompletionStage<? extends U> other, BiFunction<? super T, ? super U, ? extends V> fn) {
        return thenCombineAsync(other, fn, defaultExecutor());
    }

    @Override
    public <U, V> CompletableFuture<V> thenCombineAsync(
            CompletionStage<? extends U> other, BiFunction<? super T, ? super U, ? extends V> fn, Executor executor) {
        return async(
                executor, it -> super.thenCombineAsync(other, fn, it), it -> it.thenCombineAsync(other, fn, executor));
    }

    @Override
    public <U> CompletableFuture<Void> thenAcceptBothAsync(
            CompletionStage<? extends U> other, BiConsumer<? super T, ? super U> fn) {
        return thenAcceptBothAsync(other, fn, defaultExecutor());
    }

    @Override
    public <U> CompletableFuture<Void> thenAcceptBothAsync(
            CompletionStage<? extends U> other, BiConsumer<? super T, ? super U> fn, Executor executor) {
        return async(
                executor,
                it -> super.thenAcceptBothAsync(other, fn, it),
                it -> it.thenAcceptBothAsync(other, fn, executor));
    }

    @Override
    public CompletableFuture<Void> runAfterBothAsync(CompletionStage<?> other, Runnable fn) {
        return runAfterBothAsync(other, fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<Void> runAfterBothAsync(CompletionStage<?> other, Runnable fn, Executor executor) {
        return async(
                executor,
                it -> super.runAfterBothAsync(other, fn, it),
                it -> it.runAfterBothAsync(other, fn, executor));
    }

    @Override
    public <U> CompletableFuture<U> applyToEitherAsync(CompletionStage<? extends T> other, Function<? super T, U> fn) {
        return applyToEitherAsync(other, fn, defaultExecutor());
    }

    @Override
    public <U> CompletableFuture<U> applyToEitherAsync(
            CompletionStage<? extends T> other, Function<? super T, U> fn, Executor executor) {
        return async(
                executor,
                it -> super.applyToEitherAsync(other, fn, it),
                it -> it.applyToEitherAsync(other, fn, executor));
    }

    @Override
    public <U> CompletableFuture<U> applyToEither(CompletionStage<? extends T> other, Function<? super T, U> fn) {
        CompatAsyncStages<T> source = source();
        return source == this ? super.applyToEither(other, fn) : source.applyToEither(other, fn);
    }

    @Override
    public CompletableFuture<Void> acceptEitherAsync(CompletionStage<? extends T> other, Consumer<? super T> fn) {
        return acceptEitherAsync(other, fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<Void> acceptEitherAsync(
            CompletionStage<? extends T> other, Consumer<? super T> fn, Executor executor) {
        return async(
                executor,
                it -> super.acceptEitherAsync(other, fn, it),
                it -> it.acceptEitherAsync(other, fn, executor));
    }

    @Override
    public CompletableFuture<Void> acceptEither(CompletionStage<? extends T> other, Consumer<? super T> fn) {
        CompatAsyncStages<T> source = source();
        return source == this ? super.acceptEither(other, fn) : source.acceptEither(other, fn);
    }

    @Override
    public CompletableFuture<Void> runAfterEitherAsync(CompletionStage<?> other, Runnable fn) {
        return runAfterEitherAsync(other, fn, defaultExecutor());
    }

    @Override
    public CompletableFuture<Void> runAfterEitherAsync(CompletionStage<?> other, Runnable fn, Executor executor) {
        return async(
                executor,
                it -> super.runAfterEitherAsync(other, fn, it),
                it -> it.runAfterEitherAsync(other, fn, executor));
    }

    @Override
    public CompletableFuture<Void> runAfterEither(CompletionStage<?> other, Runnable fn) {
        CompatAsyncStages<T> source = source();
        return source == this ? super.runAfterEither(other, fn) : source.runAfterEither(other, fn);
    }
}
