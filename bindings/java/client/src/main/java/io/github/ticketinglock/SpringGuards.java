package io.github.ticketinglock;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * The fence rows that this thread's open Spring transactions have locked.
 *
 * <p>A guard of such a row under {@code REQUIRES_NEW} would wait for its own thread, which no database detects. It
 * cannot be skipped either, because the suspended transaction can lose its connection, and with it the row lock.
 */
final class SpringGuards {
    private static final ThreadLocal<@Nullable List<SpringGuards>> OPEN = new ThreadLocal<>();

    private final Connection connection;
    private final String table;
    private final List<Grant> grants;
    private final Set<Object> laterSavepoints = Collections.newSetFromMap(new IdentityHashMap<>());

    private SpringGuards(Connection connection, String table, List<Grant> grants) {
        this.connection = connection;
        this.table = table;
        this.grants = grants;
    }

    /** Records an accepted guard until its transaction ends, if Spring manages that transaction. */
    static void record(Connection connection, String table, List<Grant> grants) {
        SpringGuards guard = new SpringGuards(connection, table, grants);
        if (SpringTransactions.observe(connection, guard::onEvent)) {
            if (OPEN.get() == null) {
                OPEN.set(new ArrayList<>());
            }
            OPEN.get().add(guard);
        }
    }

    /** Returns the rejection of a guard that would deadlock, or null. */
    static @Nullable FencingException findDeadlock(Connection connection, String table, List<Grant> grants) {
        List<SpringGuards> open = OPEN.get();
        for (SpringGuards earlier : open == null ? List.<SpringGuards>of() : open) {
            for (Grant grant : grants) {
                if (earlier.covers(grant.key()) && earlier.blocks(connection, table)) {
                    String message = "lock \"%s\": another transaction of this thread has locked its fence, so this"
                            + " guard would deadlock: remove REQUIRES_NEW, or run it outside that transaction";
                    return new FencingException(
                            FencingException.Kind.UNUSABLE_FENCE,
                            message.formatted(grant.key()),
                            grant.key(),
                            grant.token());
                }
            }
        }
        return null;
    }

    private boolean covers(String key) {
        return grants.stream().anyMatch(it -> it.key().equals(key));
    }

    private boolean blocks(Connection other, String otherTable) {
        try {
            return table.equals(otherTable)
                    && !SpringTransactions.isSame(connection, other)
                    && location(connection).equals(location(other));
        } catch (SQLException closed) {
            return false;
        }
    }

    private List<@Nullable String> location(Connection owner) throws SQLException {
        // With a schema for each tenant, one unqualified name refers to several tables.
        String schema = table.contains(".") ? null : owner.getSchema();
        return Arrays.asList(owner.getMetaData().getURL(), owner.getCatalog(), schema);
    }

    /** Receives the calls of a {@code TransactionSynchronization}. */
    private void onEvent(String method, @Nullable Object argument) {
        if (method.equals("savepoint")) {
            laterSavepoints.add(argument);
        }
        // Callbacks after the commit can start transactions, and they precede `afterCompletion`.
        boolean isUnlocked = method.equals("beforeCompletion")
                || method.equals("savepointRollback") && !laterSavepoints.contains(argument);
        List<SpringGuards> open = OPEN.get();
        if (isUnlocked && open != null && open.remove(this) && open.isEmpty()) {
            OPEN.remove();
        }
    }
}
