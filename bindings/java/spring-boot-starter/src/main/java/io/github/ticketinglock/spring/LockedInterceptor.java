package io.github.ticketinglock.spring;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.TicketException.Kind;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/** Holds the lock of a {@link Locked} method during a call. */
final class LockedInterceptor implements MethodInterceptor {
    private static final Logger LOGGER = System.getLogger(Locked.class.getName());
    private static final boolean HAS_TRANSACTIONS = ClassUtils.isPresent(
            "org.springframework.transaction.support.TransactionSynchronization", Locked.class.getClassLoader());

    private final Supplier<LockedMethods> methods;
    private final Supplier<TicketBroker> broker;
    private final Supplier<TicketingProperties> properties;

    /** An advisor is created before ordinary beans, so it looks them up on first use. */
    LockedInterceptor(BeanFactory beans) {
        methods = SingletonSupplier.of(() -> beans.getBean(LockedMethods.class));
        broker = SingletonSupplier.of(() -> beans.getBean(TicketBroker.class));
        properties = SingletonSupplier.of(() -> beans.getBean(TicketingProperties.class));
    }

    @Override
    public @Nullable Object invoke(MethodInvocation call) throws Throwable {
        Class<?> type = AopUtils.getTargetClass(requireNonNull(call.getThis()));
        Method method = AopUtils.getMostSpecificMethod(call.getMethod(), Proxy.isProxyClass(type) ? null : type);
        LockedMethod locked = methods.get()
                .get(AnnotatedElementUtils.hasAnnotation(method, Locked.class) ? method : call.getMethod());
        String key =
                TicketBroker.keyFor(properties.get().keyPrefix() + locked.key().evaluate(call.getArguments()));
        FencedLock lock = broker.get().getLock(key, locked.options());
        if (locked.maxWait() != null) {
            acquire(lock, key, locked.maxWait());
        } else if (!lock.tryLock()) {
            LOGGER.log(Level.DEBUG, () -> "call skipped: lock not acquired key=" + key);
            return method.getReturnType() == Optional.class ? Optional.empty() : null;
        }

        Ticket ticket = lock.ticket();
        // `isHeldByCurrentThread` ends the holds of a lost lock.
        Runnable unlock = () -> {
            if (lock.getHoldCount() == 0) {
                ticket.checkHeld();
            }
            lock.unlock();
        };
        AutoCloseable exit = HAS_TRANSACTIONS && TransactionalUnlock.defer(ticket, unlock) ? null : unlock::run;
        try (exit) {
            protect(ticket);
            Object result = CurrentLock.proceedWith(ticket, call);
            if (result instanceof Future<?> work && method.getReturnType() != Object.class) {
                // The @Async interceptor would wait for it after the release.
                await(work, ticket);
            }
            return result;
        }
    }

    /** An interrupt does not stop the work, which runs on another thread, so it must not release the lock. */
    private static void await(Future<?> work, Ticket ticket) {
        try {
            work.get();
        } catch (InterruptedException interrupted) {
            ticket.requestStop();
            await(work, ticket);
            Thread.currentThread().interrupt();
        } catch (ExecutionException | CancellationException failed) {
            // The future reports this to the caller.
        }
    }

    /** The advice inside the method's own transaction, which must not commit after a loss. */
    static @Nullable Object guardCommit(MethodInvocation call) throws Throwable {
        if (HAS_TRANSACTIONS) {
            TransactionalUnlock.defer(CurrentLock.ticket(), () -> {});
        }
        return call.proceed();
    }

    /** With a scope, only the last unlock closes the ticket, and not a try-with-resources in the method. */
    private static void protect(Ticket ticket) {
        try {
            ticket.enterScope();
        } catch (IllegalStateException reentered) {
            // An outer call has protected it.
        }
    }

    private static void acquire(FencedLock lock, String key, Duration wait) {
        try {
            long nanos = TimeUnit.NANOSECONDS.convert(wait);
            if (!(nanos == 0 ? lock.tryLock() : lock.tryLock(nanos, TimeUnit.NANOSECONDS))) {
                throw new TicketException(
                        Kind.TIMEOUT, "lock \"" + key + "\": not acquired within maxWait " + wait, key);
            }
        } catch (InterruptedException interrupted) {
            // The method may not declare this exception.
            Thread.currentThread().interrupt();
            throw new CancellationException("lock \"" + key + "\": interrupted while waiting");
        }
    }
}
