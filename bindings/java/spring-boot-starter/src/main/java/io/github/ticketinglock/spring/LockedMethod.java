package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.stream.BaseStream;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.beans.factory.config.EmbeddedValueResolver;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.util.Assert;

/** The validated attributes of a {@link Locked} method. {@code maxWait} is null if contention skips the call. */
record LockedMethod(
        KeyTemplate key, AcquireOptions options, @Nullable Duration maxWait) {
    private static final Duration DEFAULT_WAIT = Duration.ofSeconds(30);

    /** Results that do their work when the caller or Spring MVC consumes them. Some libraries can be absent. */
    private static final Set<String> LAZY_TYPES = Set.of(
            "java.util.concurrent.Callable",
            "kotlin.sequences.Sequence",
            "kotlinx.coroutines.Deferred",
            "kotlinx.coroutines.flow.Flow",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    static LockedMethod of(Method method, ConfigurableBeanFactory beans) {
        TicketingProperties properties = beans.getBean(TicketingProperties.class);
        UnaryOperator<String> resolver = beans.getBean(Environment.class)::resolveRequiredPlaceholders;
        Locked locked = requireNonNull(AnnotatedElementUtils.findMergedAnnotation(method, Locked.class));
        Set<Scheduled> schedules = AnnotatedElementUtils.findMergedRepeatableAnnotations(method, Scheduled.class);
        boolean skips = locked.skipIfHeld() || !schedules.isEmpty();
        checkSignature(method, skips);
        Assert.isTrue(!skips || locked.maxWait().isEmpty(), "skipIfHeld and @Scheduled never wait: remove maxWait");

        Duration wait = duration("maxWait", resolver.apply(locked.maxWait()), DEFAULT_WAIT);
        Duration hold = duration("holdAtLeast", resolver.apply(locked.holdAtLeast()), Duration.ZERO);
        Duration lease = duration("lease", resolver.apply(locked.lease()), properties.lease());
        AcquireOptions options = AcquireOptions.defaults()
                .withLease(lease)
                .withKeep(properties.keep())
                .withHoldAtLeast(hold)
                .withShared(locked.shared());
        options = locked.limit() == 1 ? options : options.withLimit(locked.limit());
        options.checkSchedule(
                ScheduleInterval.shortest(schedules, new EmbeddedValueResolver(beans)::resolveStringValue));
        if (!schedules.isEmpty()) {
            Assert.isTrue(
                    !hold.isZero(),
                    "each instance could run every firing: set holdAtLeast to half the interval, at most 250s");
            Assert.isTrue(
                    locked.limit() == 1 && !locked.shared(),
                    "a firing needs an exclusive lock: remove limit and shared");
            // An attempt that a failover delays must not outlast the hold of the instance that ran this firing.
            options = options.withDeadline(hold.dividedBy(2));
        }
        return new LockedMethod(new KeyTemplate(resolver.apply(locked.value()), method), options, skips ? null : wait);
    }

    private static void checkSignature(Method method, boolean skips) {
        Assert.isTrue(
                (method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) == 0,
                "Spring cannot intercept a private, static or final method: remove that modifier");
        Class<?> type = method.getReturnType();
        boolean isAsync = AnnotatedElementUtils.hasAnnotation(method, Async.class)
                || AnnotatedElementUtils.hasAnnotation(method.getDeclaringClass(), Async.class);
        boolean returnsEarly = Future.class.isAssignableFrom(type)
                ? !isAsync
                : CompletionStage.class.isAssignableFrom(type)
                        || Flow.Publisher.class.isAssignableFrom(type)
                        || KotlinDetector.isSuspendingFunction(method)
                        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
        Assert.isTrue(
                !returnsEarly,
                "the method returns before its work ends: use Locks.withLockAsync, or withLock in Kotlin");
        Assert.isTrue(
                !BaseStream.class.isAssignableFrom(type) && !LAZY_TYPES.contains(type.getName()),
                () -> "a " + type.getSimpleName()
                        + " is evaluated after the release: compute the result in the method");
        Assert.isTrue(
                !skips || type == void.class || type == Optional.class,
                "a skipped call has no result: return void or Optional");
    }

    private static Duration duration(String name, String text, Duration fallback) {
        try {
            Duration time = text.isEmpty() ? fallback : DurationStyle.detectAndParse(text, ChronoUnit.SECONDS);
            Assert.isTrue(!time.isNegative(), "must not be negative");
            return time;
        } catch (IllegalArgumentException error) {
            throw new IllegalArgumentException(
                    "invalid " + name + " \"" + text + "\": expected a time such as 30s", error);
        }
    }
}
