package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.internal.TrackedBlock;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.PriorityOrdered;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.concurrent.ExecutorConfigurationSupport;

/**
 * Closes the client beans after all other beans, any of which may wait for work that holds a lock.
 *
 * <p>A scheduler has no declared dependency on the client, so Spring could close the client first. Beans are destroyed
 * in reverse order of creation, and this post-processor is created before every ordinary bean.
 *
 * <p>The database is closed by then, so running blocks get their stop request earlier, after the executors stop.
 * If an executor drains only when it is destroyed, that request is omitted, because it would fail the executor's jobs.
 */
final class ClientCloser implements MergedBeanDefinitionPostProcessor, PriorityOrdered, SmartLifecycle, DisposableBean {
    private final Set<String> names = ConcurrentHashMap.newKeySet();
    private final Set<TicketBroker> clients = ConcurrentHashMap.newKeySet();
    private final Set<ExecutorConfigurationSupport> executors = ConcurrentHashMap.newKeySet();
    private final Environment environment;
    private volatile boolean isRunning;

    ClientCloser(Environment environment) {
        this.environment = environment;
    }

    @Override
    public void postProcessMergedBeanDefinition(RootBeanDefinition definition, Class<?> type, String name) {
        // An empty name means that the application closes the client itself.
        if (type == TicketBroker.class && definition.isSingleton() && !"".equals(definition.getDestroyMethodName())) {
            definition.setDestroyMethodName("");
            names.add(name);
        } else if (ExecutorConfigurationSupport.class.isAssignableFrom(type) && definition.isSingleton()) {
            names.add(name);
        }
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof TicketBroker client && names.contains(name)) {
            clients.add(client);
            TrackedBlock.track(client);
        } else if (bean instanceof ExecutorConfigurationSupport executor && names.contains(name)) {
            executors.add(executor);
        }
        return bean;
    }

    @Override
    public void start() {
        isRunning = true;
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    /** After the web server and the executors have drained, because a stop request can fail a job that would finish. */
    @Override
    public int getPhase() {
        return ExecutorConfigurationSupport.DEFAULT_PHASE - 1;
    }

    @Override
    public void stop() {
        stop(() -> {});
    }

    @Override
    public void stop(Runnable onStopped) {
        isRunning = false;
        if (!environment.getProperty("ticketing.stop-before-destroy", Boolean.class, true) || anExecutorDrainsLater()) {
            onStopped.run();
            return;
        }
        CompletableFuture.allOf(clients.stream().map(TrackedBlock::stopAll).toArray(CompletableFuture<?>[]::new))
                .thenRun(onStopped);
    }

    /** Such a pool is still running after its phase. For virtual threads and Quartz, only a property shows it. */
    private boolean anExecutorDrainsLater() {
        return executors.stream().anyMatch(ExecutorConfigurationSupport::isRunning)
                || Stream.of(
                                "spring.task.execution.shutdown.await-termination",
                                "spring.task.scheduling.shutdown.await-termination",
                                "spring.quartz.wait-for-jobs-to-complete-on-shutdown")
                        .anyMatch(name -> environment.getProperty(name, Boolean.class, false));
    }

    @Override
    public void destroy() {
        clients.forEach(TrackedBlock::untrack);
        // The clients drain concurrently, so that their timeouts do not add up.
        clients.forEach(TicketBroker::closeAsync);
        clients.forEach(TicketBroker::close);
    }

    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }
}
