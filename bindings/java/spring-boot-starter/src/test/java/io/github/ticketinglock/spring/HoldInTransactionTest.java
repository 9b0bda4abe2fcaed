package io.github.ticketinglock.spring;

import static io.github.ticketinglock.spring.AutoConfigurationTest.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatCode;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;
import org.springframework.test.context.transaction.TestTransaction;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The transactions in which the client's {@code hold}, {@code tryHold} and {@code holdAll} may run. */
@SpringJUnitConfig
@ExtendWith(TicketingExtension.class)
@Timeout(240)
class HoldInTransactionTest {
    private static final AcquireOptions BRIEF = AcquireOptions.defaults().withWait(Duration.ofSeconds(1));

    @Autowired
    private PlatformTransactionManager manager;

    private TicketBroker broker;
    private int runs;

    @Configuration(proxyBeanMethods = false)
    @EnableTransactionManagement
    static class Database {
        @Bean
        DataSource database() {
            return new EmbeddedDatabaseBuilder()
                    .setType(EmbeddedDatabaseType.H2)
                    .generateUniqueName(true)
                    .build();
        }

        @Bean
        PlatformTransactionManager manager(DataSource database) {
            return new DataSourceTransactionManager(database);
        }

        @TransactionalEventListener
        void afterCommit(Runnable event) {
            event.run();
        }
    }

    static class Service {
        @Transactional
        @Locked("outer")
        public void run(Runnable work) {
            work.run();
        }
    }

    @BeforeEach
    void connect(TicketBroker client) throws InterruptedException {
        broker = client;
        broker.waitReady(Duration.ofMinutes(1));
    }

    @ParameterizedTest
    @EnumSource(names = {"REQUIRED", "REQUIRES_NEW", "NESTED", "SUPPORTS", "MANDATORY"})
    void aReadWriteTransactionIsRejected(Propagation propagation) {
        in(Propagation.REQUIRED, () -> in(propagation, this::assertRejected));
    }

    @Test
    void theTransactionOfALockedMethodIsRejected(TestServer server) {
        runner(server)
                .withUserConfiguration(Database.class)
                .withBean(Service.class)
                .run(context -> context.getBean(Service.class).run(this::assertRejected));
    }

    @Test
    void aReadOnlyTransactionIsAccepted() {
        TransactionTemplate readOnly = new TransactionTemplate(manager);
        readOnly.setReadOnly(true);
        readOnly.executeWithoutResult(status -> assertAccepted());
    }

    @Test
    @Transactional
    void theTransactionOfATestIsAcceptedUntilItEnds() {
        in(Propagation.REQUIRED, this::assertAccepted);
        TestTransaction.end();
        in(Propagation.REQUIRED, this::assertRejected);
    }

    @Test
    void anAfterCommitListenerIsAccepted(@Autowired ApplicationEventPublisher events) {
        in(Propagation.REQUIRED, () -> events.publishEvent((Runnable) this::assertAccepted));
        // Spring only logs a listener's failure.
        assertThat(runs).isEqualTo(3);
    }

    @Test
    void anAfterCommitCallbackMustSuspendItsTransaction() {
        TransactionSynchronization callback = new TransactionSynchronization() {
            @Override
            public void afterCommit() {
                assertRejected();
                in(Propagation.NOT_SUPPORTED, HoldInTransactionTest.this::assertAccepted);
            }
        };
        in(Propagation.REQUIRED, () -> TransactionSynchronizationManager.registerSynchronization(callback));
        assertThat(runs).isEqualTo(3);
    }

    @Test
    void aScopeWithoutATransactionIsAccepted() {
        in(Propagation.SUPPORTS, this::assertAccepted);
        in(Propagation.REQUIRED, () -> in(Propagation.NOT_SUPPORTED, this::assertAccepted));
    }

    @Test
    void anAsyncHoldAndALockAreAccepted() {
        in(Propagation.REQUIRED, () -> {
            broker.holdAsync("k", ticket -> CompletableFuture.completedFuture(1))
                    .join();
            FencedLock lock = broker.getLock("k");
            lock.lock();
            lock.unlock();
        });
    }

    private void in(Propagation propagation, Runnable work) {
        TransactionTemplate template = new TransactionTemplate(manager);
        template.setPropagationBehavior(propagation.value());
        template.executeWithoutResult(status -> work.run());
    }

    private List<ThrowingCallable> holds() {
        return List.of(
                () -> broker.hold("k", ticket -> write(), BRIEF),
                () -> broker.tryHold("k", ticket -> write()),
                () -> broker.holdAll(List.of("k", "l"), tickets -> write(), BRIEF));
    }

    private int write() {
        in(Propagation.REQUIRES_NEW, () -> runs++);
        return runs;
    }

    private void assertAccepted() {
        int before = runs;
        holds().forEach(hold -> assertThatCode(hold).doesNotThrowAnyException());
        assertThat(runs).isEqualTo(before + 3);
    }

    /** The key is held, so a call that acquired first would time out or be skipped. */
    private void assertRejected() {
        FencedLock rival = broker.getLock("k");
        rival.lock();
        for (ThrowingCallable hold : holds()) {
            assertThatIllegalStateException()
                    .isThrownBy(hold)
                    .withMessageContainingAll("begin the transaction inside the block", "@Locked");
        }
        rival.unlock();
    }
}
