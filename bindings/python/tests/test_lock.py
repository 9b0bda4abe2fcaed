"""`hold` as a context manager and decorator: results, signatures and warnings."""

import asyncio
import contextlib
import functools
import gc
import inspect
import re
import typing
import warnings
from collections.abc import Callable
from typing import Any
from unittest import mock

import click
import click.testing
import fastapi
import fastapi.testclient
import flask
import pytest
import ticketing
from holders import block_of
from support import TIMEOUT, Proxy, Server, eventually, python, stdout_of


def test_unused_lock_warns(broker: ticketing.TicketBroker, key: str) -> None:
    with pytest.warns(ticketing.TicketWarning, match=rf"lock '{key}' was never acquired.*broker\.hold\("):
        broker.hold(key)
    with warnings.catch_warnings():
        warnings.simplefilter("error", ticketing.TicketWarning)
        stored = broker.hold(key)
        with broker.hold(key):
            pass
        broker.hold(key)(lambda ticket: None)
        del stored


def test_block_result_survives_an_unconfirmed_release(
    proxy: Proxy, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    with ticketing.TicketBroker(proxy.address) as broker:

        @broker.hold(key, lease=20)
        def sell(ticket: ticketing.Ticket) -> str:
            proxy.close()
            return "sold"

        assert sell() == "sold"
    eventually(lambda: key in caplog.text)


@pytest.mark.parametrize("form", ["fixed", "campaign", "ticket"])
@pytest.mark.parametrize("fails", [False, True])
async def test_loss_fails_a_block_but_does_not_replace_its_exception(
    broker: ticketing.TicketBroker, form: str, fails: bool, caplog: pytest.LogCaptureFixture
) -> None:
    def work(ticket: ticketing.Ticket) -> None:
        broker.release_sync("k", ticket.token)
        if fails:
            raise KeyError("mine")

    def block() -> None:
        with block_of(broker, form) as ticket:
            work(ticket)

    with pytest.raises(KeyError if fails else ticketing.TicketNotHeld):
        await asyncio.to_thread(block)
    with pytest.raises(KeyError if fails else ticketing.TicketNotHeld):
        async with block_of(broker, form) as ticket:
            work(ticket)
    eventually(lambda: caplog.text.count('lock was lost while its block was running key="k"') >= 2)


class Reports:
    """A class whose methods take the lock."""

    def __init__(self, broker: ticketing.TicketBroker, key: str) -> None:
        self.name = "reports"
        self.write = broker.hold(key)(self._write)

    def _write(self, ticket: ticketing.Ticket, title: str) -> tuple[str, str, int]:
        return self.name, title, ticket.token


def test_decorated_methods(broker: ticketing.TicketBroker, key: str) -> None:
    class Own:
        name = "own"

        @staticmethod
        @broker.hold(key)
        def static_method(ticket: ticketing.Ticket, title: str) -> tuple[str, bool]:
            return title, ticket.remaining() > 0

        @broker.hold(key)
        def ticket_first(ticket: Any, self: Any, title: str) -> tuple[str, str, bool]:
            return self.name, title, ticket.remaining() > 0

    own: Any = Own()
    assert Own.static_method("Sales") == ("Sales", True)
    assert own.ticket_first("Sales") == ("own", "Sales", True)
    assert Reports(broker, key).write("Sales")[:2] == ("reports", "Sales")
    for kind in (classmethod, staticmethod):
        with pytest.raises(TypeError, match=f"below @{kind.__name__}"):
            broker.hold(key)(kind(lambda ticket: None))  # type: ignore[arg-type]


async def test_decorator_hides_the_ticket_parameter(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.hold(key)
    async def report(ticket: ticketing.Ticket, title: str, *, pages: int = 1) -> str:
        """Writes a report."""
        return title * pages

    assert str(inspect.signature(report)) == "(title: str, *, pages: int = 1) -> str"
    assert typing.get_type_hints(report) == {"title": str, "pages": int, "return": str}
    assert inspect.iscoroutinefunction(report)
    assert (report.__name__, report.__doc__) == ("report", "Writes a report.")
    assert await report("ab", pages=2) == "abab"
    # This callable has no introspectable signature.
    untyped: Callable[[], Any] = broker.hold(key)(type)
    with pytest.warns(ticketing.TicketWarning):
        assert untyped() is ticketing.Ticket


def test_fastapi_endpoint(broker: ticketing.TicketBroker, key: str) -> None:
    app = fastapi.FastAPI()

    @app.post("/report")
    @broker.hold(key)
    async def report(ticket: ticketing.Ticket, title: str, pages: int = 1) -> str:
        return f"{title} {pages + 1} {ticket.remaining() > 0}"

    @app.post("/plain/{title}")
    @broker.hold(key)
    def plain(ticket: ticketing.Ticket, title: str) -> str:
        return f"{title} {ticket.remaining() > 0}"

    client = fastapi.testclient.TestClient(app)
    assert client.post("/report?title=Sales&pages=2").json() == "Sales 3 True"
    assert client.post("/report").status_code == 422
    assert client.post("/plain/Sales").json() == "Sales True"
    parameters = client.get("/openapi.json").json()["paths"]["/report"]["post"]["parameters"]
    assert [parameter["name"] for parameter in parameters] == ["title", "pages"]


def test_flask_view_and_click_command(broker: ticketing.TicketBroker, key: str) -> None:
    app = flask.Flask(__name__)

    @app.post("/report/<title>")
    @broker.hold(key)
    def report(ticket: ticketing.Ticket, title: str) -> str:
        return f"{title} {ticket.remaining() > 0}"

    assert app.test_client().post("/report/Sales").text == "Sales True"

    @click.command()
    @click.argument("title")
    @broker.hold(key)
    def command(ticket: ticketing.Ticket, title: str) -> None:
        click.echo(f"{title} {ticket.remaining() > 0}")

    assert click.testing.CliRunner().invoke(command, ["Sales"]).output == "Sales True\n"


async def test_blocking_with_in_a_coroutine_warns(broker: ticketing.TicketBroker, key: str) -> None:
    with pytest.warns(ticketing.TicketWarning, match="use `async with`") as caught:
        with broker.hold(key):
            pass
    assert caught[0].filename == __file__
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        async with broker.hold(key):
            pass


@pytest.mark.parametrize("several", [False, True])
async def test_acquire_without_await_suggests_a_fix(broker: ticketing.TicketBroker, several: bool) -> None:
    untyped: Any = broker

    def acquire() -> Any:
        return untyped.acquire_all(["a", "b"]) if several else untyped.acquire("a")

    def block() -> None:
        with acquire():
            pytest.fail("ran without the lock")

    keys = r"\['a', 'b'\]" if several else "'a'"
    with pytest.raises(TypeError, match=f"`async with .*{keys}"):
        async with acquire():
            pytest.fail("ran without the lock")
    with pytest.raises(TypeError, match=f"`async with .*{keys}"):
        block()
    with pytest.raises(TypeError, match=f"`with .*{keys}"):
        await asyncio.to_thread(block)


UNAWAITED: dict[str, Callable[[ticketing.TicketBroker], Any]] = {
    "acquire": lambda broker: broker.acquire("k"),
    "try_acquire": lambda broker: broker.try_acquire("k"),
    "acquire_all": lambda broker: broker.acquire_all(["k"]),
    "hold.acquire": lambda broker: broker.hold("k").acquire(),
    "holds.acquire": lambda broker: broker.hold(["k"]).acquire(),
    "adopt": lambda broker: broker.adopt({}),
    "verify": lambda _: ticketing.TicketIndeterminate("unknown").verify(),
}


@pytest.mark.parametrize("name", UNAWAITED)
async def test_truth_test_of_an_unawaited_acquire_raises(broker: ticketing.TicketBroker, name: str) -> None:
    acquire = UNAWAITED[name](broker)
    for _ in range(2):
        with pytest.raises(TypeError, match=f"`{name.rpartition('.')[2]}_sync`"):
            bool(acquire)


@pytest.mark.parametrize("name", ["acquire", "try_acquire", "acquire_all", "hold.acquire"])
def test_logging_a_task_does_not_affect_its_acquire(broker: ticketing.TicketBroker, name: str) -> None:
    async def create() -> Any:
        return UNAWAITED[name](broker)

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        task = loop.create_task(asyncio.run(create()))
        assert "acquire" in repr(task)
        loop.run_until_complete(task).release_sync()
        assert "acquire" in repr(task)


async def test_unretrieved_error_of_a_collected_task_is_reported(broker: ticketing.TicketBroker) -> None:
    reports: list[str] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reports.append(repr(context["future"])))
    cycle: list[Any] = [asyncio.create_task(broker.adopt({}))]
    cycle.append(cycle)
    await asyncio.wait(cycle[:1])
    await asyncio.sleep(0)
    del cycle
    gc.collect()
    assert len(reports) == 1 and "TicketInvalidInput" in reports[0]


@pytest.mark.parametrize("keys", ["k", ["k", "j"]])
def test_taking_or_releasing_a_lock_without_a_loop_raises(broker: ticketing.TicketBroker, keys: Any) -> None:
    ticket, elector = broker.hold(keys).acquire_sync(), broker.elector("election", "a", lambda _: None)
    calls: list[tuple[Any, ...]] = [
        (broker.hold(keys).acquire,), (broker.adopt, {}), (ticketing.TicketIndeterminate("unknown").verify,),
        (ticket.release,), (broker.release, "k", 1), (elector.stop,),
    ]  # fmt: skip
    for method, *args in calls:
        assert inspect.iscoroutinefunction(method)
        with pytest.raises(RuntimeError, match=f"`{method.__name__}_sync`.*async def"):
            method(*args)
    ticket.release_sync()
    asyncio.run(broker.acquire("k")).release_sync()
    asyncio.run(broker.acquire_all(["k"])).release_sync()
    asyncio.run(broker.close())


def test_truth_test_of_a_block_raises(broker: ticketing.TicketBroker) -> None:
    for block in broker.hold("k"), broker.hold(["k"], wait=0), broker.campaign("k", "a"), broker.try_hold("k"):
        with pytest.raises(TypeError, match="alone acquires nothing: use `with broker"):
            bool(block)


@pytest.mark.parametrize("name", ["try_acquire", "hold.acquire"])
async def test_unawaited_acquire_is_a_coroutine(broker: ticketing.TicketBroker, name: str) -> None:
    acquire = functools.partial(UNAWAITED[name], broker)
    await (await asyncio.create_task(acquire())).release()
    await (await asyncio.gather(acquire()))[0].release()
    await (await asyncio.wait_for(acquire(), TIMEOUT)).release()


def test_unscoped_acquire_can_be_patched() -> None:
    with mock.patch.object(ticketing.Lock, "acquire") as patched:
        assert isinstance(patched, mock.AsyncMock)


DISCARDED = {
    "a statement": 'broker.acquire_sync("nightly")',
    "a try": 'broker.try_acquire_sync("nightly")',
    "an await": 'asyncio.run(wait("nightly"))',
    "a condition": 'if broker.acquire_sync("nightly"): pass',
    "a negated condition": 'if not broker.acquire_sync("nightly"): pass',
    "a wait": 'broker.acquire("nightly").wait_sync()',
}


@pytest.mark.parametrize("statement", DISCARDED.values(), ids=DISCARDED)
def test_discarded_ticket_warns(server: Server, statement: str) -> None:
    """The warning is shown by default, points to the caller's line, and names the key."""
    script = f"""
import asyncio, sys, ticketing
broker = ticketing.connect(sys.argv[1])
async def wait(key):
    await broker.acquire(key)
{statement}
print("the job", flush=True)
broker.close_sync()
"""
    done = python(script, server.address)
    assert (done.returncode, done.stdout) == (0, "the job\n")
    line = 5 if "asyncio" in statement else 6
    assert re.search(rf"^<string>:{line}: TicketWarning: .*'nightly'", done.stderr)
    assert len(done.stderr.splitlines()) <= 2, done.stderr


def test_stored_ticket_is_dropped_without_a_warning(server: Server) -> None:
    script = """
        import sys, ticketing
        broker = ticketing.connect(sys.argv[1])
        def job():
            ticket = broker.acquire_sync("kept")
            return len(repr(ticket)) > 0
        job()
        ticket = broker.acquire_sync("replaced")
        ticket = None
        tickets = [broker.acquire_sync("listed")]
        tickets.clear()
        broker.acquire_sync("released").release_sync()
        broker.close_sync()
    """
    assert stdout_of(python(script, server.address)) == ""


def test_decorator_rejects_a_function_whose_ticket_is_not_first(broker: ticketing.TicketBroker, key: str) -> None:
    misplaced: list[Any] = [
        lambda self, held: None,
        lambda cls, held: None,
        lambda bound_task, held: None,
        lambda request, ticket: None,
        lambda ctx, tickets: None,
    ]
    for function in misplaced:
        for lock in (broker.hold(key), broker.try_hold(key)):
            with pytest.raises(TypeError, match="passes the ticket first"):
                lock(function)
    assert broker.hold(key)(lambda ticket, tickets: (ticket.key, tickets))(7) == (key, 7)
    assert broker.hold(key)(lambda lock, tickets: (lock.key, tickets))(7) == (key, 7)
