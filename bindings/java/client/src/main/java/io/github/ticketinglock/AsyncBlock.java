package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.DeferredResults;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import org.jspecify.annotations.Nullable;

/** A block that holds its locks until the stage that it returns has completed. */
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
        result.whenComplete((value, error) -> acquire.cancel(false));
        acquire.thenAccept(this::start).exceptionally(error -> {
            finish(null, error);
            return null;
        });
        return result;
    }

    private void start(H locks) {
        try {
            locks.enter();
        } catch (TicketException error) {
            locks.abandon();
            throw error;
        }
        // After `enter`, which can wait for the renewal of a late grant.
        if (result.isDone()) {
            locks.abandon();
            onEnd.run();
            return;
        }
        LockHandle.Scope scope = locks.scope();
        if (locks.isHold()) {
            locks.pin();
        }
        result.whenComplete((value, error) -> locks.requestStop());
        CompletionStage<T> stage;
        try {
            stage = requireNonNull(work.start(locks), "the block returned null instead of a stage");
        } catch (Throwable error) {
            stage = CompletableFuture.failedFuture(error);
        }
        stage.whenComplete((value, error) -> end(locks, scope, value, error));
    }

    private void end(H locks, LockHandle.Scope scope, @Nullable T value, @Nullable Throwable error) {
        Object content = locks.isHold() ? DeferredResults.unwrap(value) : null;
        if (DeferredResults.mayBePending(content)) {
            finish(null, DeferredResults.reject(locks, content));
            return;
        }
        if (error != null) {
            locks.requestStop();
        }
        scope.closeAsync().whenComplete((released, failure) -> {
            // The exit of a hold fails only after a loss.
            boolean isOutcome = locks.isHold() && error == null && !result.isDone();
            if (failure != null && !isOutcome) {
                LockHandle.logFailedRelease(failure);
            }
            finish(value, isOutcome ? failure : error);
        });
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
