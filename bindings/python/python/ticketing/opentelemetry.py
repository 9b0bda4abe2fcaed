"""OpenTelemetry spans and metrics for the locks of a client."""

import concurrent.futures

from ._adapter import check_broker, require
from ._broker import TicketBroker
from ._telemetry import FLUSH_SECS, Event, Subscriber, unsubscribe
from ._ticketing import VERSION

require("opentelemetry", "opentelemetry-api")

from opentelemetry import metrics, trace  # noqa: E402
from opentelemetry.context import Context  # noqa: E402
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator  # noqa: E402

__all__ = ["instrument", "uninstrument"]

_BUCKETS_SECS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300)
# Not the global propagator: this context never leaves the process.
_PROPAGATOR = TraceContextTextMapPropagator()


def instrument(
    broker: TicketBroker,
    *,
    tracer_provider: trace.TracerProvider | None = None,
    meter_provider: metrics.MeterProvider | None = None,
) -> None:
    """Records the client's locks until it closes, also in forked children. The providers default to the global ones.

    Processors and exporters run on a background thread. A second call replaces the first.
    """
    tracer = trace.get_tracer("ticketing", VERSION, tracer_provider)
    recorder = _Recorder(tracer, metrics.get_meter("ticketing", VERSION, meter_provider))
    uninstrument(broker)
    Subscriber(broker._client, recorder.record, _capture_context)


def uninstrument(broker: TicketBroker) -> None:
    """Stops recording, and waits up to a second for pending events. Closing the client does the same."""
    concurrent.futures.wait(unsubscribe(check_broker("broker", broker)._client), FLUSH_SECS)


def _capture_context() -> str:
    headers: dict[str, str] = {}
    _PROPAGATOR.inject(headers)
    if not headers:
        return ""
    origin = "remote" if trace.get_current_span().get_span_context().is_remote else "local"
    return f"{origin} {headers['traceparent']} {headers.get('tracestate', '')}"


def _restore_context(captured: str) -> Context:
    if not captured:
        return Context()
    origin, traceparent, tracestate = captured.split(" ", 2)
    extracted = _PROPAGATOR.extract({"traceparent": traceparent, "tracestate": tracestate})
    # The propagator marks every span as remote, which samplers and backends treat as a service boundary.
    span = trace.get_current_span(extracted).get_span_context()
    parent = trace.SpanContext(span.trace_id, span.span_id, origin == "remote", span.trace_flags, span.trace_state)
    return trace.set_span_in_context(trace.NonRecordingSpan(parent), extracted)


class _Recorder:
    def __init__(self, tracer: trace.Tracer, meter: metrics.Meter) -> None:
        def histogram(name: str, description: str) -> metrics.Histogram:
            return meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=_BUCKETS_SECS)

        self._tracer = tracer
        self._wait = histogram("ticketing.lock.wait", "Duration of acquire calls")
        self._hold = histogram("ticketing.lock.hold", "Time for which locks were held")
        self._losses = meter.create_counter("ticketing.lock.losses", "{loss}", "Locks that were lost")
        self._connected = meter.create_up_down_counter("ticketing.client.connected", "{client}", "Connected clients")
        self._dropped = meter.create_counter("ticketing.events.dropped", "{event}", "Events that were not recorded")
        self._is_connected = False

    def record(self, event: Event) -> None:
        # Keys are unbounded, so they appear on spans only.
        labels = {"ticketing.mode": event.mode}
        match event.kind:
            case "acquire":
                self._record_acquire(event, {**labels, "ticketing.outcome": event.outcome})
            case "release":
                self._hold.record(event.duration_secs, labels)
            case "loss":
                self._losses.add(1, {**labels, "ticketing.reason": event.outcome})
            case "connection":
                was_connected, self._is_connected = self._is_connected, event.outcome == "connected"
                self._connected.add(self._is_connected - was_connected)
            case "dropped":
                self._dropped.add(event.dropped)
            case _:
                pass

    def _record_acquire(self, event: Event, labels: dict[str, str]) -> None:
        parent = _restore_context(event.context)
        self._wait.record(event.duration_secs, labels, parent)
        attributes = {**labels, "ticketing.key": " ".join(event.keys)}
        if event.outcome == "acquired":
            # Tokens can exceed 2^53, where backends that use JSON numbers round.
            attributes["ticketing.token"] = str(event.token)
        kind = trace.SpanKind.CLIENT
        span = self._tracer.start_span("ticketing.acquire", parent, kind, attributes, start_time=event.start_ns)
        if event.outcome not in ("acquired", "timeout", "cancelled"):
            span.set_status(trace.StatusCode.ERROR, event.outcome)
        span.end(event.start_ns + round(event.duration_secs * 1e9))
