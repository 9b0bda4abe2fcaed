package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/**
 * An Actuator health indicator that is up if every client has a usable connection within 5 s. It sends no request.
 *
 * <p>It is opt-in, because a probe of the overall health would fail on every instance during a lock outage.
 */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(HealthIndicator.class)
@ConditionalOnProperty(name = "management.health.ticketing.enabled", havingValue = "true")
class HealthConfiguration {
    @Bean
    @ConditionalOnMissingBean(name = "ticketingHealthIndicator")
    HealthIndicator ticketingHealthIndicator(ObjectProvider<TicketBroker> clients) {
        return new Probe(clients);
    }

    static final class Probe implements HealthIndicator {
        /** Covers a reconnect or a leader change, which requests also wait for. */
        private static final Duration RECONNECT_TIMEOUT = Duration.ofSeconds(5);

        private final ObjectProvider<TicketBroker> clients;

        /** During an outage, checks return immediately. */
        private volatile boolean isDown;

        Probe(ObjectProvider<TicketBroker> clients) {
            this.clients = clients;
        }

        @Override
        public Health health() {
            try {
                for (TicketBroker client : clients) {
                    client.waitReady(isDown ? Duration.ZERO : RECONNECT_TIMEOUT);
                }
                isDown = false;
                return Health.up().withDetail("servers", servers()).build();
            } catch (TicketException error) {
                isDown = true;
                Map<String, String> servers = error.kind() == TicketException.Kind.CLOSED ? Map.of() : servers();
                return Health.down()
                        .withDetail("servers", servers)
                        .withDetail("error", error.getMessage())
                        .build();
            } catch (InterruptedException interrupted) {
                Thread.currentThread().interrupt();
                return Health.unknown().build();
            }
        }

        private Map<String, String> servers() {
            Map<String, String> servers = new LinkedHashMap<>();
            for (TicketBroker client : clients) {
                client.connections().forEach(it -> servers.put(it.address(), it.open() ? "connected" : "disconnected"));
            }
            return servers;
        }
    }
}
