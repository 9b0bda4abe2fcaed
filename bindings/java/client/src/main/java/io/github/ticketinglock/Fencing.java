package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.internal.GuardListener;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/**
 * Rejects JDBC writes from a holder whose lease has expired. Supports PostgreSQL, MySQL, MariaDB and SQLite.
 *
 * <p>Call {@code guard} first in a transaction, then write and commit. The comparison with the highest token seen, the
 * update of that token and the write are then atomic. Clients in all languages can share one fence table.
 *
 * <p>The supported drivers are pgJDBC, sqlite-jdbc, and the MariaDB and MySQL connectors. With a transaction manager,
 * pass the connection of the current transaction, and release the lock only after the commit.
 *
 * <p>In a Spring transaction, a rejection prevents the commit even if you catch it, although {@code Propagation.NESTED}
 * rolls back only to its savepoint. The commit throws {@code UnexpectedRollbackException}, or with JPA the
 * {@link FencingException}. With JTA, let the rejection propagate. A guard under {@code REQUIRES_NEW} fails as
 * {@code UNUSABLE_FENCE} if the suspended transaction has guarded the same key with the same table name and schema,
 * because it would wait for its own thread.
 */
public final class Fencing {
    private static final String DEFAULT_TABLE = "ticketing_fence";

    private Fencing() {}

    /**
     * Returns the statement that creates the fence table {@code ticketing_fence}, for a migration.
     *
     * @param database {@code postgresql}, {@code mysql}, {@code mariadb} or {@code sqlite}
     * @throws TicketException {@code INVALID_INPUT} for another database
     */
    public static String schema(String database) {
        return Native.call("fence_schema", requireNonNull(database, "database"), null)
                .text();
    }

    /**
     * Like {@link #schema(String)}, for the table {@code name} or {@code schema.name}. Each part is 1 to 63 of
     * {@code a-z}, {@code 0-9} and {@code _}.
     */
    public static String schema(String database, String table) {
        return Native.call("fence_schema", requireNonNull(database, "database"), requireNonNull(table, "table"))
                .text();
    }

    /**
     * Checks every lock against its fence, in key order. The rows stay locked until the transaction ends. A shared
     * lock is checked by its {@linkplain Ticket#generation generation}, and a permit also by its slot.
     *
     * @throws FencingException if the write must not proceed; the transaction is rolled back, and one that Spring
     *     manages can no longer commit
     * @throws SQLException an error of the driver, such as a deadlock; the caller must roll back
     * @throws TicketException {@code INVALID_INPUT} for an unsupported database or a lock without a fencing domain
     */
    public static void guard(Connection connection, LockHandle locks) throws SQLException {
        guard(connection, requireNonNull(locks, "locks").grants());
    }

    /** Like {@link #guard(Connection, LockHandle)}, for at least one grant. */
    public static void guard(Connection connection, Collection<Grant> grants) throws SQLException {
        check(connection, grants, null);
    }

    /** Like {@link #guard(Connection, Collection)}, with {@linkplain #schema(String, String) another table}. */
    public static void guard(Connection connection, Collection<Grant> grants, String table) throws SQLException {
        check(connection, grants, requireNonNull(table, "table"));
    }

    private static void check(Connection connection, Collection<Grant> grants, @Nullable String table)
            throws SQLException {
        List<Grant> claims = TicketBroker.copy(grants, "grants");
        boolean inTransaction = !requireNonNull(connection, "connection").getAutoCommit();
        String database = connection.getMetaData().getDatabaseProductName().toLowerCase(Locale.ROOT);
        String fence = table == null ? DEFAULT_TABLE : table;
        FencingException deadlock = inTransaction ? SpringGuards.findDeadlock(connection, fence, claims) : null;
        if (deadlock != null) {
            throw reject(connection, deadlock);
        }
        // The first row of each statement, or null if it failed.
        List<@Nullable List<@Nullable String>> responses = new ArrayList<>();
        List<SQLException> failures = new ArrayList<>();
        while (true) {
            List<String> errors = failures.stream().map(SQLException::toString).toList();
            Reply step = Native.call("fence_step", database, table, claims, inTransaction, errors, responses);
            switch (step.text()) {
                case "accept" -> {
                    SpringGuards.record(connection, fence, claims);
                    GuardListener listener = GuardListener.CURRENT.get();
                    if (listener != null) {
                        listener.onAccepted(claims);
                    }
                    return;
                }
                case "execute" -> {
                    try {
                        responses.add(execute(connection, step));
                    } catch (SQLException failure) {
                        // The core may find a more helpful cause, such as a missing table.
                        failures.add(failure);
                        responses.add(null);
                    }
                }
                case "reject" -> {
                    FencingException rejection = new FencingException(step);
                    throw inTransaction ? reject(connection, rejection) : rejection;
                }
                default -> throw failures.get(0);
            }
        }
    }

    /** Returns the columns of the first row, or an empty list if there is none. */
    private static List<@Nullable String> execute(Connection connection, Reply step) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(step.text())) {
            boolean returnsRow = step.flag();
            for (int index = 1; !step.isEmpty(); index++) {
                String value = step.text();
                boolean isBinary = step.flag();
                if (isBinary) {
                    statement.setBytes(index, value.getBytes(StandardCharsets.UTF_8));
                } else {
                    statement.setString(index, value);
                }
            }
            if (!returnsRow) {
                statement.executeUpdate();
                return List.of();
            }
            try (ResultSet rows = statement.executeQuery()) {
                List<@Nullable String> row = new ArrayList<>();
                int columns = rows.next() ? rows.getMetaData().getColumnCount() : 0;
                for (int column = 1; column <= columns; column++) {
                    row.add(rows.getString(column));
                }
                return row;
            }
        }
    }

    private static FencingException reject(Connection connection, FencingException rejection) {
        if (!SpringTransactions.preventCommit(connection, rejection)) {
            rollBack(connection, rejection);
        }
        return rejection;
    }

    /** A container-managed connection forbids the rollback. Its container rolls back when it sees the rejection. */
    private static void rollBack(Connection connection, FencingException rejection) {
        try {
            connection.rollback();
        } catch (SQLException failure) {
            rejection.addSuppressed(failure);
        }
    }
}
