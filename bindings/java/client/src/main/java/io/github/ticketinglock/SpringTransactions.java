package io.github.ticketinglock;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;

/**
 * Reports a rejection to the Spring transaction that owns a connection. After a plain JDBC rollback, Spring would
 * commit later writes, and fail to find its savepoints.
 *
 * <p>Calls Spring's public API by reflection, so that this works without the starter or a dependency on Spring.
 */
final class SpringTransactions {
    private static final String SYNCHRONIZATION = "org.springframework.transaction.support.TransactionSynchronization";

    private final Class<?> managerType;
    private final Class<?> synchronizationType;
    private final Class<?> holderType;

    private SpringTransactions() throws ClassNotFoundException {
        managerType = load(SYNCHRONIZATION + "Manager");
        synchronizationType = load(SYNCHRONIZATION);
        holderType = load("org.springframework.jdbc.datasource.ConnectionHolder");
    }

    /**
     * Prevents the commit of this thread's Spring transaction, if the connection takes part in one.
     *
     * @return whether the caller must leave the rollback to Spring
     */
    static boolean preventCommit(Connection connection, FencingException rejection) {
        try {
            return new SpringTransactions().reject(connection, rejection);
        } catch (ClassNotFoundException springIsAbsent) {
            return false;
        } catch (ReflectiveOperationException | SQLException | RuntimeException failure) {
            rejection.addSuppressed(failure);
            return false;
        }
    }

    private boolean reject(Connection connection, FencingException rejection)
            throws ReflectiveOperationException, SQLException {
        Method getResourceMap = managerType.getMethod("getResourceMap");
        for (Object resource : ((Map<?, ?>) getResourceMap.invoke(null)).values()) {
            if (!holds(resource, connection)) {
                continue;
            }
            holderType.getMethod("setRollbackOnly").invoke(resource);
            // Only the JDBC transaction manager reads that mark.
            if (CompatSpring.isJdbcTransaction(holderType, resource)) {
                return true;
            }
            if ((boolean) managerType.getMethod("isActualTransactionActive").invoke(null)) {
                throwBeforeCommit(rejection);
            }
        }
        return false;
    }

    private boolean holds(Object resource, Connection connection) throws ReflectiveOperationException, SQLException {
        Method getConnectionHandle = holderType.getMethod("getConnectionHandle");
        if (!holderType.isInstance(resource) || getConnectionHandle.invoke(resource) == null) {
            return false;
        }
        Connection held = (Connection) holderType.getMethod("getConnection").invoke(resource);
        return held == connection || target(held) == target(connection);
    }

    /** Spring's proxies unwrap to themselves, but their metadata refers to the pool's connection. */
    private static Connection target(Connection connection) throws SQLException {
        return connection.getMetaData().getConnection().unwrap(Connection.class);
    }

    /** Every transaction manager, including that of JPA, rolls back if a synchronization throws. */
    private void throwBeforeCommit(FencingException rejection) throws ReflectiveOperationException {
        InvocationHandler handler = (proxy, method, arguments) -> switch (method.getName()) {
            case "beforeCommit" -> throw rejection;
            case "equals" -> proxy == arguments[0];
            case "hashCode", "toString" -> method.invoke(rejection);
            default -> InvocationHandler.invokeDefault(proxy, method, arguments);
        };
        Class<?>[] interfaces = {synchronizationType};
        Object veto = Proxy.newProxyInstance(synchronizationType.getClassLoader(), interfaces, handler);
        managerType.getMethod("registerSynchronization", synchronizationType).invoke(null, veto);
    }

    /** In a servlet container, the SDK can be in a shared class loader that does not see the application's Spring. */
    private static Class<?> load(String name) throws ClassNotFoundException {
        try {
            return Class.forName(name, true, Thread.currentThread().getContextClassLoader());
        } catch (ClassNotFoundException notInContext) {
            return Class.forName(name);
        }
    }
}
