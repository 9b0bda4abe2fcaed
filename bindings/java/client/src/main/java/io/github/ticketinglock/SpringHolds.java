package io.github.ticketinglock;

import java.lang.reflect.Method;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/**
 * Rejects a hold that cannot protect its Spring transaction, and warns about one that can read stale entities. Calls
 * Spring's public API by reflection, so that this works without the starter.
 */
final class SpringHolds {
    private static final String IN_TRANSACTION = "hold called inside a transaction, so the lock would be released"
            + " before the commit: begin the transaction inside the block, or use @Locked";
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

    private final AtomicBoolean hasWarned = new AtomicBoolean();
    private final String block;
    private final Method isTransactionActive;
    private final Method isSynchronizationActive;
    private final Method isReadOnly;
    private final Method getResources;
    private final @Nullable Method isTestTransactionActive;

    private SpringHolds(Class<?> block) throws ReflectiveOperationException {
        String name = "org.springframework.transaction.support.TransactionSynchronizationManager";
        Class<?> manager = Class.forName(name, true, block.getClassLoader());
        this.block = block.getName();
        isTransactionActive = manager.getMethod("isActualTransactionActive");
        isSynchronizationActive = manager.getMethod("isSynchronizationActive");
        isReadOnly = manager.getMethod("isCurrentTransactionReadOnly");
        getResources = manager.getMethod("getResourceMap");
        isTestTransactionActive = findTestTransaction(block.getClassLoader());
    }

    /** Throws {@link IllegalStateException} if this thread's transaction would commit writes after the block's end. */
    static void check(Class<?> block) {
        BY_BLOCK.get(block).ifPresent(SpringHolds::checkThread);
    }

    private static @Nullable Method findTestTransaction(@Nullable ClassLoader loader) {
        try {
            String name = "org.springframework.test.context.transaction.TestTransaction";
            return Class.forName(name, true, loader).getMethod("isActive");
        } catch (ReflectiveOperationException | LinkageError springTestIsAbsent) {
            return null;
        }
    }

    private void checkThread() {
        if (!isTrue(isTransactionActive)) {
            warnAboutEntityManager();
        } else if (canCommitWrites()) {
            throw new IllegalStateException(IN_TRANSACTION);
        }
    }

    /**
     * In an after-commit listener, the transaction still counts as active, but its synchronization does not. A test's
     * transaction encloses all the code that it tests, including code that has no transaction in production.
     */
    private boolean canCommitWrites() {
        return isTrue(isSynchronizationActive) && !isTrue(isReadOnly) && !isTrue(isTestTransactionActive);
    }

    private static boolean isTrue(@Nullable Method query) {
        try {
            return query != null && (boolean) query.invoke(null);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException("cannot check for a Spring transaction: " + query + " failed", error);
        }
    }

    private void warnAboutEntityManager() {
        try {
            for (Object resource : ((Map<?, ?>) getResources.invoke(null)).values()) {
                if (resource.getClass().getName().equals("org.springframework.orm.jpa.EntityManagerHolder")
                        && !isUnused(resource)
                        && !hasWarned.getAndSet(true)) {
                    Log.warn(WITH_ENTITY_MANAGER + " block=" + block, null);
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
}
