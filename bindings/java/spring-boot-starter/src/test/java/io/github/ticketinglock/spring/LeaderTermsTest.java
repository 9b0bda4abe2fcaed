package io.github.ticketinglock.spring;

import static io.github.ticketinglock.spring.AutoConfigurationTest.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

@ExtendWith(TicketingExtension.class)
@Timeout(120)
class LeaderTermsTest {
    private final Leader leader = new Leader();

    @ParameterizedTest
    @ValueSource(strings = {"stop", "yield", "stepDown", "close"})
    void theLockIsHeldUntilTheTermIsRevoked(String ending, TestServer server, TicketBroker other) {
        application(server).run(context -> {
            Ticket ticket = leader.granted.take();
            List<Boolean> wasHeld = new CopyOnWriteArrayList<>();
            leader.onRevoked = () -> wasHeld.add(isHeld(other, ticket));
            leader.onRevokedEvent = () -> wasHeld.add(ticket.shouldStop() && isHeld(other, ticket));
            switch (ending) {
                case "stop" -> leader.initiator.stop();
                case "yield" -> leader.initiator.getContext().yield();
                case "stepDown" -> ticket.stepDown();
                default -> context.close();
            }
            await().forever().until(() -> wasHeld.size() >= 2);
            assertThat(wasHeld).startsWith(true, true);
            awaitRelease(other, ticket);
        });
    }

    @Test
    void theRegistryNeedNotBeABean(TestServer server, TicketBroker other) {
        leader.registry = bean -> new TicketingLockRegistry(other, "", AcquireOptions.defaults());
        theLockIsHeldUntilTheTermIsRevoked("stop", server, other);
    }

    @Test
    void aLeaderIsElectedAgainAfterALossOrAFailedListener(TestServer server, TicketBroker other) {
        leader.onRevokedEvent = () -> {
            throw new IllegalStateException("injected failure");
        };
        application(server, "ticketing.lease=10s").run(context -> {
            other.release("role", leader.granted.take().token());
            Ticket second = leader.granted.take();
            leader.initiator.getContext().yield();
            assertThat(leader.granted.take().token()).isGreaterThan(second.token());
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void theLeaseExpiresIfTheRevocationHangsOrFails(boolean hangs, TestServer server, TicketBroker other) {
        CompletableFuture<Boolean> resume = new CompletableFuture<>();
        leader.onRevoked = () -> {
            if (!hangs) {
                throw new IllegalStateException("injected failure");
            }
            resume.join();
        };
        application(server, "spring.lifecycle.timeout-per-shutdown-phase=100ms").run(context -> {
            try (Warnings warnings = new Warnings()) {
                Ticket ticket = leader.granted.take();
                CompletableFuture<?> loss = ticket.lossOnly();
                leader.initiator.stop();
                loss.get();
                await().forever().until(() -> !warnings.messages().isEmpty());
                assertThat(warnings.messages()).singleElement().asString().contains("left to expire", "key=role");
                assertThat(other.status("role").holders()).isOne();
            } finally {
                resume.complete(true);
            }
        });
    }

    /** The lease outlasts the timeout of a test, so a lock that is not released fails the test. */
    private ApplicationContextRunner application(TestServer server, String... properties) {
        return runner(server, "ticketing.lease=250s")
                .withPropertyValues(properties)
                .withInitializer(context -> context.addApplicationListener(leader::onEvent))
                .withUserConfiguration(Election.class)
                .withBean(Leader.class, () -> leader);
    }

    private static boolean isHeld(TicketBroker other, Ticket ticket) {
        return ticket.lossReason() == null && other.status(ticket.key()).holders() == 1;
    }

    private void awaitRelease(TicketBroker other, Ticket ticket) {
        // A candidate that is still running can win again.
        await().forever()
                .until(() ->
                        !leader.granted.isEmpty() || other.status(ticket.key()).holders() == 0);
    }

    static final class Election {
        @Bean
        LockRegistryLeaderInitiator initiator(TicketingLockRegistry locks, Leader leader) {
            leader.locks = leader.registry.apply(locks);
            leader.initiator = new LockRegistryLeaderInitiator(leader.locks, leader);
            return leader.initiator;
        }
    }

    static final class Leader extends DefaultCandidate {
        final BlockingQueue<Ticket> granted = new ArrayBlockingQueue<>(16);
        volatile Runnable onRevoked = () -> {};
        volatile Runnable onRevokedEvent = () -> {};
        UnaryOperator<TicketingLockRegistry> registry = UnaryOperator.identity();
        TicketingLockRegistry locks;
        LockRegistryLeaderInitiator initiator;

        Leader() {
            super("member", "role");
        }

        @Override
        public void onRevoked(Context context) {
            onRevoked.run();
        }

        void onEvent(ApplicationEvent event) {
            if (event instanceof OnGrantedEvent) {
                granted.add(locks.obtain(getRole()).ticket());
            } else if (event instanceof OnRevokedEvent) {
                onRevokedEvent.run();
            }
        }
    }
}
