package io.github.ticketinglock;

import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;

/** Recognizes the results of a block whose work can run after the block has returned. */
final class DeferredResults {
    /** Public interfaces, by name because most of their libraries are optional. */
    private static final Set<String> TYPES = Set.of(
            "java.util.concurrent.Flow$Publisher",
            "java.util.stream.BaseStream",
            "kotlin.sequences.Sequence",
            "kotlinx.coroutines.Job",
            "kotlinx.coroutines.flow.Flow",
            "org.reactivestreams.Publisher");

    private static final ClassValue<Boolean> IS_DEFERRED = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return TYPES.contains(type.getName())
                    || type.getSuperclass() != null && get(type.getSuperclass())
                    || Arrays.stream(type.getInterfaces()).anyMatch(this::get);
        }
    };

    private DeferredResults() {}

    /** Other stages are not polled: {@code isDone} throws for a minimal stage, and receives a GrantFuture's lock. */
    static boolean mayBePending(@Nullable Object result) {
        if (result instanceof CompletionStage && result.getClass() != CompletableFuture.class) {
            return true;
        }
        return result instanceof Future<?> future
                ? !future.isDone()
                : result != null && IS_DEFERRED.get(result.getClass());
    }
}
