package io.github.ticketinglock.spring;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.http.HttpEntity;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** Recognizes results whose work runs after the method has returned, and therefore after the release. */
final class LazyResults {
    static final String RETURNS_EARLY =
            "the method returns before its work ends: use Locks.withLockAsync, or withLock in Kotlin";

    /** Results that do their work when the caller or Spring MVC consumes them. Some libraries can be absent. */
    private static final Set<String> LAZY_TYPES = Set.of(
            "java.util.stream.BaseStream",
            "kotlin.sequences.Sequence",
            "kotlinx.coroutines.Job",
            "kotlinx.coroutines.channels.ReceiveChannel",
            "kotlinx.coroutines.flow.Flow",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
            "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    private static final boolean HAS_WEB =
            ClassUtils.isPresent("org.springframework.http.HttpEntity", Locked.class.getClassLoader());

    private static final ClassValue<Boolean> IS_DEFERRED = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return isAsynchronous(type) || isLazyType(type) || Callable.class.isAssignableFrom(type);
        }
    };

    private LazyResults() {}

    /** Rejects a return type, also inside an {@code Optional} or a {@code ResponseEntity}. */
    static void check(ResolvableType result) {
        Class<?> type = result.toClass();
        Assert.isTrue(!isAsynchronous(type), RETURNS_EARLY);
        // An application's own Callable can be a task that the method only claims, so it just causes a warning.
        Assert.isTrue(
                !isLazyType(type) && type != Callable.class,
                () -> "a " + type.getSimpleName()
                        + " is evaluated after the release: compute the result in the method");
        if (type == Optional.class) {
            check(result.getGeneric());
        } else if (HAS_WEB && HttpEntity.class.isAssignableFrom(type)) {
            check(result.as(HttpEntity.class).getGeneric());
        }
    }

    /** Checks a value whose declared type does not show this. The first element represents a container. */
    static boolean isLazy(@Nullable Object result) {
        if (result instanceof Optional<?> optional) {
            return isLazy(optional.orElse(null));
        } else if (HAS_WEB && result instanceof HttpEntity<?> response) {
            return isLazy(response.getBody());
        }
        Object value = firstElementOrSelf(result);
        // A subclass is not polled, because `isDone` receives the lock of a GrantFuture.
        boolean isDone =
                value instanceof Future<?> future && value.getClass() == CompletableFuture.class && future.isDone();
        return value != null && !isDone && IS_DEFERRED.get(value.getClass());
    }

    private static @Nullable Object firstElementOrSelf(@Nullable Object result) {
        if (result instanceof Object[] array) {
            return array.length == 0 ? null : array[0];
        }
        // Reading a collection from outside the JDK, such as that of an entity, could load it.
        if (result == null || result.getClass().getModule() != Collection.class.getModule()) {
            return result;
        }
        try {
            Object elements = result instanceof Map<?, ?> map ? map.values() : result;
            return elements instanceof Collection<?> all && !all.isEmpty()
                    ? all.iterator().next()
                    : result;
        } catch (RuntimeException unreadable) {
            // Another thread changed it, or it is a view of a detached entity's collection. The call has succeeded.
            return null;
        }
    }

    private static boolean isAsynchronous(Class<?> type) {
        return Future.class.isAssignableFrom(type)
                || CompletionStage.class.isAssignableFrom(type)
                || Flow.Publisher.class.isAssignableFrom(type)
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
    }

    private static boolean isLazyType(@Nullable Class<?> type) {
        return type != null
                && (LAZY_TYPES.contains(type.getName())
                        || isLazyType(type.getSuperclass())
                        || Stream.of(type.getInterfaces()).anyMatch(LazyResults::isLazyType));
    }
}
