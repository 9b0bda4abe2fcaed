package io.github.ticketinglock.spring;

import io.github.ticketinglock.internal.DeferredResults;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.http.HttpEntity;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** Recognizes results whose work runs after the method has returned, and therefore after the release. */
final class LazyResults {
    static final String RETURNS_EARLY =
            "the method returns before its work ends: use TicketBroker.holdAsync, or hold in Kotlin";

    private static final boolean HAS_WEB =
            ClassUtils.isPresent("org.springframework.http.HttpEntity", Locked.class.getClassLoader());

    private static final String PUBLISHER = "org.reactivestreams.Publisher";

    /** The further types that Spring MVC runs asynchronously. */
    private static final ClassValue<Boolean> IS_ADAPTED = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return !DeferredResults.isDeferredType(type)
                    && (isAsynchronous(type) || Callable.class.isAssignableFrom(type));
        }
    };

    private LazyResults() {}

    /** Rejects a return type, also inside an {@code Optional} or a {@code ResponseEntity}. */
    static void check(ResolvableType result) {
        Class<?> type = result.toClass();
        Assert.isTrue(!isAsynchronous(type), RETURNS_EARLY);
        // An application's own Callable can be a task that the method only claims, so it just causes a warning. So does
        // a Publisher that Spring does not adapt, which can be a feed that the method only registers.
        Assert.isTrue(
                type != Callable.class && (!DeferredResults.isDeferredType(type) || isPublisher(type)),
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
        Object value = DeferredResults.unwrap(result);
        return DeferredResults.mayBePending(value) || value != null && IS_ADAPTED.get(value.getClass());
    }

    private static boolean isPublisher(Class<?> type) {
        ClassLoader loader = type.getClassLoader();
        return ClassUtils.isPresent(PUBLISHER, loader)
                && ClassUtils.resolveClassName(PUBLISHER, loader).isAssignableFrom(type);
    }

    private static boolean isAsynchronous(Class<?> type) {
        return Future.class.isAssignableFrom(type)
                || CompletionStage.class.isAssignableFrom(type)
                || Flow.Publisher.class.isAssignableFrom(type)
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
    }
}
