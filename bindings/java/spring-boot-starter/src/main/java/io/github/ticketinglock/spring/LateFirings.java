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
 */
final class LateFirings implements SchedulingConfigurer, DisposableBean {
    private static final int QUERIES_PER_HOLD = 4;
    private static final Duration MIN_INTERVAL = Duration.ofMillis(10);

    private final LockedMethods methods;
    private final ObjectProvider<TicketBroker> broker;
    private final Map<LockedMethod, Instant> lastHeld = new ConcurrentHashMap<>();
    private final ScheduledExecutorService timer;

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

    /** Returns false unless this thread runs a cron firing, so a direct call only depends on the lock. */
    boolean wasHeldSinceDue(LockedMethod method) {
        Instant due = TrackingScheduler.currentDueTime();
        return due != null && !lastHeld.getOrDefault(method, Instant.MIN).isBefore(due);
    }

    @Override
    public void destroy() {
        timer.shutdownNow();
    }

    private void query(TicketBroker client, TrackingScheduler scheduler, LockedMethod method) {
        try {
            Instant now = TrackingScheduler.now();
            if (scheduler.hasOverdueFiring()) {
                client.statusAsync(method.key(new Object[0])).thenAccept(status -> {
                    if (status.holders() > 0) {
                        lastHeld.merge(method, now, (old, next) -> old.isAfter(next) ? old : next);
                    }
                });
            }
        } catch (RuntimeException error) {
            // An exception would cancel the later queries. The firing itself reports an invalid key or an outage.
            LockedMethod.LOGGER.log(Level.DEBUG, "lock query failed for an overdue firing", error);
        }
    }
}
