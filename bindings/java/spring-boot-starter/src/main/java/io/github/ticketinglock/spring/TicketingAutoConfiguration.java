package io.github.ticketinglock.spring;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.support.locks.LockRegistry;

/** Defines a client, and an adapter for each framework on the class path. The application can replace each bean. */
@AutoConfiguration
@EnableConfigurationProperties(TicketingProperties.class)
public final class TicketingAutoConfiguration {
    TicketingAutoConfiguration() {}

    @Bean
    static ClientCloser ticketingClientCloser() {
        return new ClientCloser();
    }

    @Bean
    @ConditionalOnMissingBean
    TicketBroker ticketBroker(TicketingProperties properties) {
        return properties.connect();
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
