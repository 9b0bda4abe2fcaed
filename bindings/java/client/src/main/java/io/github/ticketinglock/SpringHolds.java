package io.github.ticketinglock;

import java.lang.reflect.Method;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Warns about a hold that cannot protect its Spring transaction. Uses reflection, so that it needs no starter. */
final class SpringHolds {
    private static final String IN_TRANSACTION = "hold called inside a transaction, so the lock is released before the"
            + " commit: begin the transaction inside the block, or use @Locked";
    private static final String WITH_ENTITY_MANAGER = "hold called with an open EntityManager, which returns entities"
            + " from before the grant and keeps its connection while it waits: set spring.jpa.open-in-view=false, or"
            + " use @Locked";

    /** Per class of block, which identifies the call site and the application's class loader. */
    private static final ClassValue<Optional<SpringHolds>> BY_BLOCK = new ClassValue<>() {
        @Override
        protected Optional<SpringHolds> computeValue(Class<?> block) {
            try {
                return Optional.of(new SpringHolds(block));
            } catch (ReflectiveOperationException | LinkageError springIsAbsent) {
                return Optional.empty();
            }
        }
    };

    private final Set<String> warnings = ConcurrentHashMap.newKeySet();
    private final String block;
    private final Method isTransactionActive;
    private final Method getResources;

    private SpringHolds(Class<?> block) throws ReflectiveOperationException {
        String name = "org.springframework.transaction.support.TransactionSynchronizationManager";
        Class<?> manager = Class.forName(name, true, block.getClassLoader());
        this.block = block.getName();
        isTransactionActive = manager.getMethod("isActualTransactionActive");
        getResources = manager.getMethod("getResourceMap");
    }

    static void check(Class<?> block) {
        BY_BLOCK.get(block).ifPresent(SpringHolds::checkThread);
    }

    private void checkThread() {
        try {
            if ((boolean) isTransactionActive.invoke(null)) {
                warnOnce(IN_TRANSACTION);
                return;
            }
            for (Object resource : ((Map<?, ?>) getResources.invoke(null)).values()) {
                if (resource.getClass().getName().equals("org.springframework.orm.jpa.EntityManagerHolder")
                        && !isUnused(resource)) {
                    warnOnce(WITH_ENTITY_MANAGER);
                }
            }
        } catch (ReflectiveOperationException | RuntimeException changed) {
            // A diagnostic must not fail the hold.
        }
    }

    /** Open-in-view binds an EntityManager to every request, which is harmless before its first query. */
    private static boolean isUnused(Object holder) {
        try {
            Object session = get(holder.getClass(), holder, "getEntityManager", "getDelegate");
            Class<?> type = Class.forName(
                    "org.hibernate.engine.spi.SessionImplementor",
                    false,
                    session.getClass().getClassLoader());
            return type.isInstance(session)
                    && (int) get(type, session, "getStatistics", "getEntityCount") == 0
                    && !(boolean)
                            get(type, session, "getJdbcCoordinator", "getLogicalConnection", "isPhysicallyConnected");
        } catch (ReflectiveOperationException notHibernate) {
            return false;
        }
    }

    /** Calls through the declared types, because their implementations need not be public. */
    private static Object get(Class<?> type, Object target, String... getters) throws ReflectiveOperationException {
        for (String getter : getters) {
            Method method = type.getMethod(getter);
            target = method.invoke(target);
            type = method.getReturnType();
        }
        return target;
    }

    private void warnOnce(String message) {
        if (warnings.add(message)) {
            Log.warn(message + " block=" + block, null);
        }
    }
}
