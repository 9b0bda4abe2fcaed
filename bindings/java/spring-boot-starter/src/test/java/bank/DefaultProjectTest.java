package bank;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatCode;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import bank.Account.Card;
import com.zaxxer.hikari.HikariDataSource;
import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.internal.GuardListener;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import io.github.ticketinglock.spring.CurrentLock;
import io.github.ticketinglock.spring.Warnings;
import jakarta.persistence.EntityManager;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The business results of HTTP requests to {@link BankApplication}. */
@ExtendWith(TicketingExtension.class)
@Timeout(240)
class DefaultProjectTest {
    private static final int REQUESTS = 40;
    private static final int POOL_SIZE = 10;
    private static final HttpClient HTTP =
            HttpClient.newBuilder().proxy(HttpClient.Builder.NO_PROXY).build();

    private static ConfigurableApplicationContext context;
    private static TicketBroker other;

    private final Bank bank = context.getBean(Bank.class);
    private final Accounts accounts = context.getBean(Accounts.class);
    private final JdbcTemplate jdbc = context.getBean(JdbcTemplate.class);
    private final long id = createAccount();
    private final String key = "account:" + id;

    @BeforeAll
    static void start(TestServer server, TicketBroker client) {
        other = client;
        context = SpringApplication.run(
                BankApplication.class,
                "--ticketing.servers=" + server.address(),
                "--server.address=127.0.0.1",
                "--server.port=0");
    }

