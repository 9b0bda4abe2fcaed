package io.github.ticketinglock.fencing;

import static io.github.ticketinglock.FencingException.Kind.FOREIGN_DOMAIN;
import static io.github.ticketinglock.FencingException.Kind.NO_TRANSACTION;
import static io.github.ticketinglock.FencingException.Kind.STALE_TOKEN;
import static io.github.ticketinglock.FencingException.Kind.UNUSABLE_FENCE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Fencing;
import io.github.ticketinglock.FencingException;
import io.github.ticketinglock.Grant;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.Tickets;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;

@ParameterizedClass
@EnumSource(Driver.class)
@ExtendWith(TicketingExtension.class)
@Timeout(120)
class FencingTest {
    private static final String DOMAIN = "0123456789abcdef".repeat(2);
    private static final long MAX_TOKEN = -1;

    @Parameter
    Driver driver;

    private String url;
    private Connection connection;

    @BeforeEach
    void createDatabase(@TempDir Path directory) throws SQLException {
        url = driver.createDatabase(directory);
        connection = connect();
        execute(Fencing.schema(driver.database));
        execute("CREATE TABLE seats (id integer PRIMARY KEY, buyer varchar(40))");
        execute("INSERT INTO seats VALUES (12, 'unsold')");
        connection.commit();
    }

    @AfterEach
    void disconnect() throws SQLException {
        connection.close();
    }

    @Test
    void onlyALowerTokenIsRejectedAcrossTheUnsignedRange() throws SQLException {
        for (long token : new long[] {7, 1L << 53, Long.MAX_VALUE, MAX_TOKEN - 1}) {
            write("first", grant("a", token));
            write("second", grant("a", token + 1));
            write("second again", grant("a", token + 1));
            FencingException error = assertRejected(STALE_TOKEN, () -> write("late", grant("a", token)));
            assertEquals(List.of("a", token, token + 1), List.of(error.key(), error.token(), error.seenToken()));
            assertEquals(List.of("second again"), query("SELECT buyer FROM seats"));
        }
    }

    @Test
    void similarKeysHaveSeparateFences() throws SQLException {
        long token = 100;
        for (String key : List.of("e", "E", "é", "?", "😀", "😁", "\\", "'", "k".repeat(128))) {
            write("buyer", grant(key, token--));
            assertEquals(
                    key,
                    assertRejected(STALE_TOKEN, () -> write("late", grant(key, 1)))
                            .key());
        }
    }

    @Test
    void aRejectionRollsBackEarlierWritesAndFences() throws SQLException {
        write("current", grant("b", 9));
        execute("UPDATE seats SET buyer = 'late'");
        assertRejected(STALE_TOKEN, () -> Fencing.guard(connection, List.of(grant("b", 8), grant("a", 8))));
        connection.commit();
        assertEquals(List.of("current"), query("SELECT buyer FROM seats"));
        assertEquals(List.of("1"), query("SELECT count(*) FROM ticketing_fence"));
    }

    @Test
    void aTokenFromAnotherDomainIsRejected() throws SQLException {
        write("current", grant("a", 9));
        Grant foreign = new Grant("a", MAX_TOKEN, 1, "f".repeat(32), Duration.ZERO);
        assertEquals(
                DOMAIN,
                assertRejected(FOREIGN_DOMAIN, () -> write("foreign", foreign)).seenDomain());
    }

    @Test
    void aLockSetFencesEveryKey(TicketBroker broker) throws Exception {
        try (Tickets both = broker.acquireAll(List.of("b", "a"), AcquireOptions.defaults())) {
            Fencing.guard(connection, both);
            assertEquals(List.of("2"), query("SELECT count(*) FROM ticketing_fence"));
            write("next", new Grant("b", MAX_TOKEN, 1, both.domain(), Duration.ZERO));
            assertEquals(
                    "b",
                    assertRejected(STALE_TOKEN, () -> Fencing.guard(connection, both))
                            .key());
        }
    }

    @Test
    void permitsAreFencedByGenerationAndSlot(TicketBroker broker) throws Exception {
        AcquireOptions permit = AcquireOptions.defaults().withLimit(2).withLease(Duration.ofSeconds(250));
        Ticket first = broker.acquire("a", permit);
        Ticket second = broker.acquire("a", permit);
        Fencing.guard(connection, second);
        write("concurrent", first.grants().get(0));

        first.release();
        Grant successor = broker.acquire("a", permit).detach();
        write("same slot", Grant.fromJson(successor.toJson()));
        assertRejected(STALE_TOKEN, () -> Fencing.guard(connection, first));
        Fencing.guard(connection, second);

        second.release();
        broker.release("a", successor.token());
        write("writer", broker.acquire("a").detach());
        assertRejected(STALE_TOKEN, () -> Fencing.guard(connection, second));
    }

    @Test
    void aMissingTableIsReportedWithItsSchema() throws SQLException {
        List<Grant> grants = List.of(grant("a", 1));
        String schema = Fencing.schema(driver.database, "other");
        FencingException error = assertRejected(UNUSABLE_FENCE, () -> Fencing.guard(connection, grants, "other"));
        assertTrue(error.getMessage().endsWith(schema), error.getMessage());
        execute(schema);
        Fencing.guard(connection, grants, "other");
        assertEquals(List.of("1"), query("SELECT count(*) FROM other"));
    }

    @Test
    void autoCommitIsRejected() throws SQLException {
        connection.setAutoCommit(true);
        FencingException error = assertRejected(NO_TRANSACTION, () -> write("unfenced", grant("a", 1)));
        assertEquals(0, error.getSuppressed().length);
    }

