package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationUnit;
import org.springframework.util.Assert;

/**
 * The {@code ticketing.*} properties.
 *
 * @param servers Addresses of all cluster nodes, as host:port.
 * @param clientSecret Client secret.
 * @param clientSecretFile File with the client secret, reread on reconnect. Used unless client-secret is set.
 * @param clientName Name that operators see. Defaults to the program and the host.
 * @param expectDomain The only fencing domain to accept.
 * @param tls Whether to use TLS, by default with the operating system's CA certificates.
 * @param tlsCa PEM file of the CA certificates to trust. Enables TLS.
 * @param keyPrefix Text to prepend to the lock names of ShedLock and Spring Integration.
 * @param lease Lease TTL, 1 to 250 seconds: the time until the lock of a crashed process is released.
 * @param keep Maximum time for which a Spring Integration lock is auto-renewed.
 */
@ConfigurationProperties("ticketing")
record TicketingProperties(
        @DefaultValue List<String> servers,
        @DefaultValue("") String clientSecret,
        @Nullable Path clientSecretFile,
        @Nullable String clientName,
        @Nullable String expectDomain,
        boolean tls,
        @Nullable Path tlsCa,
        @DefaultValue("") String keyPrefix,

        @DefaultValue("30s") @DurationUnit(ChronoUnit.SECONDS)
        Duration lease,

        @DefaultValue("1d") @DurationUnit(ChronoUnit.SECONDS)
        Duration keep) {

    /** The core validates these only at an acquire, and the leader initiator logs that error only at debug level. */
    TicketingProperties {
        boolean isLeaseValid = lease.toSeconds() >= 1 && lease.compareTo(Duration.ofSeconds(250)) <= 0;
        Assert.isTrue(isLeaseValid, () -> "invalid ticketing.lease " + lease + ": expected 1 to 250 seconds");
        Assert.isTrue(!keep.isNegative(), () -> "invalid ticketing.keep " + keep + ": must not be negative");
    }

    TicketBroker connect() {
        Assert.state(!servers.isEmpty(), "ticketing.servers is not set: list the host:port of every cluster node");
        TicketBroker.Builder builder = TicketBroker.builder(servers.toArray(String[]::new));
        Optional.ofNullable(clientName).ifPresent(builder::clientName);
        Optional.ofNullable(expectDomain).ifPresent(builder::expectDomain);
        Optional.ofNullable(tlsCa).ifPresent(builder::caFile);
        if (clientSecretFile != null && clientSecret.isEmpty()) {
            builder.secretFile(clientSecretFile);
        }
        return (tls ? builder.tls() : builder).secret(clientSecret).build();
    }

    /** Omits the secret. */
    @Override
    public String toString() {
        return "TicketingProperties" + servers;
    }
}
