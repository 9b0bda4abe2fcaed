package io.github.ticketinglock.spring;

import io.github.ticketinglock.TicketBroker;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.scheduling.annotation.SchedulingConfigurer;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import org.springframework.scheduling.config.ScheduledTaskRegistrar;

/**
 * Prevents a second run of a cron firing that waits for a scheduler thread for longer than the minimum hold.
 *
 * <p>While a firing is overdue, this queries the locks of the scheduled methods, several times per minimum hold. If a
 * lock was held, a punctual attempt would have been skipped too. Skipping every late firing instead would drop the job
 * when all instances are late, or when there is only one.
 *
 * <p>The holds of this instance's own jobs do not count: jobs that share a lock and a thread run one after the other.
 */
final class LateFirings implements SchedulingConfigurer, DisposableBean {
    private static final int QUERIES_PER_HOLD = 4;
    private static final Duration MIN_INTERVAL = Duration.ofMillis(10);

    private final LockedMethods methods;
    private final ObjectProvider<TicketBroker> broker;
    private final Map<LockedMethod, Instant> lastHeld = new ConcurrentHashMap<>();
    private final Map<LockedMethod, OwnHold> ownHolds = new ConcurrentHashMap<>();
    private final ScheduledExecutorService timer;

    /** A method's latest hold, which ends after its minimum hold. */
    private record OwnHold(String key, Instant end) {}

    LateFirings(LockedMethods methods, ObjectProvider<TicketBroker> broker) {
        this.methods = methods;
        this.broker = broker;
        CustomizableThreadFactory threads = new CustomizableThreadFactory("ticketing-firings-");
        threads.setDaemon(true);
        timer = Executors.newSingleThreadScheduledExecutor(threads);
    }

    /** Runs after the application's configurers, which can replace the scheduler. */
    @Override
    public void configureTasks(ScheduledTaskRegistrar registrar) {
        List<LockedMethod> scheduled = methods.scheduled();
        if (scheduled.isEmpty() || registrar.getScheduler() == null) {
            return;
        }
        TrackingScheduler scheduler = new TrackingScheduler(registrar.getScheduler());
        registrar.setTaskScheduler(scheduler);
        TicketBroker client = broker.getObject();
        for (LockedMethod method : scheduled) {
            long nanos = Math.max(method.hold().toNanos() / QUERIES_PER_HOLD, MIN_INTERVAL.toNanos());
            timer.scheduleWithFixedDelay(() -> query(client, scheduler, method), nanos, nanos, TimeUnit.NANOSECONDS);
        }
    }

    /** Runs or skips a call of a scheduled method. A direct call has no due time, so it only depends on the lock. */
    @Nullable
    Object run(LockedMethod method, String key, LockedCall call, MethodInvocation invocation) throws Throwable {
        Instant due = TrackingScheduler.currentDueTime();
        if (due != null && !lastHeld.getOrDefault(method, Instant.MIN).isBefore(due)) {
            return method.skip("lock \"" + key + "\": held after this firing was due");
        }
        Instant holdEnd = TrackingScheduler.now().plus(method.hold());
        ownHolds.put(method, new OwnHold(key, Instant.MAX));
        try {
            return call.run(invocation);
        } finally {
            Instant end = TrackingScheduler.now();
            if (call.hasStarted()) {
                // The margin covers the round trips of the grant and the release.
                end = later(end, holdEnd).plus(method.hold().dividedBy(QUERIES_PER_HOLD));
            }
            ownHolds.put(method, new OwnHold(key, end));
        }
    }

    @Override
    public void destroy() {
        timer.shutdownNow();
    }

    private void query(TicketBroker client, TrackingScheduler scheduler, LockedMethod method) {
        try {
            Instant now = TrackingScheduler.now();
            if (scheduler.hasOverdueFiring()) {
                String key = method.key(new Object[0]);
                client.statusAsync(key).thenAccept(status -> {
                    if (status.holders() > 0 && !isOwnHold(key, now)) {
                        lastHeld.merge(method, now, LateFirings::later);
                    }
                });
            }
        } catch (RuntimeException error) {
            // An exception would cancel the later queries. The firing itself reports an invalid key or an outage.
            LockedMethod.LOGGER.log(Level.DEBUG, "lock query failed for an overdue firing", error);
        }
    }

    private boolean isOwnHold(String key, Instant time) {
        return ownHolds.values().stream().anyMatch(it -> it.key.equals(key) && it.end.isAfter(time));
    }

    private static Instant later(Instant a, Instant b) {
        return a.isAfter(b) ? a : b;
    }
}
