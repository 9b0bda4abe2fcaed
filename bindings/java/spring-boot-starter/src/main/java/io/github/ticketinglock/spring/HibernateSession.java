package io.github.ticketinglock.spring;

import jakarta.persistence.EntityManager;
import org.hibernate.event.spi.EventSource;
import org.hibernate.resource.jdbc.spi.LogicalConnectionImplementor;
import org.jspecify.annotations.Nullable;

/** A persistence context of Hibernate. */
record HibernateSession(EventSource session) implements OpenSession {
    /** Returns null for another JPA provider. */
    static @Nullable OpenSession of(EntityManager entities) {
        return entities.getDelegate() instanceof EventSource session ? new HibernateSession(session) : null;
    }

    @Override
    public boolean refresh(@Nullable Object[] arguments, boolean hasStarted) {
        try {
            return !needsConnection() || new EntityRefresh(session, arguments, hasStarted).run();
        } catch (LinkageError unsupportedRelease) {
            return false;
        }
    }

    @Override
    public boolean hasIdleConnection() {
        return connection().isPhysicallyConnected()
                && !session.isTransactionInProgress()
                && !connection().getResourceRegistry().hasRegisteredResources();
    }

    @Override
    public void disconnect() {
        connection().manualDisconnect();
    }

    @Override
    public void connect() {
        if (needsConnection()) {
            connection().getPhysicalConnection();
        }
    }

    @Override
    public boolean needsConnection() {
        return session.getStatistics().getEntityCount() > 0;
    }

    private LogicalConnectionImplementor connection() {
        return session.getJdbcCoordinator().getLogicalConnection();
    }
}
