package io.github.ticketinglock.micrometer;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.LockEvent;
import io.github.ticketinglock.Subscription;
import io.github.ticketinglock.TicketBroker;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.Timer;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/** Records wait and hold times, losses and the connection state. Keys are never tags. Requires micrometer-core. */
public final class TicketingMetrics {
    private static final Duration[] BUCKETS = Stream.of(
                    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0)
            .map(seconds -> Duration.ofNanos(Math.round(seconds * 1e9)))
            .toArray(Duration[]::new);

    /** A registry ignores a second gauge of the same name, so its clients share one. */
    private static final Map<MeterRegistry, AtomicInteger> CONNECTED = Collections.synchronizedMap(new WeakHashMap<>());

    private final MeterRegistry registry;
    private final AtomicInteger connectedClients;
    private boolean isConnected;

    private TicketingMetrics(MeterRegistry registry) {
        this.registry = registry;
        connectedClients =
                CONNECTED.computeIfAbsent(registry, it -> it.gauge("ticketing.client.connected", new AtomicInteger()));
    }

    /** Records the metrics of a client until it or the subscription is closed. */
    public static Subscription monitor(TicketBroker broker, MeterRegistry registry) {
        TicketingMetrics metrics = new TicketingMetrics(requireNonNull(registry, "registry"));
        Subscription subscription = requireNonNull(broker, "broker").subscribe(metrics::record);
        subscription.whenDone().thenRun(() -> metrics.setConnected(false));
        return subscription;
    }

    private void record(LockEvent event) {
        Tags mode = Tags.of("ticketing.mode", event.mode());
        switch (event.kind()) {
            case "acquire" -> time("ticketing.lock.wait", mode.and("ticketing.outcome", event.outcome()), event);
            case "release" -> time("ticketing.lock.hold", mode, event);
            case "loss" ->
                registry.counter("ticketing.lock.losses", mode.and("ticketing.reason", event.outcome()))
                        .increment();
            case "connection" -> setConnected(event.outcome().equals("connected"));
            case "dropped" -> registry.counter("ticketing.events.dropped").increment(event.count());
            default -> {}
        }
    }

    private void time(String name, Tags tags, LockEvent event) {
        Timer.builder(name)
                .tags(tags)
                .serviceLevelObjectives(BUCKETS)
                .register(registry)
                .record(event.duration());
    }

    private void setConnected(boolean connected) {
        if (connected != isConnected) {
            isConnected = connected;
            connectedClients.addAndGet(connected ? 1 : -1);
        }
    }
}
