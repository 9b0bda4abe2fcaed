package io.github.ticketinglock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIOException;
import static org.assertj.core.api.Assertions.assertThatIllegalArgumentException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.AcquireFuture;
import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.util.CheckedRunnable;

@ExtendWith(TicketingExtension.class)
@Timeout(120)
class LockRegistryTest {
    private static final AcquireOptions RENEWED =
            AcquireOptions.defaults().withLease(Duration.ofSeconds(10)).withKeep(Duration.ofHours(1));

    /** Outlasts the timeout of a test, so a lock that is not released fails the test. */
    private static final AcquireOptions LONG = RENEWED.withLease(Duration.ofSeconds(250));

    @Test
    void everyLockWithOneNameIsTheSameReentrantLock(TicketBroker broker) throws InterruptedException {
        TicketingLockRegistry registry = new TicketingLockRegistry(broker, "", LONG);
        registry.obtain("any name").lock();
        registry.expireUnusedOlderThan(0);
        assertThat(registry.executeLocked(
                        "any name", () -> registry.obtain("any name").getHoldCount()))
                .isEqualTo(2);
        assertThat(CompletableFuture.supplyAsync(registry.obtain("any name")::tryLock)
                        .join())
                .isFalse();
        registry.obtain("any name").unlock();
        broker.tryAcquire(TicketBroker.keyFor("any name"), LONG).orElseThrow().release();
    }

    @Test
    void tryLockIgnoresTheWaitOfTheOptions(TicketBroker broker) {
        var lock = new TicketingLockRegistry(broker, "", LONG.withWait(Duration.ofHours(1))).obtain("a");
        assertThat(lock.tryLock()).isTrue();
        assertThat(CompletableFuture.supplyAsync(lock::tryLock).join()).isFalse();
        lock.unlock();
    }

    @Test
    void anUnconfirmedReleaseDoesNotFailFinishedWork(TestServer server, TicketBroker broker) throws Exception {
        new TicketingLockRegistry(broker, "", LONG).executeLocked("a", server::close);
    }

    @Test
    void failedWorkIsSignalledBeforeTheRelease(TicketBroker broker) {
        TicketingLockRegistry registry = new TicketingLockRegistry(broker, "", LONG);
        List<CompletableFuture<TicketException>> signals = new ArrayList<>();
        CheckedRunnable<IOException> work = () -> {
            signals.add(registry.obtain("a").ticket().onLoss());
            throw new IOException();
        };
        assertThatIOException().isThrownBy(() -> registry.executeLocked("a", work));
        assertThatIOException().isThrownBy(() -> registry.executeLocked("a", Duration.ofSeconds(60), work));
        assertThat(signals).hasSize(2).allMatch(it -> it.join().lossReason() == TicketException.LossReason.CLOSED);
    }

    /** Otherwise a leader's heartbeat would acquire and release the lock, and its term would continue without it. */
    @Test
    void reentryFailsAfterTheTimeLimit(TicketBroker broker) {
        AcquireOptions fixed = LONG.withLease(Duration.ofSeconds(2)).withKeep(Duration.ZERO);
        var lock = new TicketingLockRegistry(broker, "", fixed).obtain("a");
        lock.lock();
        lock.ticket().lossOnly().join();
        assertThatThrownBy(lock::tryLock).isInstanceOf(TicketException.class);
        assertThat(lock.isHeldByCurrentThread()).isFalse();
    }

    @Test
    void aNameMustBeAString(TicketBroker broker) {
        TicketingLockRegistry registry = new TicketingLockRegistry(broker, "", LONG);
        assertThatIllegalArgumentException().isThrownBy(() -> registry.obtain(new Object()));
    }

    @Test
    void leadershipMovesWhenTheLeaderStops(TicketBroker broker) throws InterruptedException {
        TicketingLockRegistry registry = new TicketingLockRegistry(broker, "", LONG);
        try (Member first = new Member(registry)) {
            long token = first.granted.take();
            try (Member second = new Member(registry)) {
                // Several heartbeats, each of which re-enters the lock.
                assertThat(second.granted.poll(2, TimeUnit.SECONDS)).isNull();
                assertThat(first.revoked).isEmpty();
                first.initiator.stop();
                assertThat(first.revoked.take()).isEqualTo(token);
                assertThat(second.granted.take()).isGreaterThan(token);
            }
        }
    }

    @Test
    void aLeaderThatLosesItsLockIsRevokedAndCanBeElectedAgain(TicketBroker broker) throws InterruptedException {
        try (Member member = new Member(new TicketingLockRegistry(broker, "", RENEWED))) {
            long token = member.granted.take();
            AcquireFuture successor = broker.acquireAsync("role", LONG.withWait(Duration.ofSeconds(250)));
            await().forever().until(() -> broker.waiters("role") == 1);
            broker.release("role", token);
            assertThat(member.revoked.take()).isEqualTo(token);
            assertThat(member.initiator.getContext().isLeader()).isFalse();
            successor.join().release();
            assertThat(member.granted.take()).isGreaterThan(successor.join().token());
        }
    }

    /** A candidate that records the token of each term. */
    private static final class Member extends DefaultCandidate implements AutoCloseable {
        final BlockingQueue<Long> granted = new ArrayBlockingQueue<>(16);
        final BlockingQueue<Long> revoked = new ArrayBlockingQueue<>(16);
        final LockRegistryLeaderInitiator initiator;
        private final TicketingLockRegistry registry;
        private long token;

        Member(TicketingLockRegistry registry) {
            super("member", "role");
            this.registry = registry;
            initiator = new LockRegistryLeaderInitiator(registry, this);
            initiator.start();
        }

        @Override
        public void onGranted(Context context) {
            token = registry.obtain(getRole()).ticket().token();
            granted.add(token);
        }

        @Override
        public void onRevoked(Context context) {
            revoked.add(token);
        }

        @Override
        public void close() {
            initiator.destroy();
        }
    }
}
