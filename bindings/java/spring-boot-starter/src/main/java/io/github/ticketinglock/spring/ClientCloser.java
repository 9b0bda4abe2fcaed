package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.PriorityOrdered;

/**
 * Closes the client beans after all other beans, any of which may wait for work that holds a lock.
 *
 * <p>A scheduler has no declared dependency on the client, so Spring could close the client first. Beans are destroyed
 * in reverse order of creation, and this post-processor is created before every ordinary bean.
 */
final class ClientCloser implements MergedBeanDefinitionPostProcessor, PriorityOrdered, DisposableBean {
    private final Set<String> names = ConcurrentHashMap.newKeySet();
    private final Set<TicketBroker> clients = ConcurrentHashMap.newKeySet();

    @Override
    public void postProcessMergedBeanDefinition(RootBeanDefinition definition, Class<?> type, String name) {
        // An empty name means that the application closes the client itself.
        if (type == TicketBroker.class && definition.isSingleton() && !"".equals(definition.getDestroyMethodName())) {
            definition.setDestroyMethodName("");
            names.add(name);
        }
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof TicketBroker client && names.contains(name)) {
            clients.add(client);
        }
        return bean;
    }

    @Override
    public void destroy() {
        // The clients drain concurrently, so that their timeouts do not add up.
        clients.forEach(TicketBroker::closeAsync);
        clients.forEach(TicketBroker::close);
    }

    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }
}