    @AfterAll
    static void stop() {
        context.close();
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void requestsThatLookUpTheAccountLoseNoDepositAndWaitWithoutAConnection(boolean isTransactional) {
        Ticket gate = hold();
        List<CompletableFuture<Void>> requests = send(REQUESTS, () -> {
            find();
            if (isTransactional) {
                bank.deposit(id);
            } else {
                bank.depositAndSave(id);
            }
        });
        awaitWaiters(REQUESTS, requests);
        assertThat(activeConnections()).isZero();
        gate.release();
        requests.forEach(CompletableFuture::join);
        assertThat(find().balance).isEqualTo(REQUESTS);
    }

    @Test
    void transactionsThatWaitWithEveryConnectionDoNotStarveTheHolder() {
        Ticket gate = hold();
        List<CompletableFuture<Void>> requests = new ArrayList<>(send(REQUESTS, () -> bank.deposit(id)));
        awaitWaiters(REQUESTS, requests);
        requests.addAll(send(
                REQUESTS,
                () -> bank.inTransaction(() -> {
                    find();
                    bank.deposit(id);
                })));
        awaitWaiters(REQUESTS + POOL_SIZE, requests);
        assertThat(activeConnections()).isEqualTo(POOL_SIZE);
        gate.release();
        requests.forEach(CompletableFuture::join);
        assertThat(find().balance).isEqualTo(2 * REQUESTS);
    }

    @Test
    void aHoldFailsInATransactionAndWarnsOnceAfterAQuery() {
        Runnable hold =
                () -> assertThatCode(() -> other.hold(key, ticket -> null)).doesNotThrowAnyException();
        try (Warnings warnings = new Warnings(TicketBroker.class)) {
            request(hold);
            request(() -> bank.inTransaction(() ->
                    assertThatThrownBy(() -> other.hold(key, ticket -> null)).hasMessageContaining("@Locked")));
            assertThat(warnings.messages()).isEmpty();
            for (int i = 0; i < 2; i++) {
                request(() -> {
                    find();
                    hold.run();
                });
            }
            request(() -> {
                accounts.count();
                assertThatCode(() -> other.tryHold(key, ticket -> null)).doesNotThrowAnyException();
            });
            assertThat(warnings.messages())
                    .satisfiesExactly(
                            it -> assertThat(it).contains("open-in-view=false"),
                            it -> assertThat(it).contains("open-in-view=false"));
        }
    }

    @Test
    void anArgumentKeepsTheChangesFromBeforeDuringAndAfterTheCall() {
        request(() -> {
            Account account = find();
            account.note = "before";
            Card card = account.cards.get(0);
            write("UPDATE account SET balance = 10 WHERE id = ?");
            write("UPDATE card SET spent = 10, version = 1 WHERE account_id = ?");
            bank.update(id, account, it -> {
                it.balance++;
                card.spent++;
            });
            bank.inTransaction(() -> account.address.city = "Bergen");
        });
        assertThat(read("SELECT CONCAT_WS(' ', balance, note, city) FROM account WHERE id = ?"))
                .containsExactly("11 before Bergen");
        assertThat(read("SELECT spent FROM card WHERE account_id = ?")).containsExactlyInAnyOrder("11", "10");
    }

    @Test
    void aLoadedCollectionShowsTheRowsOfThePreviousHolder() {
        request(() -> {
            Account account = find();
            long removed = account.cards.get(0).id;
            jdbc.update("DELETE FROM card WHERE id = ?", removed);
            bank.update(id, account, it -> it.balance = it.cards.size());
        });
        assertThat(find().balance).isOne();
    }

    @Test
    void aRefreshKeepsAnEmbeddedObjectThatIsUnchanged() {
        request(() -> {
            Account.Address address = find().address;
            write("UPDATE account SET balance = 10 WHERE id = ?");
            bank.deposit(id);
            bank.inTransaction(() -> address.city = "Bergen");
        });
        assertThat(read("SELECT CONCAT_WS(' ', balance, city) FROM account WHERE id = ?"))
                .containsExactly("11 Bergen");
    }

    @Test
    void anUnchangedEntityKeepsItsCollectionsAndEmbeddedObjects() {
        request(() -> {
            Account account = find();
            List<Card> cards = account.cards;
            Account.Address address = account.address;
            cards.size();
            bank.update(id, null, unused -> {
                cards.remove(0);
                address.city = "Bergen";
            });
        });
        assertThat(read("SELECT id FROM card WHERE account_id = ?")).hasSize(1);
        assertThat(find().address.city).isEqualTo("Bergen");
    }

    @Test
    void changesThatARefreshWouldDropAreKeptWithAWarning() {
        try (Warnings warnings = new Warnings()) {
            request(() -> {
                Account account = find();
                account.cards.add(new Card());
                write("UPDATE account SET note = 'other' WHERE id = ?");
                bank.depositAndSave(id);
            });
            assertThat(warnings.messages()).singleElement().asString().contains("open-in-view", "depositAndSave");
        }
        request(() -> {
            Account account = find();
            write("UPDATE account SET note = 'another' WHERE id = ?");
            bank.update(id, account.address, it -> it.city = "Bergen");
        });
        assertThat(read("SELECT id FROM card WHERE account_id = ?")).hasSize(3);
        assertThat(find().address.city).isEqualTo("Bergen");
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aRefreshDoesNotConcealAVersionConflict(boolean isSameAttribute) {
        request(() -> {
            Card card = find().cards.get(0);
            if (isSameAttribute) {
                card.spent = 1;
            } else {
                card.label = "unused";
            }
            write("UPDATE card SET spent = 10, version = 1 WHERE account_id = ?");
            assertThatThrownBy(() -> bank.deposit(id)).isInstanceOf(OptimisticLockingFailureException.class);
        });
        assertThat(read("SELECT spent FROM card WHERE account_id = ?")).containsOnly("10");
    }

    @Test
    void anAccountThatThePreviousHolderDeletedIsNotFound() {
        request(() -> {
            find();
            write("DELETE FROM card WHERE account_id = ?");
            write("DELETE FROM account WHERE id = ?");
            bank.withLock(id, () -> assertThat(accounts.findById(id)).isEmpty());
        });
    }

    @Test
    void aRefreshDoesNotUndoAPendingRemoval() {
        EntityManager entities = context.getBean(EntityManager.class);
        request(() -> {
            find();
            write("UPDATE account SET note = 'other' WHERE id = ?");
            bank.inTransaction(() -> {
                entities.remove(entities.find(Card.class, firstCard()));
                bank.deposit(id);
            });
        });
        assertThat(read("SELECT id FROM card WHERE account_id = ?")).hasSize(1);
    }

    @Test
    void aDeletedEntityStaysManagedInACollectionThatTheCallerChanged() {
        request(() -> {
            find().cards.add(new Card());
            jdbc.update("DELETE FROM card WHERE id = ?", firstCard());
            bank.update(id, null, unused -> {});
        });
        assertThat(read("SELECT id FROM card WHERE account_id = ?")).hasSize(2);
    }

    @Test
    void aDeletedEntityDoesNotDetachOneThatStillExists() {
        long cardId = firstCard();
        request(() -> {
            Card card = find().cards.stream()
                    .filter(it -> it.id == cardId)
                    .findAny()
                    .orElseThrow();
            write("UPDATE card SET account_id = NULL WHERE account_id = ?");
            write("DELETE FROM account WHERE id = ?");
            bank.update(id, card, it -> it.spent++);
        });
        assertThat(jdbc.queryForObject("SELECT spent FROM card WHERE id = ?", Long.class, cardId))
                .isOne();
    }

    @Test
    void theArgumentIsRefreshedInASessionOfAnySize() {
        accounts.saveAll(Stream.generate(Account::new).limit(300).toList());
        request(() -> {
            accounts.findAll();
            Account account = find();
            write("UPDATE account SET balance = 10 WHERE id = ?");
            bank.update(id, account, it -> it.balance++);
        });
        assertThat(find().balance).isEqualTo(11);
    }

    @Test
    void aRetryAfterALossDepositsOnce() {
        AtomicInteger attempts = new AtomicInteger();
        request(() -> bank.withRetries(() -> bank.update(id, null, unused -> {
            find().balance++;
            Ticket ticket = CurrentLock.ticket();
            if (attempts.incrementAndGet() == 1) {
                other.release(key, ticket.token());
                ticket.renewAsync(Duration.ofSeconds(30));
                ticket.lossOnly().join();
                return;
            }
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    other.release(key, ticket.token());
                }
            });
        })));
        assertThat(attempts).hasValue(2);
        assertThat(find().balance).isOne();
    }

    @Test
    void aLossAfterAnInnerCommitIsNotRetriedButOneAfterAReadIs() {
        AtomicInteger attempts = new AtomicInteger();
        request(() -> bank.withRetries(() -> bank.withLock(id, () -> {
            find();
            if (attempts.incrementAndGet() > 1) {
                bank.inTransaction(() -> find().balance++);
            }
            other.release(key, CurrentLock.ticket().token());
        })));
        assertThat(attempts).hasValue(2);
        assertThat(find().balance).isOne();
    }

    @Test
    void anInnerCommitAfterALossFailsTheCall() {
        request(() -> assertThatThrownBy(() -> bank.withLock(id, () -> {
                    Ticket ticket = CurrentLock.ticket();
                    other.release(key, ticket.token());
                    ticket.renewAsync(Duration.ofSeconds(30));
                    ticket.lossOnly().join();
                    bank.inTransaction(() -> find().balance++);
                }))
                .isInstanceOf(TicketException.class));
    }

    @ParameterizedTest
    @ValueSource(longs = {1, -10})
    void aGuardShowsTheCommitOfAPausedHolder(long amount) {
        request(() -> bank.withLock(id, () -> {
            Account account = find();
            write("UPDATE account SET balance = 10 WHERE id = ?");
            guarded(() -> account.balance += amount);
        }));
        assertThat(find().balance).isEqualTo(10 + amount);
    }

    @Test
    void aGuardDoesNotConcealAVersionConflict() {
        request(() -> bank.withLock(id, () -> {
            Card card = find().cards.get(0);
            long spent = card.spent + 1;
            write("UPDATE card SET spent = 10, version = 1 WHERE account_id = ?");
            assertThatThrownBy(() -> guarded(() -> card.spent = spent))
                    .isInstanceOf(OptimisticLockingFailureException.class);
        }));
    }

    @Test
    void aGuardDoesNotConcealADeletion() {
        request(() -> bank.withLock(id, () -> {
            Account account = find();
            write("DELETE FROM card WHERE account_id = ?");
            write("DELETE FROM account WHERE id = ?");
            assertThatThrownBy(() -> guarded(() -> account.balance++))
                    .isInstanceOf(OptimisticLockingFailureException.class);
        }));
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void aGuardKeepsACollection(boolean isLoaded) {
        request(() -> bank.withLock(id, () -> {
            List<Card> cards = find().cards;
            if (isLoaded) {
                cards.size();
            }
            write("UPDATE account SET note = 'other' WHERE id = ?");
            guarded(() -> cards.add(new Card()));
        }));
        assertThat(find().note).isEqualTo("other");
        assertThat(read("SELECT id FROM card WHERE account_id = ?")).hasSize(3);
    }

    @Test
    void aGuardKeepsAnEmbeddedObject() {
        request(() -> bank.withLock(id, () -> {
            Account.Address address = find().address;
            write("UPDATE account SET city = 'Molde' WHERE id = ?");
            guarded(() -> address.city = "Bergen");
        }));
        assertThat(find().address.city).isEqualTo("Bergen");
    }

    /** The fence does not support H2, so this only reports an accepted guard. */
    private void guarded(Runnable work) {
        bank.inTransaction(() -> {
            GuardListener.CURRENT.get().onAccepted(CurrentLock.ticket().grants());
            work.run();
        });
    }

    private long createAccount() {
        Account account = new Account();
        account.cards.addAll(List.of(new Card(), new Card()));
        return accounts.save(account).id;
    }

    private Account find() {
        return accounts.findById(id).orElseThrow();
    }

    private long firstCard() {
        return jdbc.queryForObject("SELECT MIN(id) FROM card WHERE account_id = ?", Long.class, id);
    }

    /** Commits on another connection, as the previous holder would. */
    private void write(String sql) {
        assertThat(jdbc.update(sql, id)).isPositive();
    }

    private List<String> read(String sql) {
        return jdbc.queryForList(sql, String.class, id);
    }

    private Ticket hold() {
        return other.tryAcquire(key, AcquireOptions.defaults()).orElseThrow();
    }

    private void awaitWaiters(int count, List<CompletableFuture<Void>> requests) {
        await().forever()
                .failFast("a request ended", () -> requests.stream().anyMatch(CompletableFuture::isDone))
                .until(() -> other.waiters(key) == count);
    }

    private static int activeConnections() {
        return context.getBean(HikariDataSource.class).getHikariPoolMXBean().getActiveConnections();
    }

    private static void request(Runnable handler) {
        send(1, handler).get(0).join();
    }

    private static List<CompletableFuture<Void>> send(int count, Runnable handler) {
        return Stream.generate(() -> send(handler)).limit(count).toList();
    }

    private static CompletableFuture<Void> send(Runnable handler) {
        String name = UUID.randomUUID().toString();
        BankApplication.HANDLERS.put(name, handler);
        int port = context.getEnvironment().getRequiredProperty("local.server.port", Integer.class);
        HttpRequest request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/" + name))
                .POST(HttpRequest.BodyPublishers.noBody())
                .build();
        return HTTP.sendAsync(request, HttpResponse.BodyHandlers.discarding())
                .thenAccept(response -> assertThat(response.statusCode()).isEqualTo(200));
    }
}
