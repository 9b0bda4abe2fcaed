package io.github.ticketinglock.spring;

import java.time.Duration;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.springframework.format.annotation.DurationFormat;
import org.springframework.format.datetime.standard.DurationFormatterUtils;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.support.CronExpression;

/** Finds the shortest time between two firings of a {@code @Scheduled} method. */
final class ScheduleInterval {
    static final Duration NONE = ChronoUnit.YEARS.getDuration();

    /** Intervals can be irregular. This many cover an hour of a dense expression, and years of a daily one. */
    private static final int FIRINGS = 4000;

    private ScheduleInterval() {}

    static Duration shortest(Set<Scheduled> schedules, UnaryOperator<String> resolver) {
        return schedules.stream()
                .map(it -> of(it, resolver))
                .min(Duration::compareTo)
                .orElse(NONE);
    }

    private static Duration of(Scheduled schedule, UnaryOperator<String> resolver) {
        String cron = resolver.apply(schedule.cron());
        if (!cron.isEmpty()) {
            return cron.equals(Scheduled.CRON_DISABLED) ? NONE : of(CronExpression.parse(cron));
        }
        ChronoUnit unit = schedule.timeUnit().toChronoUnit();
        String text = resolver.apply(schedule.fixedRateString() + schedule.fixedDelayString());
        if (!text.isEmpty()) {
            return DurationFormatterUtils.detectAndParse(text, DurationFormat.Unit.fromChronoUnit(unit));
        }
        long amount = Math.max(schedule.fixedRate(), schedule.fixedDelay());
        return amount < 0 ? NONE : Duration.of(amount, unit);
    }

    private static Duration of(CronExpression cron) {
        List<ZonedDateTime> times = Stream.iterate(
                        cron.next(ZonedDateTime.now(ZoneOffset.UTC)), Objects::nonNull, cron::next)
                .limit(FIRINGS)
                .toList();
        return IntStream.range(1, times.size())
                .mapToObj(i -> Duration.between(times.get(i - 1), times.get(i)))
                .min(Duration::compareTo)
                .orElse(NONE);
    }
}
