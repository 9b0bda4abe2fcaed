package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.DeferredResults;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import org.jspecify.annotations.Nullable;

/** A hold that lasts until the stage that its block returns has completed. */
final class AsyncBlock<H extends LockHandle, T extends @Nullable Object> {
    private final CompletableFuture<T> result = new CompletableFuture<>();
    private final Work<H, T> work;
    private final Runnable onEnd;

    interface Work<H, T extends @Nullable Object> {
        CompletionStage<T> start(H locks) throws Exception;
    }

    /** {@code onEnd} runs when no lock is held or awaited any more, which can be after a cancellation of the result. */
    AsyncBlock(Work<H, T> work, Runnable onEnd) {
        this.work = work;
        this.onEnd = onEnd;
    }

    CompletableFuture<T> runAfter(CompletableFuture<H> acquire) {
        // Each dependent stage wraps an exception unless it is a CompletionException, and those stack traces cost more
        // than the cancellation itself.
        result.handle(
                (value, error) -> acquire.isDone() || acquire.completeExceptionally(new CompletionException(error)));
        acquire.thenAccept(this::start).exceptionally(error -> {
            finish(null, error);
            return null;
        });
        return result;
    }

    private void start(H locks) {
        if (result.isDone()) {
            locks.abandon();
            onEnd.run();
            return;
        }
        locks.scope();
        result.whenComplete((value, error) -> locks.requestStop());
        CompletionStage<T> stage;
        try {
            stage = requireNonNull(work.start(locks), "the block returned null instead of a stage");
        } catch (Throwable error) {
            stage = CompletableFuture.failedFuture(error);
        }
        stage.whenComplete((value, error) -> end(locks, value, error));
    }

    private void end(H locks, @Nullable T value, @Nullable Throwable error) {
        Object content = DeferredResults.unwrap(value);
        if (DeferredResults.mayBePending(content)) {
            finish(null, DeferredResults.reject(locks, content));
            return;
        }
        locks.exitAsync(error != null).whenComplete((released, loss) -> finish(value, error == null ? loss : error));
    }

    private void finish(@Nullable T value, @Nullable Throwable error) {
        onEnd.run();
        if (error == null) {
            result.complete(value);
        } else {
            result.completeExceptionally(error);
        }
    }
}
