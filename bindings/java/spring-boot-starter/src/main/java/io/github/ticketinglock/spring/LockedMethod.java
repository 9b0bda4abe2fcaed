package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.beans.factory.config.EmbeddedValueResolver;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** The validated attributes of a {@link Locked} method. */
final class LockedMethod {
    static final Logger LOGGER = System.getLogger(Locked.class.getName());

    /** As for {@code hold}. It outlasts the lease of a holder that renews once more and then crashes. */
    private static final Duration DEFAULT_WAIT = Duration.ofSeconds(60);

    /** By name, because Spring Retry is optional. */
    private static final List<String> RETRY_ANNOTATIONS = List.of(
            "org.springframework.resilience.annotation.Retryable", "org.springframework.retry.annotation.Retryable");

    private final Set<String> warnings = ConcurrentHashMap.newKeySet();
    private final Method method;
    private final KeyTemplate template;
    private final AcquireOptions options;
    private final @Nullable Duration maxWait;
    private final Duration hold;
    private final boolean isScheduled;
    private final boolean isTransactional;

    /** Whether the minimum hold of one call skips the next call. */
    private final boolean skipsRepeats;

    LockedMethod(Method method, ConfigurableBeanFactory beans) {
        TicketingProperties properties = beans.getBean(TicketingProperties.class);
        UnaryOperator<String> resolver = beans.getBean(Environment.class)::resolveRequiredPlaceholders;
        Locked locked = requireNonNull(AnnotatedElementUtils.findMergedAnnotation(method, Locked.class));
        Set<Scheduled> schedules = AnnotatedElementUtils.findMergedRepeatableAnnotations(method, Scheduled.class);
        boolean skips = locked.skipIfHeld() || !schedules.isEmpty();
        checkSignature(method, skips);
        Assert.isTrue(!skips || locked.maxWait().isEmpty(), "skipIfHeld and @Scheduled never wait: remove maxWait");

        Duration wait = duration("maxWait", resolver.apply(locked.maxWait()), DEFAULT_WAIT);
        hold = duration("holdAtLeast", resolver.apply(locked.holdAtLeast()), Duration.ZERO);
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
            Assert.isTrue(!hold.isZero(), "each instance could run every firing: set holdAtLeast to half the interval");
            Assert.isTrue(
                    locked.limit() == 1 && !locked.shared(),
                    "a firing needs an exclusive lock: remove limit and shared");
            // An attempt that a failover delays must not outlast the hold of the instance that ran this firing.
            options = options.withDeadline(hold.dividedBy(2));
        }
        this.method = method;
        this.options = options;
        template = new KeyTemplate(resolver.apply(locked.value()), method);
        maxWait = skips ? null : wait;
        isScheduled = !schedules.isEmpty();
        skipsRepeats = skips && !hold.isZero() && !locked.shared();
        isTransactional = LockedCall.HAS_TRANSACTIONS && TransactionalUnlock.isTransactional(method);
    }

    /**
     * Retry advice runs outside the lock. A second attempt would meet the minimum hold of the first, and its skip would
     * look like a success.
     */
    void checkRetry(Class<?> beanType) {
        Assert.isTrue(
                !skipsRepeats || RETRY_ANNOTATIONS.stream().noneMatch(name -> isRetried(name, beanType)),
                "holdAtLeast would skip the attempts of @Retryable, and hide the failure: move the retry into a bean"
                        + " that the locked method calls");
    }

    String key(@Nullable Object[] arguments) {
        return TicketBroker.keyFor(template.evaluate(arguments));
    }

    AcquireOptions options() {
        return options;
    }

    /** Returns null if contention skips the call. */
    @Nullable
    Duration maxWait() {
        return maxWait;
    }

    boolean queues() {
        return maxWait != null && !maxWait.isZero();
    }

    Duration hold() {
        return hold;
    }

    boolean isScheduled() {
        return isScheduled;
    }

    boolean isTransactional() {
        return isTransactional;
    }

    /** Returns whether the result is the future of an {@code @Async} method. */
    boolean isAwaited() {
        return Future.class.isAssignableFrom(method.getReturnType());
    }

    /** Returns the result of a skipped call. */
    @Nullable
    Object skip(String reason) {
        LOGGER.log(Level.DEBUG, () -> "call skipped: " + reason);
        return method.getReturnType() == Optional.class ? Optional.empty() : null;
    }

    void warnOnce(String message) {
        if (warnings.add(message)) {
            LOGGER.log(Level.WARNING, "@Locked: " + message + " method=" + ClassUtils.getQualifiedMethodName(method));
        }
    }

    private boolean isRetried(String annotation, Class<?> beanType) {
        return Stream.of(method, beanType)
                .map(element -> MergedAnnotations.from(element, SearchStrategy.TYPE_HIERARCHY)
                        .get(annotation))
                .filter(MergedAnnotation::isPresent)
                .findFirst()
                // A stateful retry, such as @CircuitBreaker, rethrows each failure instead of repeating the call.
                .filter(retry -> !retry.getValue("stateful", Boolean.class).orElse(false))
                .isPresent();
    }

    private static void checkSignature(Method method, boolean skips) {
        Assert.isTrue(
                (method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) == 0,
                "Spring cannot intercept a private, static or final method: remove that modifier");
        Class<?> type = method.getReturnType();
        boolean isAsync = AnnotatedElementUtils.hasAnnotation(method, Async.class)
                || AnnotatedElementUtils.hasAnnotation(method.getDeclaringClass(), Async.class);
        Assert.isTrue(!KotlinDetector.isSuspendingFunction(method), LazyResults.RETURNS_EARLY);
        ResolvableType result = ResolvableType.forMethodReturnType(method);
        LazyResults.check(
                isAsync && Future.class.isAssignableFrom(type)
                        ? result.as(Future.class).getGeneric()
                        : result);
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
