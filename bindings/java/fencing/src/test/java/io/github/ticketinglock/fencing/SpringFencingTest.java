package io.github.ticketinglock.fencing;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NESTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;

import com.zaxxer.hikari.HikariDataSource;
import io.github.ticketinglock.Fencing;
import io.github.ticketinglock.FencingException;
import io.github.ticketinglock.Grant;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.hibernate.Session;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The guard in transactions that Spring manages. */
@ParameterizedClass
@EnumSource(
        value = Driver.class,
        names = {"POSTGRESQL", "MARIADB"})
@Timeout(120)
class SpringFencingTest {
    private static final List<Grant> STALE = List.of(new Grant("a", 8, 1, "0".repeat(32), Duration.ZERO));
    private static final List<Grant> CURRENT = List.of(new Grant("a", 9, 1, "0".repeat(32), Duration.ZERO));

    @Parameter
    Driver driver;

    private final HikariDataSource pool = new HikariDataSource();
    private final JdbcTemplate jdbc = new JdbcTemplate(pool);
    private final TransactionTemplate transaction = new TransactionTemplate(new JdbcTransactionManager(pool));

    @BeforeEach
    void createDatabase(@TempDir Path directory) throws SQLException {
        pool.setJdbcUrl(driver.createDatabase(directory));
        pool.setMaximumPoolSize(2);
        // A timeout cannot interrupt a deadlocked statement.
        pool.addDataSourceProperty("socketTimeout", driver == Driver.POSTGRESQL ? "60" : "60000");
        jdbc.execute(Fencing.schema(driver.database));
        jdbc.update("INSERT INTO ticketing_fence VALUES ('a', ?, 9)", "0".repeat(32));
        jdbc.execute("CREATE TABLE notes (note varchar(40))");
    }

    @AfterEach
    void disconnect() {
        pool.close();
    }

    @Test
    void aCaughtRejectionPreventsTheCommit() {
        List<Executable> guards = List.of(
                this::guard,
                () -> Fencing.guard(DataSourceUtils.getConnection(pool), STALE),
                () -> Fencing.guard(new TransactionAwareDataSourceProxy(pool).getConnection(), STALE));
        for (Executable guard : guards) {
            assertThrows(UnexpectedRollbackException.class, () -> writeAround(transaction, guard));
        }
        assertEquals(List.of(), notes());
    }

    @Test
    void aCaughtRejectionPreventsTheCommitOfJpa() {
        var factory = new LocalContainerEntityManagerFactoryBean();
        factory.setDataSource(pool);
        factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
        factory.setPackagesToScan(getClass().getPackageName());
        factory.afterPropertiesSet();
        try (var managers = factory.getObject()) {
            var jpa = new TransactionTemplate(new JpaTransactionManager(managers));
            Executable throughHibernate = () -> SharedEntityManagerCreator.createSharedEntityManager(managers)
                    .unwrap(Session.class)
                    .doWork(connection -> Fencing.guard(connection, STALE));
            assertThrows(FencingException.class, () -> writeAround(jpa, this::guard));
            assertThrows(FencingException.class, () -> writeAround(jpa, throughHibernate));
            jpa.executeWithoutResult(status -> write("next"));
        }
        assertEquals(List.of("next"), notes());
    }

    /** Like that of JPA, this transaction manager does not read the mark on the holder. */
    @Test
    void aChangedConnectionHolderStillPreventsTheCommit() throws SQLException {
        var other = new TransactionTemplate(new JdbcTransactionManager(new DelegatingDataSource(pool)));
        try (Connection connection = pool.getConnection()) {
            connection.setAutoCommit(false);
            TransactionSynchronizationManager.bindResource(pool, new ConnectionHolder(connection) {
                @Override
                protected boolean isTransactionActive() {
                    throw new UnsupportedOperationException();
                }
            });
            try {
                assertThrows(
                        FencingException.class,
                        () -> other.executeWithoutResult(status -> assertThrows(FencingException.class, this::guard)));
            } finally {
                TransactionSynchronizationManager.unbindResource(pool);
            }
        }
    }

