package io.github.ticketinglock.fencing;

import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The tested JDBC drivers. Both MySQL drivers connect to MariaDB. */
enum Driver {
    POSTGRESQL("postgresql"),
    MARIADB("mariadb"),
    MYSQL("mariadb"),
    SQLITE("sqlite");

    final String database;

    Driver(String database) {
        this.database = database;
    }

    /** Creates an empty database, and returns its URL. */
    String createDatabase(Path directory) throws SQLException {
        String name = "test_" + UUID.randomUUID().toString().replace("-", "");
        return switch (this) {
            case POSTGRESQL -> create("jdbc:postgresql://127.0.0.1:%s/%s?user=test", "postgres", name);
            case MARIADB -> create("jdbc:mariadb://127.0.0.1:%s/%s?user=root&sslMode=disable", "", name);
            case MYSQL -> create("jdbc:mysql://127.0.0.1:%s/%s?user=root", "", name);
            case SQLITE -> "jdbc:sqlite:" + directory.resolve(name) + "?busy_timeout=60000&synchronous=off";
        };
    }

    private String create(String url, String existing, String name) throws SQLException {
        String ports = System.getenv().getOrDefault("TICKETING_DATABASES", "");
        Matcher port = Pattern.compile('"' + database + "\": (\\d+)").matcher(ports);
        if (!port.find()) {
            throw new IllegalStateException("set TICKETING_DATABASES to the output of tests/support/databases.py");
        }
        try (Connection connection = DriverManager.getConnection(url.formatted(port.group(1), existing));
                Statement statement = connection.createStatement()) {
            statement.execute("CREATE DATABASE " + name);
        }
        return url.formatted(port.group(1), name);
    }
}
