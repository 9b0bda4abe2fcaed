package io.github.ticketinglock.spring;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.micrometer.TicketingMetrics;
import io.github.ticketinglock.micrometer.TicketingTracing;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.tracing.Tracer;
import java.time.Duration;
import java.util.List;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.context.LifecycleProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.integration.support.locks.LockRegistry;

/** Defines a client, and an adapter for each framework on the class path. The application can replace each bean. */
@AutoConfiguration
@ConditionalOnProperty(name = "ticketing.enabled", matchIfMissing = true)
@Import({LockedConfiguration.class, HealthConfiguration.class})
@EnableConfigurationProperties(TicketingProperties.class)
public final class TicketingAutoConfiguration {
    TicketingAutoConfiguration() {}

    @Bean
    static ClientCloser ticketingClientCloser(Environment environment) {
        return new ClientCloser(environment);
    }

    @Bean
    @ConditionalOnMissingBean
    TicketBroker ticketBroker(
            TicketingProperties properties,
            Environment environment,
            ObjectProvider<SslBundles> bundles,
            ObjectProvider<TicketBrokerCustomizer> customizers) {
        rejectEmptyTlsProperties(environment);
        TicketBroker.Builder builder = properties.builder(bundles::getObject);
        builder.drainTimeout(shutdownTimeout(environment));
        customizers.orderedStream().forEach(it -> it.customize(builder));
        return builder.build();
    }

    private static void rejectEmptyTlsProperties(Environment environment) {
        Binder binder = Binder.get(environment);
        // A placeholder whose variable is missing would otherwise disable TLS.
        for (String name : List.of(
                "ticketing.tls-ca", "ticketing.tls-name", "ticketing.tls-client-cert", "ticketing.tls-client-key")) {
            if (binder.bind(name, String.class).map(String::isBlank).orElse(false)) {
                throw new IllegalStateException(name + " is empty: set a value, or remove the property");
            }
        }
    }

    private static Duration shutdownTimeout(Environment environment) {
        Duration timeout = Binder.get(environment)
                .bindOrCreate("spring.lifecycle", LifecycleProperties.class)
                .getTimeoutPerShutdownPhase();
        return timeout.isNegative() ? Duration.ZERO : timeout;
    }

    /**
     * Ignoring this removed property would change the application's keys, so old and new instances would not exclude
     * each other. A post-processor also runs with lazy initialization, and before any bean can take a lock.
     */
    @Bean
    static BeanFactoryPostProcessor ticketingKeyPrefixCheck(Environment environment) {
        return beans -> {
            String prefix = Binder.get(environment)
                    .bind("ticketing.key-prefix", String.class)
                    .orElse("");
            if (!prefix.isEmpty()) {
                throw new IllegalStateException("""
                        ticketing.key-prefix was removed, because an injected TicketBroker ignored it. \
                        To keep the same keys, rename it to a property of your own, such as app.lock-prefix=%1$s, \
                        and start each @Locked name with that placeholder: @Locked("${app.lock-prefix}name"). \
                        For ShedLock and Spring Integration, define beans that pass the prefix to the constructors: \
                        new TicketingLockProvider(broker, "%1$s", lease) and \
                        new TicketingLockRegistry(broker, "%1$s", options)""".formatted(prefix));
            }
        };
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(MeterRegistry.class)
    @ConditionalOnProperty(name = "ticketing.metrics", matchIfMissing = true)
    static class MetricsConfiguration {
        @Bean
        SmartInitializingSingleton ticketingMetricsBinder(
                ObjectProvider<TicketBroker> clients, ObjectProvider<MeterRegistry> registry) {
            return () -> registry.ifUnique(it -> clients.forEach(client -> TicketingMetrics.monitor(client, it)));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(Tracer.class)
    @ConditionalOnProperty(name = "ticketing.tracing", matchIfMissing = true)
    static class TracingConfiguration {
        @Bean
        SmartInitializingSingleton ticketingTracingBinder(
                ObjectProvider<TicketBroker> clients, ObjectProvider<Tracer> tracer) {
            return () -> tracer.ifUnique(it -> clients.forEach(client -> TicketingTracing.trace(client, it)));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockProvider.class)
    static class ShedLockConfiguration {
        @Bean
        @ConditionalOnMissingBean(LockProvider.class)
        TicketingLockProvider ticketingLockProvider(TicketBroker broker, TicketingProperties properties) {
            return new TicketingLockProvider(broker, "", properties.lease());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static class SpringIntegrationConfiguration {
        @Bean
        static LeaderTerms ticketingLeaderTerms(ApplicationEventPublisher events, Environment environment) {
            return new LeaderTerms(events, shutdownTimeout(environment));
        }

        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        TicketingLockRegistry ticketingLockRegistry(TicketBroker broker, TicketingProperties properties) {
            AcquireOptions options = AcquireOptions.defaults().withLease(properties.lease());
            return new TicketingLockRegistry(broker, "", options.withKeep(properties.keep()));
        }
    }
}