    /** Fails if Spring changes the protected method that {@code SpringConnectionHolder} calls. */
    @Test
    void aRejectionRollsBackOnlyTheInnerTransaction() {
        for (int propagation : new int[] {PROPAGATION_NESTED, PROPAGATION_REQUIRES_NEW}) {
            TransactionTemplate inner = template(propagation);
            transaction.executeWithoutResult(status -> {
                write("outer");
                assertThrows(FencingException.class, () -> inner.executeWithoutResult(nested -> guard()));
                assertThrows(UnexpectedRollbackException.class, () -> writeAround(inner, this::guard));
            });
        }
        assertEquals(List.of("outer", "outer"), notes());
    }

    @Test
    void aRejectionOnAnotherConnectionDoesNotAffectTheTransaction() throws SQLException {
        try (Connection other = pool.getConnection()) {
            other.setAutoCommit(false);
            writeAround(transaction, () -> Fencing.guard(other, STALE));
        }
        assertEquals(List.of("after", "before"), notes());
    }

    @Test
    void aGuardThatWouldWaitForItsOwnThreadIsRejected() {
        TransactionTemplate inner = template(PROPAGATION_REQUIRES_NEW);
        transaction.executeWithoutResult(status -> {
            guard(CURRENT);
            guard(CURRENT);
            template(PROPAGATION_NESTED).executeWithoutResult(nested -> nested.setRollbackOnly());
            FencingException error =
                    assertThrows(FencingException.class, () -> inner.executeWithoutResult(it -> guard(CURRENT)));
            assertTrue(error.getMessage().contains("REQUIRES_NEW"), error.getMessage());
            assertThrows(UnexpectedRollbackException.class, () -> writeAround(inner, () -> guard(CURRENT)));
            write("outer");
        });
        assertEquals(List.of("outer"), notes());
    }

    @Test
    void aNewTransactionCanGuardAFenceThatItsThreadHasNotLocked() {
        jdbc.execute(Fencing.schema(driver.database, "other_fence"));
        TransactionTemplate inner = template(PROPAGATION_REQUIRES_NEW);
        transaction.executeWithoutResult(status -> {
            inner.executeWithoutResult(it -> guard(CURRENT));
            guard(CURRENT);
            inner.executeWithoutResult(it -> guard(List.of(new Grant("b", 9, 1, "0".repeat(32), Duration.ZERO))));
            inner.executeWithoutResult(it -> jdbc.execute((ConnectionCallback<Void>) connection -> {
                Fencing.guard(connection, CURRENT, "other_fence");
                return null;
            }));
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    inner.executeWithoutResult(it -> guard(CURRENT));
                }
            });
        });
    }

    @Test
    void aNewTransactionCanGuardTheFenceOfAnotherSchema() {
        assumeTrue(driver == Driver.POSTGRESQL);
        jdbc.execute("CREATE SCHEMA tenant");
        jdbc.execute(Fencing.schema(driver.database, "tenant.ticketing_fence"));
        transaction.executeWithoutResult(status -> {
            guard(CURRENT);
            template(PROPAGATION_REQUIRES_NEW).executeWithoutResult(inner -> {
                jdbc.execute("SET LOCAL search_path = tenant");
                guard(CURRENT);
            });
        });
        assertEquals(1, jdbc.queryForObject("SELECT count(*) FROM tenant.ticketing_fence", int.class));
    }

    @Test
    void aReadOnlyTransactionIsReported() {
        transaction.setReadOnly(true);
        FencingException error =
                assertThrows(FencingException.class, () -> transaction.executeWithoutResult(status -> guard()));
        assertTrue(error.getMessage().contains("the transaction is read-only"), error.getMessage());
    }

    /** Ignores the rejection, as a careless application would. */
    private void writeAround(TransactionTemplate template, Executable guard) {
        template.executeWithoutResult(status -> {
            write("before");
            assertEquals(0, assertThrows(FencingException.class, guard).getSuppressed().length);
            write("after");
        });
    }

    private TransactionTemplate template(int propagation) {
        TransactionTemplate template = new TransactionTemplate(transaction.getTransactionManager());
        template.setPropagationBehavior(propagation);
        return template;
    }

    private void guard() {
        guard(STALE);
    }

    private void guard(List<Grant> grants) {
        jdbc.execute((ConnectionCallback<Void>) connection -> {
            Fencing.guard(connection, grants);
            return null;
        });
    }

    private void write(String note) {
        jdbc.update("INSERT INTO notes VALUES (?)", note);
    }

    private List<String> notes() {
        return jdbc.queryForList("SELECT note FROM notes ORDER BY note", String.class);
    }
}
