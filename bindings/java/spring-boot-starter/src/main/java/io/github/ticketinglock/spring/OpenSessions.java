package io.github.ticketinglock.spring;

import jakarta.persistence.EntityManager;
import java.util.ArrayList;
import java.util.List;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** Finds the persistence contexts of this thread. Requires JPA on the class path. */
final class OpenSessions {
    private static final boolean HAS_HIBERNATE =
            ClassUtils.isPresent("org.hibernate.Session", Locked.class.getClassLoader());

    /** JPA itself cannot list the entities of a persistence context. */
    private static final OpenSession OTHER_PROVIDER = (arguments, hasStarted) -> false;

    private OpenSessions() {}

    static List<OpenSession> ofThread() {
        List<OpenSession> sessions = new ArrayList<>();
        for (Object resource :
                TransactionSynchronizationManager.getResourceMap().values()) {
            if (resource instanceof EntityManagerHolder holder
                    && holder.getEntityManager().isOpen()) {
                sessions.add(of(holder.getEntityManager()));
            }
        }
        return sessions;
    }

    private static OpenSession of(EntityManager entities) {
        OpenSession session = HAS_HIBERNATE ? HibernateSession.of(entities) : null;
        return session == null ? OTHER_PROVIDER : session;
    }
}
