package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Parses the {@link Locked} methods of each bean when it is created, so that a mistake fails the startup. */
final class LockedMethods implements BeanPostProcessor {
    private final ConfigurableBeanFactory beans;
    private final Map<Method, LockedMethod> methods = new ConcurrentHashMap<>();
    private final Set<Class<?>> checked = ConcurrentHashMap.newKeySet();

    LockedMethods(ConfigurableBeanFactory beans) {
        this.beans = beans;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        Class<?> type = ClassUtils.getUserClass(bean);
        if (!checked.contains(type)
                && !Proxy.isProxyClass(type)
                && AnnotationUtils.isCandidateClass(type, Locked.class)) {
            Stream.of(ReflectionUtils.getUniqueDeclaredMethods(type, ReflectionUtils.USER_DECLARED_METHODS))
                    .filter(method -> AnnotatedElementUtils.hasAnnotation(method, Locked.class))
                    .forEach(method -> get(method, type));
            checked.add(type);
        }
        return bean;
    }

    List<LockedMethod> scheduled() {
        return methods.values().stream().filter(LockedMethod::isScheduled).toList();
    }

    /** Returns a method of a bean of this type. Beans that inherit a method share its attributes. */
    LockedMethod get(Method method, Class<?> type) {
        try {
            // Not computeIfAbsent: parsing can create beans, which calls this method again.
            if (!methods.containsKey(method)) {
                methods.putIfAbsent(method, new LockedMethod(method, beans));
            }
            LockedMethod locked = methods.get(method);
            locked.checkRetry(type);
            return locked;
        } catch (IllegalArgumentException | TicketException error) {
            String name = ClassUtils.getQualifiedMethodName(method, type);
            throw new IllegalStateException("invalid @Locked on " + name + ": " + error.getMessage(), error);
        }
    }
}
