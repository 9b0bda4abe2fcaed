package io.github.ticketinglock.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import faults.FaultyProxy;
import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.io.InputStream;
import java.net.BindException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.LockingTaskExecutor.Task;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(TicketingExtension.class)
@Timeout(120)
class LockProviderTest {
    /** Outlasts the timeout of a test, so a lock that is not released fails the test. */
    private static final Duration LONG = ofSeconds(250);

    private TicketBroker broker;
    private TicketBroker other;
    private LockProvider provider;

    @BeforeEach
    void connect(TestServer server, TicketBroker observer) {
        broker = TicketBroker.connect(server.address());
        other = observer;
        provider = new TicketingLockProvider(broker, "", LONG);
    }

    @AfterEach
    void disconnect() {
        broker.close();
    }

    @Test
    void aHeldLockIsSkippedAndAnUnlockedOneIsFreeAtOnce() {
        for (int round = 0; round < 10; round++) {
            SimpleLock lock = provider.lock(job(ofMinutes(5), ZERO)).orElseThrow();
            assertThat(provider.lock(job(ofMinutes(5), ZERO))).isEmpty();
            lock.unlock();
        }
    }

    @Test
    void aLockExpiresAfterLockAtMostForAndCannotBeExtended() throws InterruptedException {
        for (Duration limit : new Duration[] {ZERO, ofMillis(2), ofMillis(50), ofSeconds(2)}) {
            LockConfiguration job = job(limit, ZERO);
            SimpleLock lock = provider.lock(job).orElseThrow();
            assertThat(whenFree()).isAfterOrEqualTo(job.getLockAtMostUntil());
            assertThat(lock.extend(LONG, ZERO)).isEmpty();
        }
    }

    @Test
    void unlockFailsAfterALoss() throws InterruptedException {
        SimpleLock expired = provider.lock(job(ofSeconds(1), ZERO)).orElseThrow();
        whenFree();
        assertThatThrownBy(expired::unlock).isInstanceOf(LockException.class);
    }

    @Test
    void aLockIsRenewedBeyondItsLease() throws InterruptedException {
        LockConfiguration job = job(ofSeconds(8), ZERO);
        new TicketingLockProvider(broker, "", ofSeconds(5)).lock(job).orElseThrow();
        assertThat(whenFree()).isAfterOrEqualTo(job.getLockAtMostUntil());
    }

    @Test
    void unlockTakesEffectAfterLockAtLeastFor() throws InterruptedException {
        LockConfiguration job = job(ofMinutes(5), ofSeconds(2));
        provider.lock(job).orElseThrow().unlock();
        assertThat(whenFree()).isAfterOrEqualTo(job.getLockAtLeastUntil());
    }

    @Test
    void closingTheClientDoesNotProlongTheMinimum() throws InterruptedException {
        LockConfiguration job = job(ofMinutes(5), ofSeconds(2));
        provider.lock(job).orElseThrow().unlock();
        broker.close();
        assertThat(whenFree()).isAfterOrEqualTo(job.getLockAtLeastUntil());
    }

    @Test
    void aMinimumBeyondTheMaximumLeaseOutlivesTheClient() throws Exception {
        DatagramSocket reservation = reservePort();
        String admin = "127.0.0.1:" + reservation.getLocalPort();
        try (reservation;
                TestServer server = TestServer.start("--admin", admin)) {
            try (TicketBroker client = TicketBroker.connect(server.address())) {
                client.waitReady(LONG);
                LockProvider shortLease = new TicketingLockProvider(client, "", ofSeconds(1));
                shortLease.lock(job(ofHours(23), ofHours(23))).orElseThrow().unlock();
            }
            URI uri = URI.create("http://" + admin + "/locks/job");
            try (InputStream lock = uri.toURL().openStream()) {
                assertThat(new String(lock.readAllBytes(), UTF_8))
                        .as("about 82,800 s remain")
                        .containsPattern("\"lease_left_seconds\": ?82\\d{3}\\b");
            }
        }
    }

    @Test
    void closingTheClientDoesNotReleaseARunningJob() {
        SimpleLock lock = provider.lock(job(LONG, LONG)).orElseThrow();
        broker.close();
        assertThat(other.getLock("job").tryLock()).isFalse();
        assertThatThrownBy(lock::unlock).isInstanceOf(LockException.class);
    }

