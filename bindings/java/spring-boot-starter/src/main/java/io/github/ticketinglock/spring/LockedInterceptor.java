package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.TicketBroker;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.function.SingletonSupplier;

/** Turns each call of a {@link Locked} method into a {@link LockedCall}. */
final class LockedInterceptor implements MethodInterceptor {
    private final ConnectionWaiters waiters = new ConnectionWaiters();
    private final Supplier<LockedMethods> methods;
    private final Supplier<LateFirings> firings;
    private final Supplier<TicketBroker> broker;

    /** An advisor is created before ordinary beans, so it looks them up on first use. */
    LockedInterceptor(BeanFactory beans) {
        methods = SingletonSupplier.of(() -> beans.getBean(LockedMethods.class));
        firings = SingletonSupplier.of(() -> beans.getBean(LateFirings.class));
        broker = SingletonSupplier.of(() -> beans.getBean(TicketBroker.class));
    }

    @Override
    public @Nullable Object invoke(MethodInvocation call) throws Throwable {
        Class<?> type = AopUtils.getTargetClass(requireNonNull(call.getThis()));
        Method method = AopUtils.getMostSpecificMethod(call.getMethod(), Proxy.isProxyClass(type) ? null : type);
        LockedMethod locked = methods.get()
                .get(AnnotatedElementUtils.hasAnnotation(method, Locked.class) ? method : call.getMethod(), type);
        String key = locked.key(call.getArguments());
        LockedCall lockedCall = new LockedCall(locked, broker.get(), key, waiters);
        return locked.isScheduled() ? firings.get().run(locked, key, lockedCall, call) : lockedCall.run(call);
    }
}
