package io.github.ticketinglock.spring;

import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.NavigableSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ScheduledFuture;
import org.jspecify.annotations.Nullable;
import org.springframework.scheduling.SchedulingAwareRunnable;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.TriggerContext;
import org.springframework.scheduling.support.CronTrigger;

/** Passes every task to the application's scheduler, and records when each cron firing is due. */
final class TrackingScheduler implements TaskScheduler {
    private static final ThreadLocal<@Nullable Instant> DUE = new ThreadLocal<>();

    private final TaskScheduler scheduler;
    private final Map<CronJob, ScheduledFuture<?>> jobs = new ConcurrentHashMap<>();

    TrackingScheduler(TaskScheduler scheduler) {
        this.scheduler = scheduler;
    }

    /** The monotonic clock of the due times. A scheduler also waits on one, and can have its own wall clock. */
    static Instant now() {
        return Instant.EPOCH.plusNanos(System.nanoTime());
    }

    /** Returns when the firing on this thread was due, or null if there is none. */
    static @Nullable Instant currentDueTime() {
        return DUE.get();
    }

    /** Returns whether a firing is due and has not started. */
    boolean hasOverdueFiring() {
        jobs.values().removeIf(ScheduledFuture::isCancelled);
        Instant now = now();
        return jobs.keySet().stream().anyMatch(job -> job.unstarted.floor(now) != null);
    }

    @Override
    public Clock getClock() {
        return scheduler.getClock();
    }

    @Override
    public @Nullable ScheduledFuture<?> schedule(Runnable task, Trigger trigger) {
        if (!(trigger instanceof CronTrigger)) {
            return scheduler.schedule(task, trigger);
        }
        CronJob job = new CronJob(task, trigger);
        ScheduledFuture<?> future = scheduler.schedule(job, job);
        if (future != null) {
            jobs.put(job, future);
        }
        return future;
    }

    @Override
    public ScheduledFuture<?> schedule(Runnable task, Instant start) {
        return scheduler.schedule(task, start);
    }

    @Override
    public ScheduledFuture<?> scheduleAtFixedRate(Runnable task, Instant start, Duration period) {
        return scheduler.scheduleAtFixedRate(task, start, period);
    }

    @Override
    public ScheduledFuture<?> scheduleAtFixedRate(Runnable task, Duration period) {
        return scheduler.scheduleAtFixedRate(task, period);
    }

    @Override
    public ScheduledFuture<?> scheduleWithFixedDelay(Runnable task, Instant start, Duration delay) {
        return scheduler.scheduleWithFixedDelay(task, start, delay);
    }

    @Override
    public ScheduledFuture<?> scheduleWithFixedDelay(Runnable task, Duration delay) {
        return scheduler.scheduleWithFixedDelay(task, delay);
    }

    private final class CronJob implements SchedulingAwareRunnable, Trigger {
        /** A scheduler with a thread per firing computes the next time before the current firing starts. */
        private final NavigableSet<Instant> unstarted = new ConcurrentSkipListSet<>();

        private final Runnable task;
        private final Trigger trigger;

        CronJob(Runnable task, Trigger trigger) {
            this.task = task;
            this.trigger = trigger;
        }

        @Override
        public @Nullable Instant nextExecution(TriggerContext context) {
            Instant next = trigger.nextExecution(context);
            if (next != null) {
                // A task decorator can drop firings.
                if (unstarted.size() > 1) {
                    unstarted.pollFirst();
                }
                unstarted.add(now().plus(Duration.between(context.getClock().instant(), next)));
            }
            return next;
        }

        @Override
        public void run() {
            // The scheduler reads its clock separately, so a firing can start slightly early.
            Instant overdue = unstarted.floor(now());
            Instant due = overdue != null ? overdue : unstarted.pollFirst();
            if (due != null) {
                unstarted.headSet(due, true).clear();
            }
            DUE.set(due);
            try {
                task.run();
            } finally {
                DUE.remove();
            }
        }

        @Override
        public boolean isLongLived() {
            return task instanceof SchedulingAwareRunnable aware && aware.isLongLived();
        }

        /** Selects the scheduler of {@code @Scheduled(scheduler = ...)}. */
        @Override
        public @Nullable String getQualifier() {
            return task instanceof SchedulingAwareRunnable aware ? aware.getQualifier() : null;
        }

        @Override
        public String toString() {
            return task.toString();
        }
    }
}
