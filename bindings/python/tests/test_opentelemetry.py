"""Spans and metrics, as the OpenTelemetry SDK exports them."""

import asyncio
import threading
from typing import Any

import pytest
import ticketing
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import (
    INVALID_SPAN_CONTEXT,
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    StatusCode,
    TraceFlags,
    use_span,
)
from support import TIMEOUT, Server, block, eventually, python, stdout_of
from ticketing import TicketBroker
from ticketing.opentelemetry import instrument, uninstrument


class Sdk:
    def __init__(self, broker: TicketBroker) -> None:
        self.exporter, self.reader = InMemorySpanExporter(), InMemoryMetricReader()
        self.traces = TracerProvider(shutdown_on_exit=False)
        self.traces.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.meters = MeterProvider([self.reader], shutdown_on_exit=False)
        instrument(broker, tracer_provider=self.traces, meter_provider=self.meters)

    def spans(self, count: int) -> list[Any]:
        def acquires() -> list[Any]:
            return [span for span in self.exporter.get_finished_spans() if span.name == "ticketing.acquire"]

        eventually(lambda: len(acquires()) == count, f"{count} spans")
        return acquires()

    def points(self, name: str) -> list[Any]:
        data = self.reader.get_metrics_data()
        scopes = data.resource_metrics[0].scope_metrics if data else []
        return [p for scope in scopes for metric in scope.metrics if metric.name == name for p in metric.data.data_points]

    def expect(self, name: str, *expected: tuple[dict[str, str], int]) -> None:
        """Waits for exactly these labels, each with its sum or its number of samples."""
        points = [({f"ticketing.{k}": v for k, v in labels.items()}, value) for labels, value in expected]

        def actual() -> list[object]:
            return [(p.attributes, p.value if hasattr(p, "value") else p.count) for p in self.points(name)]

        eventually(lambda: actual() == list[object](points), f"{name} to be {points}")


def test_every_kind_of_acquire_has_a_span_under_its_caller(broker: TicketBroker) -> None:
    def body(ticket: object) -> None:
        pass

    async def use_async() -> None:
        async with broker.hold("async"), await asyncio.create_task(broker.acquire("task")):
            pass

    decorated = broker.hold("decorated")(body)
    sdk = Sdk(broker)
    with sdk.traces.get_tracer("test").start_as_current_span("request") as parent:
        with broker.acquire_sync("plain") as ticket, broker.hold("read", shared=True), broker.hold(["a", "b"]):
            decorated()
        with broker.campaign("leader", "me"):
            asyncio.run(use_async())
    decorated()
    *spans, root = sdk.spans(8)
    assert root.parent is None
    assert {(span.parent.span_id, span.kind) for span in spans} == {(parent.get_span_context().span_id, SpanKind.CLIENT)}
    modes = {span.attributes["ticketing.key"]: span.attributes["ticketing.mode"] for span in spans}
    exclusive = dict.fromkeys(["plain", "decorated", "async", "task"], "exclusive")
    assert modes == {**exclusive, "read": "shared", "a b": "multi", "leader": "election"}
    assert spans[0].attributes["ticketing.token"] == str(ticket.token)


@pytest.mark.parametrize("is_remote", [False, True])
def test_parent_keeps_its_origin(broker: TicketBroker, is_remote: bool) -> None:
    sdk = Sdk(broker)
    with use_span(NonRecordingSpan(SpanContext(1, 2, is_remote, TraceFlags(TraceFlags.SAMPLED)))):
        broker.acquire_sync("k").release_sync()
    assert sdk.spans(1)[0].parent.is_remote == is_remote