    @Test
    void anExtensionReplacesBothLimits() throws Throwable {
        LockConfiguration job = job(ofSeconds(5), ZERO);
        CompletableFuture<Instant> extendedAt = new CompletableFuture<>();
        Task task = () -> {
            extendedAt.complete(ClockProvider.now());
            LockExtender.extendActiveLock(ofMinutes(5), ofSeconds(8));
        };
        new DefaultLockingTaskExecutor(provider).executeWithLock(task, job);
        assertThat(whenFree()).isAfterOrEqualTo(extendedAt.get().plusSeconds(8));
    }

    @Test
    void aFailedExtensionLeavesTheLockAsItWas(TestServer server) throws Exception {
        try (FaultyProxy proxy = new FaultyProxy(server.address());
                TicketBroker client = TicketBroker.connect(proxy.address())) {
            client.waitReady(LONG);
            SimpleLock lock = new TicketingLockProvider(client, "", LONG)
                    .lock(job(ofMinutes(5), ZERO))
                    .orElseThrow();
            proxy.setDown(true);
            assertThatThrownBy(() -> lock.extend(ofMinutes(5), ZERO)).isInstanceOf(LockException.class);
            proxy.setDown(false);
            client.waitReady(LONG);

            SimpleLock extended = lock.extend(ofMinutes(5), ZERO).orElseThrow();
            assertThat(provider.lock(job(LONG, ZERO))).isEmpty();
            extended.unlock();
            whenFree();
        }
    }

    @Test
    void anOutageIsAnErrorAndNotASkippedJob(TestServer server) {
        server.close();
        assertThatThrownBy(() -> provider.lock(job(LONG, ZERO))).isInstanceOf(LockException.class);
    }

    @Test
    void anUnconfirmedReleaseDoesNotFailAFinishedJob(TestServer server) {
        SimpleLock plain = provider.lock(job(LONG, ZERO)).orElseThrow();
        SimpleLock withMinimum = new TicketingLockProvider(broker, "minimum:", LONG)
                .lock(job(LONG, LONG))
                .orElseThrow();
        server.close();
        plain.unlock();
        withMinimum.unlock();
    }

    @Test
    void anUnansweredAcquireIsResolved(TestServer server) throws Exception {
        try (FaultyProxy proxy = new FaultyProxy(server.address());
                TicketBroker client = TicketBroker.connect(proxy.address())) {
            client.waitReady(LONG);
            new TicketingLockProvider(client, FaultyProxy.CUT, LONG)
                    .lock(job(LONG, ZERO))
                    .orElseThrow()
                    .unlock();
        }
    }

    @Test
    void aServerWithoutRenewalFailsALongJobAndKeepsNoLock() {
        try (TestServer server = TestServer.start("--max-hold", "0");
                TicketBroker client = TicketBroker.connect(server.address())) {
            LockProvider limited = new TicketingLockProvider(client, "", LONG);
            assertThatThrownBy(() -> limited.lock(job(ofMinutes(5), ZERO))).isInstanceOf(LockException.class);
            limited.lock(job(LONG, ZERO)).orElseThrow().unlock();
        }
    }

    /** Reserves a TCP port below the ephemeral range by holding its UDP port, as tests/support/src/ports.rs does. */
    private static DatagramSocket reservePort() throws IOException {
        InetAddress loopback = InetAddress.getByName("127.0.0.1");
        for (int port = 10_000; port < 20_000; port++) {
            DatagramSocket reservation = new DatagramSocket(null);
            try {
                reservation.bind(new InetSocketAddress(loopback, port));
                new ServerSocket(port, 1, loopback).close();
                return reservation;
            } catch (BindException inUse) {
                reservation.close();
            }
        }
        throw new BindException("no free port");
    }

    private static LockConfiguration job(Duration atMost, Duration atLeast) {
        return new LockConfiguration(ClockProvider.now(), "job", atMost, atLeast);
    }

    private Instant whenFree() throws InterruptedException {
        Ticket ticket = other.acquire("job", AcquireOptions.defaults().withWait(LONG));
        Instant granted = Instant.now();
        ticket.release();
        return granted;
    }
}
