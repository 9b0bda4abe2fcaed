package io.github.ticketinglock.micrometer;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.LockEvent;
import io.github.ticketinglock.Subscription;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.TicketException.Kind;
import io.micrometer.tracing.Span;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** Records each acquire as a span under the caller's span. Requires micrometer-tracing. */
public final class TicketingTracing {
    // An Observation cannot be backdated, and its handlers would run on the thread that holds the lock.

    private static final Set<String> EXPECTED_OUTCOMES = Set.of("acquired", "timeout", "cancelled");

    private final Tracer tracer;

    private TicketingTracing(Tracer tracer) {
        this.tracer = tracer;
    }

    /** Traces the acquires of a client until it or the subscription is closed. */
    public static Subscription trace(TicketBroker broker, Tracer tracer) {
        TicketingTracing tracing = new TicketingTracing(requireNonNull(tracer, "tracer"));
        return requireNonNull(broker, "broker").subscribe(tracing::record, tracing::traceParent);
    }

    private @Nullable String traceParent() {
        Span span = tracer.currentSpan();
        if (span == null) {
            return null;
        }
        TraceContext context = span.context();
        String flags = Boolean.TRUE.equals(context.sampled()) ? "01" : "00";
        return String.join("-", "00", context.traceId(), context.spanId(), flags);
    }

    private void record(LockEvent event) {
        if (!event.kind().equals("acquire")) {
            return;
        }
        long start = ChronoUnit.NANOS.between(Instant.EPOCH, event.start());
        Span span = childOf(event.traceParent())
                .name("ticketing.acquire")
                .kind(Span.Kind.CLIENT)
                .tag("ticketing.key", String.join(" ", event.keys()))
                .tag("ticketing.mode", event.mode())
                .tag("ticketing.outcome", event.outcome())
                .startTimestamp(start, TimeUnit.NANOSECONDS)
                .start();
        if (event.outcome().equals("acquired")) {
            span.tag("ticketing.token", Long.toUnsignedString(event.token()));
        }
        if (!EXPECTED_OUTCOMES.contains(event.outcome())) {
            Kind kind = Kind.valueOf(event.outcome().toUpperCase(Locale.ROOT));
            span.error(new TicketException(kind, event.outcome(), null));
        }
        span.end(start + event.duration().toNanos(), TimeUnit.NANOSECONDS);
    }

    private Span.Builder childOf(String traceParent) {
        String[] fields = traceParent.split("-");
        if (fields.length != 4) {
            return tracer.spanBuilder().setNoParent();
        }
        TraceContext parent = tracer.traceContextBuilder()
                .traceId(fields[1])
                .spanId(fields[2])
                .sampled(fields[3].equals("01"))
                .build();
        return tracer.spanBuilder().setParent(parent);
    }
}
