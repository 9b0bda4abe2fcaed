package io.github.ticketinglock.spring;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.micrometer.TicketingMetrics;
import io.github.ticketinglock.micrometer.TicketingTracing;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.tracing.Tracer;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.integration.support.locks.LockRegistry;

/** Defines a client, and an adapter for each framework on the class path. The application can replace each bean. */
@AutoConfiguration
@ConditionalOnProperty(name = "ticketing.enabled", matchIfMissing = true)
@Import({LockedConfiguration.class, HealthConfiguration.class})
@EnableConfigurationProperties(TicketingProperties.class)
public final class TicketingAutoConfiguration {
    TicketingAutoConfiguration() {}

    @Bean
    static ClientCloser ticketingClientCloser() {
        return new ClientCloser();
    }

    @Bean
    @ConditionalOnMissingBean
    TicketBroker ticketBroker(
            TicketingProperties properties,
            ObjectProvider<SslBundles> bundles,
            ObjectProvider<TicketBrokerCustomizer> customizers) {
        TicketBroker.Builder builder = properties.builder(bundles::getObject);
        customizers.orderedStream().forEach(it -> it.customize(builder));
        return builder.build();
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
            return new TicketingLockProvider(broker, properties.keyPrefix(), properties.lease());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static class SpringIntegrationConfiguration {
        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        TicketingLockRegistry ticketingLockRegistry(TicketBroker broker, TicketingProperties properties) {
            AcquireOptions options = AcquireOptions.defaults().withLease(properties.lease());
            return new TicketingLockRegistry(broker, properties.keyPrefix(), options.withKeep(properties.keep()));
        }
    }
}
