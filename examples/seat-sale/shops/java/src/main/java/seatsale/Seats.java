package seatsale;

import com.zaxxer.hikari.HikariDataSource;
import io.github.ticketinglock.Fencing;
import io.github.ticketinglock.Ticket;
import java.net.URI;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;

/** The shop's database: PostgreSQL or SQLite. A real program needs only one of them. */
final class Seats implements AutoCloseable {
    /** {@code --no-fence} disables fencing to demonstrate the consequences. */
    private static final boolean IS_FENCED = System.getenv("NO_FENCE") == null;

    /** The pool rolls back a connection that is returned without a commit. */
    private final HikariDataSource pool = new HikariDataSource();

    Seats(String url) {
        URI uri = URI.create(url);
        if (uri.getScheme().equals("sqlite")) {
            pool.setJdbcUrl("jdbc:sqlite:" + uri.getPath() + "?busy_timeout=30000");
        } else {
            pool.setJdbcUrl("jdbc:postgresql://" + uri.getHost() + ":" + uri.getPort() + uri.getPath());
            pool.setUsername(uri.getUserInfo());
        }
        pool.setAutoCommit(false);
        pool.setMaximumPoolSize(4);
        pool.setMinimumIdle(1);
    }

    /** Returns a random unsold seat, or null if there is none. */
    Integer pickFree() throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, "SELECT id FROM seats WHERE buyer IS NULL ORDER BY random() LIMIT 1");
        }
    }

    /** The read is fenced too, so that no stale write can land between the read and the sale. */
    boolean isFree(Ticket ticket, int seat) throws SQLException {
        return fenced(ticket, "SELECT id FROM seats WHERE id = ? AND buyer IS NULL", seat) != null;
    }

    void sell(Ticket ticket, int seat, String buyer) throws SQLException {
        fenced(ticket, "UPDATE seats SET buyer = ? WHERE id = ?", buyer, seat);
    }

    @Override
    public void close() {
        pool.close();
    }

    private Integer fenced(Ticket ticket, String sql, Object... values) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            if (IS_FENCED) {
                Fencing.guard(connection, ticket);
            }
            Integer result = execute(connection, sql, values);
            connection.commit();
            return result;
        }
    }

    /** Returns the first value of the first row, or null if there is no row. */
    private static Integer execute(Connection connection, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
                statement.setObject(index + 1, values[index]);
            }
            try (ResultSet rows = statement.execute() ? statement.getResultSet() : null) {
                return rows != null && rows.next() ? rows.getInt(1) : null;
            }
        }
    }
}
