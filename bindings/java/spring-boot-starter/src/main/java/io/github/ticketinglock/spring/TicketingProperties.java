package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationUnit;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.util.Assert;

/**
 * The {@code ticketing.*} properties. An empty TLS property is a startup error.
 *
 * @param enabled Whether to configure anything. If false, Locked methods run without a lock, and
 *     CurrentLock.ticket() throws.
 * @param metrics Whether to record metrics, if there is a MeterRegistry.
 * @param tracing Whether to record spans, if there is a Tracer.
 * @param stopBeforeDestroy Whether running blocks get a stop request before beans are destroyed. Set it to false if a
 *     scheduler that the starter does not detect waits for its jobs in a destroy method.
 * @param servers Addresses of all cluster nodes, as host:port.
 * @param clientSecret Client secret.
 * @param clientSecretFile File with the client secret, reread on reconnect. Used unless client-secret is set.
 * @param clientName Name that operators see. Defaults to the program, host and PID.
 * @param expectDomain The only fencing domain to accept.
 * @param tls Whether to use TLS, by default with the operating system's CA certificates.
 * @param tlsCa PEM file of the CA certificates to trust. Enables TLS.
 * @param tlsName Name that the certificates of the servers must match. Enables TLS.
 * @param tlsClientCert PEM file of the client certificate chain, reread on reconnect. Enables TLS.
 * @param tlsClientKey PEM file of the private key of tls-client-cert.
 * @param sslBundle Name of the SSL bundle whose trust store to use, which is read at startup. Its key store is not
 *     used. Enables TLS.
 * @param lease Lease TTL, 1 to 250 seconds: the time until the lock of a crashed process is released.
 * @param keep Maximum time for which the lock of a Locked method or of Spring Integration is auto-renewed.
 */
@ConfigurationProperties("ticketing")
record TicketingProperties(
        @DefaultValue("true") boolean enabled,
        @DefaultValue("true") boolean metrics,
        @DefaultValue("true") boolean tracing,
        @DefaultValue("true") boolean stopBeforeDestroy,
        @DefaultValue List<String> servers,
        @DefaultValue("") String clientSecret,
        @Nullable Path clientSecretFile,
        @Nullable String clientName,
        @Nullable String expectDomain,
        boolean tls,
        @Nullable Path tlsCa,
        @DefaultValue("") String tlsName,
        @Nullable Path tlsClientCert,
        @Nullable Path tlsClientKey,
        @Nullable String sslBundle,

        @DefaultValue("30s") @DurationUnit(ChronoUnit.SECONDS)
        Duration lease,

        @DefaultValue("1d") @DurationUnit(ChronoUnit.SECONDS)
        Duration keep) {

    /** The core validates these only at an acquire, and the leader initiator logs that error only at debug level. */
    TicketingProperties {
        boolean isLeaseValid = lease.toSeconds() >= 1 && lease.compareTo(Duration.ofSeconds(250)) <= 0;
        Assert.isTrue(isLeaseValid, () -> "invalid ticketing.lease " + lease + ": expected 1 to 250 seconds");
        Assert.isTrue(tlsCa == null || sslBundle == null, "set only one of ticketing.tls-ca and ticketing.ssl-bundle");
        boolean isPair = (tlsClientCert == null) == (tlsClientKey == null);
        Assert.isTrue(isPair, "set both ticketing.tls-client-cert and ticketing.tls-client-key, or neither");
        Assert.isTrue(!keep.isNegative(), () -> "invalid ticketing.keep " + keep + ": must not be negative");
    }

    TicketBroker.Builder builder(Supplier<SslBundles> bundles) {
        Assert.state(!servers.isEmpty(), "ticketing.servers is not set: list the host:port of every cluster node");
        TicketBroker.Builder builder = TicketBroker.builder(servers.toArray(String[]::new));
        Optional.ofNullable(clientName).ifPresent(builder::clientName);
        Optional.ofNullable(expectDomain).ifPresent(builder::expectDomain);
        Optional.ofNullable(tlsCa).ifPresent(builder::caFile);
        Optional.ofNullable(sslBundle)
                .ifPresent(name -> builder.caPem(trustedPem(bundles.get().getBundle(name))));
        if (!tlsName.isBlank()) {
            builder.serverName(tlsName);
        }
        if (tlsClientCert != null && tlsClientKey != null) {
            builder.clientCertificate(tlsClientCert, tlsClientKey);
        }
        if (clientSecretFile != null && clientSecret.isEmpty()) {
            builder.secretFile(clientSecretFile);
        }
        return (tls ? builder.tls() : builder).secret(clientSecret);
    }

    private String trustedPem(SslBundle bundle) {
        KeyStore store = bundle.getStores().getTrustStore();
        Assert.state(store != null, () -> "ticketing.ssl-bundle " + sslBundle + " has no truststore: add the CA to it");
        StringBuilder pem = new StringBuilder();
        try {
            for (String alias : Collections.list(store.aliases())) {
                Certificate certificate = store.getCertificate(alias);
                if (certificate != null) {
                    String body = Base64.getMimeEncoder().encodeToString(certificate.getEncoded());
                    pem.append("-----BEGIN CERTIFICATE-----\n" + body + "\n-----END CERTIFICATE-----\n");
                }
            }
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("cannot read the truststore of ticketing.ssl-bundle " + sslBundle, error);
        }
        return pem.toString();
    }

    /** Omits the secret. */
    @Override
    public String toString() {
        return "TicketingProperties" + servers;
    }
}