def test_metrics_have_no_keys_and_contention_is_no_error(server: Server, broker: TicketBroker, key: str) -> None:
    sdk, mode = Sdk(broker), {"mode": "exclusive"}
    sdk.expect("ticketing.client.connected", ({}, 1))
    with pytest.raises(ticketing.TicketNotHeld), broker.hold(key) as ticket:
        with pytest.raises(ticketing.TicketTimeout):
            broker.acquire_sync(key, wait=1)
        server.force_release(key, ticket.token)
        assert ticket.lost_sync(TIMEOUT)
    sdk.expect("ticketing.lock.wait", ({**mode, "outcome": "acquired"}, 1), ({**mode, "outcome": "timeout"}, 1))
    sdk.expect("ticketing.lock.hold", (mode, 1))
    sdk.expect("ticketing.lock.losses", ({**mode, "reason": "revoked"}, 1))
    [hold] = sdk.points("ticketing.lock.hold")
    assert 0.9 < hold.sum < TIMEOUT and hold.explicit_bounds[0] == 0.001

    server.process.kill()
    sdk.expect("ticketing.client.connected", ({}, 0))
    with pytest.raises(ticketing.TicketNotConnected):
        broker.acquire_sync(key, deadline=0.01)
    spans = sdk.spans(3)
    assert [span.status.status_code for span in spans] == [StatusCode.UNSET, StatusCode.UNSET, StatusCode.ERROR]
    assert spans[1].end_time - spans[1].start_time > 0.9e9


def test_recording_ends_when_it_is_replaced_removed_or_closed(broker: TicketBroker, key: str) -> None:
    replaced, removed = Sdk(broker), Sdk(broker)
    uninstrument(broker)
    closed = Sdk(broker)
    broker.acquire_sync(key).release_sync()
    asyncio.run(broker.close())
    for sdk, count in (closed, 1), (removed, 0), (replaced, 0):
        sdk.spans(count)
        sdk.expect("ticketing.client.connected", ({}, 0))


def test_subscriber_that_blocks_or_raises_affects_no_lock(
    server: Server, broker: TicketBroker, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    entered, resume, lost = threading.Event(), threading.Event(), threading.Event()

    def block_and_raise() -> int:
        entered.set()
        resume.wait()
        raise ValueError("injected fault")

    class FaultySpan(NonRecordingSpan):
        def get_span_context(self) -> Any:
            raise ValueError("injected fault")

    sdk = Sdk(broker)
    # Not a span processor, whose exceptions the SDK catches.
    vars(sdk.traces.id_generator)["generate_span_id"] = block_and_raise
    with pytest.raises(ticketing.TicketNotHeld), broker.hold(key) as ticket:
        assert entered.wait(TIMEOUT)
        ticket.renew_sync(100)
        ticket.on_lost(lost.set)
        server.force_release(key, ticket.token)
        assert lost.wait(TIMEOUT)
    with use_span(FaultySpan(INVALID_SPAN_CONTEXT)):
        broker.acquire_sync(key).release_sync()
    broker.close_sync()
    resume.set()
    sdk.expect("ticketing.lock.hold", ({"mode": "exclusive"}, 2))
    assert caplog.text.count("telemetry subscriber failed") == 1


@pytest.mark.parametrize("prelude", ["", "from gevent import monkey; monkey.patch_all()\n"], ids=["threads", "gevent"])
def test_manual_example_records_in_a_forked_child_and_flushes_at_exit(server: Server, prelude: str) -> None:
    script = """
        import os, sys, ticketing
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export

        ticketing._telemetry.FLUSH_SECS = 60  # The test must survive a stall.
        provider = TracerProvider()
        exporter = export.ConsoleSpanExporter(formatter=lambda span: span.attributes["ticketing.key"] + " ")
        provider.add_span_processor(export.BatchSpanProcessor(exporter))
        trace.set_tracer_provider(provider)
        broker = ticketing.connect(sys.argv[1])
        sys.modules["locks"] = sys.modules["__main__"]
        exec(sys.argv[2])
        if child := os.fork():
            os.waitpid(child, 0)
        broker.acquire_sync("parent" if child else "child").release_sync()
    """
    example = block("docs/sdks/python-frameworks.md", "python", "instrument(broker)")
    assert stdout_of(python(script, server.address, example, prelude=prelude)) == "child parent "
