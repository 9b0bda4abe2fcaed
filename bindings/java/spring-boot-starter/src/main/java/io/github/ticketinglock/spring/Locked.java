package io.github.ticketinglock.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method under an auto-renewed, reentrant lock, whose ticket is {@link CurrentLock#ticket}. As with
 * {@code @Transactional}, the call must come from another bean.
 *
 * <p>A failed acquire throws {@link io.github.ticketinglock.TicketException}. So does a loss of the lock, unless a
 * transaction has committed under the lock during the call: the loss is then only logged, so that a retry does not
 * repeat the work. An interrupted wait throws {@link java.util.concurrent.CancellationException}. If the method fails
 * or its transaction rolls back, its ticket gets a stop request before the release.
 *
 * <p>Startup fails for a method that is private, static, final, reactive or suspending, or whose result would run after
 * the release, such as a {@code Stream}, an {@code SseEmitter} or a future without {@code @Async}. If the return type
 * hides this, the call only warns and requests a stop. Use {@link io.github.ticketinglock.TicketBroker#holdAsync} for
 * asynchronous work.
 *
 * <p>Durations have the format of Spring Boot properties, such as {@code 500ms} or {@code 2m}; the default unit is the
 * second. Text attributes can contain property placeholders. An invalid attribute fails the creation of the bean.
 *
 * <h2>Transactions</h2>
 *
 * <p>The lock is always released after the commit or rollback:
 *
 * <ul>
 *   <li>If the method is also {@code @Transactional}, the transaction starts after the grant, so waiters occupy no
 *       database connection. A loss rolls it back.
 *   <li>If the transaction starts further inside, only fencing prevents a commit after a loss.
 *   <li>If the caller has a transaction, the lock is held until that transaction completes, and a loss rolls it back. A
 *       warning is logged once per method, because the waiter occupies a connection, and its snapshot can be stale.
 * </ul>
 *
 * <p>If waiters with transactions occupy the whole connection pool, a {@code @Transactional} holder yields the lock
 * after 100 ms, and queues again with a connection. A method that never queues, or whose transaction starts further
 * inside, waits for the pool's timeout instead.
 *
 * <h2>Scheduled methods</h2>
 *
 * <p>A firing that has waited long for a scheduler thread is skipped if another instance held the lock meanwhile. The
 * starter cannot detect a wait in the queue of an {@code @Async} method, so such a firing can run twice.
 *
 * <h2>JPA entities</h2>
 *
 * <p>With open-in-view, or in the caller's transaction, JPA returns entities that it read before the grant. With
 * Hibernate, {@code @Locked} refreshes them after the grant, with one query per entity and loaded collection.
 * It detaches deleted entities, and preserves unflushed changes. A refresh replaces collections and embedded objects,
 * and updates the {@code @Version}, so get those from the entity again, and check preconditions after the fencing
 * guard.
 *
 * <p>A warning reports an entity that stays stale. The causes are:
 *
 * <ul>
 *   <li>The caller has a conflicting unflushed change or removal. With a {@code @Version}, any change conflicts.
 *   <li>An argument is a deleted entity, or an entity's collection or embedded object.
 *   <li>Detaching a deleted entity could affect another entity.
 *   <li>The context has more than 256 entities, in which case only arguments are refreshed.
 *   <li>The JPA provider is not Hibernate.
 * </ul>
 *
 * <p>The method's first guard reads the rows again, because it can have waited for a paused holder's commit. On MySQL
 * and MariaDB, that requires {@code READ COMMITTED}. By then the method may already be using the entities, so the guard
 * copies only simple attributes, such as numbers and strings, and does not call {@code @PostLoad}. If a collection, an
 * association, an embedded object or another mutable value has changed, it logs a warning instead. It also only warns
 * about an entity with a {@code @Version}, because the method may rely on the version that it has read.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Locked {
    /**
     * The lock name: a SpEL template over the parameters, such as <code>"account:#{#id}"</code>. It names one lock, so
     * a call throws {@link IllegalArgumentException} if a part is a collection, a map or an array. To lock several keys,
     * pass them to {@link io.github.ticketinglock.TicketBroker#holdAll}. To lock a collection's text as one key, write
     * <code>#{#ids.toString()}</code>. A part that is null or has no {@code toString()} also throws.
     */
    String value();

    /** The maximum time in the queue. Default: 60 s. Not for a method that is skipped if the lock is held. */
    String maxWait() default "";

    /** The lease TTL, 1 to 250 s. Default: {@code ticketing.lease}. */
    String lease() default "";

    /**
     * The minimum hold, up to the server's {@code --max-hold}. A {@code @Scheduled} method requires one that is below
     * its interval.
     *
     * <p>It also applies after a failure, so it would skip the retry of a scheduled or {@link #skipIfHeld} method. A
     * {@code @Retryable} on such a method or its class therefore fails the creation of the bean, whatever its delay.
     * Move the retry into a bean that the locked method calls.
     */
    String holdAtLeast() default "0";

    /** The maximum number of concurrent holders, 1 to 65,535. */
    int limit() default 1;

    /** Whether to acquire a read lock. Not together with a limit. */
    boolean shared() default false;

    /**
     * Whether to skip the call instead of queueing, as {@code @Scheduled} methods always do. The method must return
     * {@code void}, or an {@code Optional}, which is then empty.
     */
    boolean skipIfHeld() default false;
}