    @Test
    void aReadOnlyTransactionIsReported() throws SQLException {
        if (driver == Driver.SQLITE) {
            execute("PRAGMA query_only = ON");
        } else {
            connection.setReadOnly(true);
        }
        FencingException error = assertRejected(UNUSABLE_FENCE, () -> write("buyer", grant("a", 1)));
        assertTrue(error.getMessage().contains("the transaction is read-only"), error.getMessage());
    }

    @Test
    void aDriverErrorPropagates() throws SQLException {
        execute("DROP TABLE ticketing_fence");
        execute(Fencing.schema(driver.database).replace("\n)", ", CONSTRAINT no_writes CHECK (domain = ''))"));
        SQLException error = assertThrows(SQLException.class, () -> write("buyer", grant("a", 1)));
        assertTrue(error.getMessage().contains("no_writes"), error.getMessage());
    }

    @Test
    void invalidInputIsRejected() {
        List<Executable> calls = List.of(
                () -> write("no locks"),
                () -> write("empty key", grant("", 1)),
                () -> write("unpaired surrogate", grant("\ud800", 1)),
                () -> write("no domain", new Grant("a", 1, 1, null, Duration.ZERO)),
                () -> Fencing.guard(connection, List.of(grant("a", 1)), "a b"),
                () -> Fencing.schema("oracle"));
        for (Executable call : calls) {
            assertEquals(
                    TicketException.Kind.INVALID_INPUT,
                    assertThrows(TicketException.class, call).kind());
        }
    }

    @Test
    void aStaleHolderWaitsForTheNewerTransactionAndIsRejected() throws Exception {
        write("stale", grant("a", 7));
        Fencing.guard(connection, List.of(grant("a", 8)));
        FutureTask<Void> stale = new FutureTask<>(() -> {
            try (Connection other = connect()) {
                Fencing.guard(other, List.of(grant("a", 7)));
                return null;
            }
        });
        new Thread(stale).start();
        assertThrows(TimeoutException.class, () -> stale.get(500, TimeUnit.MILLISECONDS));
        connection.commit();
        Throwable error = assertThrows(ExecutionException.class, stale::get).getCause();
        assertEquals(
                STALE_TOKEN, assertInstanceOf(FencingException.class, error).kind());
    }

    @Test
    void aGuardTimesOutBehindAPausedHolderOnPostgreSql() throws SQLException {
        assumeTrue(driver == Driver.POSTGRESQL);
        try (Connection paused = connect();
                Statement statement = connection.createStatement()) {
            Fencing.guard(paused, List.of(grant("a", 7)));
            statement.execute("SET LOCAL lock_timeout = '100ms'");
            SQLException error =
                    assertThrows(SQLException.class, () -> Fencing.guard(connection, List.of(grant("a", 8))));
            assertEquals("55P03", error.getSQLState());
            paused.commit();
        }
    }

    @Test
    void theDocumentedExampleSellsUnlessALaterHolderHasWritten(TicketBroker broker) throws Exception {
        assertTrue(sell(broker, connection, "Ada"));
        assertEquals(List.of("Ada"), query("SELECT buyer FROM seats"));
        write("later", new Grant("seat:12", MAX_TOKEN, 1, "0".repeat(32), Duration.ZERO));
        assertFalse(sell(broker, connection, "late"));
        assertEquals(List.of("later"), query("SELECT buyer FROM seats"));
    }

    @Test
    void thisFileContainsTheDocumentedExample() throws IOException {
        String page = Files.readString(Path.of(System.getProperty("ticketing.root"), "docs/sdks/java.md"));
        String example = page.split("## Fencing")[1].split("```java\n")[1].split("```")[0];
        String source = Files.readString(Path.of("src/test/java/io/github/ticketinglock/fencing/FencingTest.java"));
        assertTrue(source.replaceAll("\\s", "").contains(example.replaceAll("\\s", "")), example);
    }

    static boolean sell(TicketBroker broker, Connection connection, String buyer) throws Exception {
        connection.setAutoCommit(false);
        return broker.hold("seat:12", ticket -> {
            try (PreparedStatement update = connection.prepareStatement("UPDATE seats SET buyer = ? WHERE id = 12")) {
                Fencing.guard(connection, ticket);
                update.setString(1, buyer);
                update.executeUpdate();
                connection.commit();
                return true;
            } catch (FencingException error) {
                if (error.kind() != FencingException.Kind.STALE_TOKEN) {
                    throw error;
                }
                return false; // a later holder has written
            } catch (SQLException error) {
                connection.rollback();
                throw error;
            }
        });
    }

    private static Grant grant(String key, long token) {
        return new Grant(key, token, 1, DOMAIN, Duration.ZERO);
    }

    private static FencingException assertRejected(FencingException.Kind kind, Executable call) {
        FencingException error = assertThrows(FencingException.class, call);
        assertEquals(kind, error.kind(), error.getMessage());
        return error;
    }

    private Connection connect() throws SQLException {
        Connection opened = DriverManager.getConnection(url);
        opened.setAutoCommit(false);
        return opened;
    }

    /** Runs the guard and a write in one transaction. */
    private void write(String buyer, Grant... grants) throws SQLException {
        Fencing.guard(connection, List.of(grants));
        execute("UPDATE seats SET buyer = '" + buyer + "'");
        connection.commit();
    }

    private void execute(String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
        }
    }

    /** Returns the first column. */
    private List<String> query(String sql) throws SQLException {
        try (Statement statement = connection.createStatement();
                ResultSet rows = statement.executeQuery(sql)) {
            List<String> values = new ArrayList<>();
            while (rows.next()) {
                values.add(rows.getString(1));
            }
            return values;
        }
    }
}
