package io.github.ticketinglock.spring;

import static io.github.ticketinglock.spring.AutoConfigurationTest.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.AutoConfigureAfter;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCache;
import org.springframework.cache.support.SimpleCacheManager;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabase;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

@ExtendWith(TicketingExtension.class)
@Timeout(240)
class LockedTransactionTest {
    private static final int UPDATES = 60;

    private final EmbeddedDatabase database = new EmbeddedDatabaseBuilder()
            .setType(EmbeddedDatabaseType.H2)
            .generateUniqueName(true)
            .build();
    private final JdbcTemplate jdbc = new JdbcTemplate(database);

    static class Account {
        private final JdbcTemplate jdbc;

        Account(JdbcTemplate jdbc) {
            this.jdbc = jdbc;
        }

        int balance() {
            return jdbc.queryForObject("SELECT balance FROM account", Integer.class);
        }

        @Transactional
        @Locked(value = "account", maxWait = "200s")
        public Ticket deposit() {
            jdbc.update("UPDATE account SET balance = ?", balance() + 1);
            // A slow commit lets the next holder read the old balance, if the lock is released too early.
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void beforeCompletion() {
                    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(20));
                }
            });
            return CurrentLock.ticket();
        }

        @Transactional
        @Locked("account")
        public void inLockedTransaction(Runnable work) {
            work.run();
        }

        @Cacheable("tokens")
        @Locked("report")
        public long token() {
            return CurrentLock.ticket().token();
        }

        @Transactional
        @Cacheable("tokens")
        @Locked(value = "report", skipIfHeld = true)
        public Optional<Long> tokenIfFree() {
            return Optional.of(CurrentLock.ticket().token());
        }

        @Transactional
        public void inTransaction(Runnable work) {
            work.run();
        }
    }

    @EnableTransactionManagement
    @AutoConfigureAfter(TicketingAutoConfiguration.class)
    static class DefaultOrder {}

    @EnableTransactionManagement(order = 0)
    static class TransactionFirst {}

    @EnableCaching
    static class SlowCache {
        final List<Long> tokens = new CopyOnWriteArrayList<>();

        @Bean
        CacheManager caches() {
            SimpleCacheManager caches = new SimpleCacheManager();
            caches.setCaches(List.of(new ConcurrentMapCache("tokens") {
                @Override
                protected Object lookup(Object key) {
                    tokens.add(CurrentLock.ticket().token());
                    await().pollDelay(Duration.ofMillis(400)).until(() -> true);
                    return null;
                }
            }));
            return caches;
        }
    }

    @AfterEach
    void closeDatabase() {
        database.shutdown();
    }

    private ApplicationContextRunner application(TestServer server, Class<?> transactions) {
        jdbc.execute("CREATE TABLE account AS SELECT 0 AS balance");
        return runner(server, "ticketing.lease=250")
                .withUserConfiguration(transactions)
                .withBean(DataSourceTransactionManager.class, () -> new DataSourceTransactionManager(database))
                .withBean(Account.class, jdbc);
    }

    @ParameterizedTest
    @ValueSource(strings = {"lock", "transaction", "caller"})
    void concurrentUpdatesAreNotLost(String outermost, TestServer server) {
        application(server, outermost.equals("transaction") ? TransactionFirst.class : DefaultOrder.class)
                .run(context -> {
                    Account account = context.getBean(Account.class);
                    Runnable update = outermost.equals("caller")
                            ? () -> account.inTransaction(account::deposit)
                            : account::deposit;
                    TicketBroker broker = context.getBean(TicketBroker.class);
                    Ticket gate = broker.acquire("account");
                    List<CompletableFuture<Void>> updates = Stream.generate(
                                    () -> CompletableFuture.runAsync(update, task -> new Thread(task).start()))
                            .limit(UPDATES)
                            .toList();
                    await().forever().until(() -> broker.waiters("account") == UPDATES);
                    assertThat(jdbc.queryForObject(
                                    "SELECT COUNT(*) - 1 FROM information_schema.sessions", Integer.class))
                            .as("connections of the waiters")
                            .isEqualTo(outermost.equals("lock") ? 0 : UPDATES);
                    gate.release();
                    updates.forEach(CompletableFuture::join);
                    assertThat(account.balance()).isEqualTo(UPDATES);
                });
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aMethodThatCannotQueueOrNeedsNoConnectionKeepsItsGrant(boolean skips, TestServer server, TicketBroker other) {
        application(server, DefaultOrder.class)
                .withUserConfiguration(SlowCache.class)
                .run(context -> {
                    Account account = context.getBean(Account.class);
                    Ticket gate = other.acquire("account");
                    CompletableFuture<Void> waiter =
                            CompletableFuture.runAsync(() -> account.inTransaction(account::deposit));
                    await().forever().until(() -> other.waiters("account") == 1);
                    long token = skips ? account.tokenIfFree().orElseThrow() : account.token();
                    gate.release();
                    waiter.join();
                    assertThat(context.getBean(SlowCache.class).tokens).containsExactly(token);
                });
    }

    @Test
    void aTransactionReentersItsLockAndReleasesItAtRollback(TestServer server, TicketBroker other) {
        application(server, DefaultOrder.class).run(context -> {
            Account account = context.getBean(Account.class);
            CompletableFuture<TicketException> signal = new CompletableFuture<>();
            assertThatThrownBy(() -> account.inTransaction(() -> {
                        assertThat(account.deposit()).isSameAs(account.deposit());
                        account.deposit().onLoss().thenAccept(signal::complete);
                        assertThat(other.status("account").holders()).isOne();
                        throw new IllegalStateException("injected");
                    }))
                    .hasMessage("injected");
            assertThat(other.status("account").holders()).isZero();
            assertThat(signal.get().lossReason()).isEqualTo(TicketException.LossReason.CLOSED);
        });
    }

    @Test
    void onlyAnAcquireInsideATransactionIsLogged(TestServer server) {
        application(server, DefaultOrder.class).run(context -> {
            Account account = context.getBean(Account.class);
            try (Warnings warnings = new Warnings()) {
                account.inLockedTransaction(account::deposit);
                assertThat(warnings.messages()).isEmpty();
                account.inTransaction(account::deposit);
                account.inTransaction(account::deposit);
                assertThat(warnings.messages()).singleElement().asString().contains("inside a transaction", "deposit");
            }
        });
    }

    @ParameterizedTest
    @ValueSource(classes = {DefaultOrder.class, TransactionFirst.class})
    void aLossRollsBackTheTransactionOfTheSameMethod(Class<?> transactions, TestServer server, TicketBroker other) {
        // Spring Boot enables transactions after this starter's configuration.
        application(server, Object.class)
                .withConfiguration(AutoConfigurations.of(transactions))
                .run(context -> {
                    Account account = context.getBean(Account.class);
                    assertThatThrownBy(() -> account.inLockedTransaction(() -> {
                                jdbc.update("UPDATE account SET balance = 1");
                                revoke(CurrentLock.ticket(), other);
                            }))
                            .isInstanceOf(TicketException.class);
                    assertThat(account.balance()).isZero();
                });
    }

    private static void revoke(Ticket ticket, TicketBroker other) {
        other.release(ticket.key(), ticket.token());
        ticket.renewAsync(Duration.ofSeconds(250));
        ticket.lossOnly().join();
    }

    @Test
    void aLossPreventsTheCommitButAStopRequestDoesNot(TestServer server, TicketBroker other) {
        application(server, DefaultOrder.class).run(context -> {
            Account account = context.getBean(Account.class);
            assertThatThrownBy(() -> account.inTransaction(() -> revoke(account.deposit(), other)))
                    .isInstanceOf(TicketException.class);
            account.inTransaction(() -> account.deposit().requestStop());
            assertThat(account.balance()).isOne();
        });
    }
}
