"""Work that outlives its block or term is signalled before the release. The lifecycle test covers polling threads."""

import asyncio
import concurrent.futures
import contextlib
import functools
import io
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

import pytest
import ticketing
from holders import FORMS, block_of, cancel_block
from support import TIMEOUT, Server, eventually, is_free, python, stdout_of
from test_asyncio import eventually_async
from test_elector import Form, each_form
from ticketing import Leadership


def record_signal(ticket: Any) -> list[bool]:
    """Returns a list to which `on_lost` appends whether the lock is still held."""
    calls: list[bool] = []
    ticket.on_lost(lambda: calls.append(ticket.remaining() > 0))
    return calls


@pytest.fixture(autouse=True)
def patient_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ticketing._loss.CALLBACK_WAIT_SECS", TIMEOUT, raising=False)


@pytest.mark.parametrize("form", FORMS)
def test_failed_block_signals_first(broker: ticketing.TicketBroker, form: str) -> None:
    with pytest.raises(KeyError), block_of(broker, form) as ticket:
        calls = record_signal(ticket)
        raise KeyError
    assert calls == [True] and ticket.is_lost() and not ticket.loss_only.is_lost() and is_free(broker, "k")


@pytest.mark.parametrize("form", FORMS)
async def test_failed_async_block_signals_first_and_keeps_its_error(broker: ticketing.TicketBroker, form: str) -> None:
    task = asyncio.current_task()
    assert task is not None
    with pytest.raises(KeyError):
        async with block_of(broker, form) as ticket:
            calls = record_signal(ticket)
            ticket.on_lost(task.cancel)
            raise KeyError
    await asyncio.sleep(0)
    assert calls == [True] and ticket.is_lost() and not ticket.loss_only.is_lost() and is_free(broker, "k")


async def test_failed_async_block_does_not_swallow_a_cancellation(broker: ticketing.TicketBroker) -> None:
    async def fail() -> None:
        async with broker.hold("k") as ticket:
            ticket.on_lost(task.cancel)
            asyncio.get_running_loop().call_soon(task.cancel)
            raise KeyError

    task = asyncio.create_task(fail())
    await asyncio.gather(task, return_exceptions=True)
    assert task.cancelled()
    await eventually_async(lambda: is_free(broker, "k"))


def test_hung_callback_does_not_hold_the_lock(broker: ticketing.TicketBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ticketing._loss.CALLBACK_WAIT_SECS", 0.05)
    finish = threading.Event()
    with pytest.raises(KeyError), broker.hold("k") as ticket:
        ticket.on_lost(finish.wait)
        raise KeyError
    assert is_free(broker, "k")
    finish.set()


def test_failed_block_still_reports_an_unobserved_loss(broker: ticketing.TicketBroker) -> None:
    with pytest.raises(KeyError), broker.hold("k") as ticket:
        broker.release_sync("k", ticket.token)
        raise KeyError
    assert ticket.loss_only.is_lost()


def test_signal_of_a_successful_block_is_final(broker: ticketing.TicketBroker) -> None:
    with broker.hold("k") as ticket:
        assert not ticket.is_lost()
    broker.close_sync()
    assert not ticket.is_lost()


@pytest.mark.parametrize("ending", ["failure", "cancellation"])
async def test_untracked_thread_is_signalled(broker: ticketing.TicketBroker, ending: str) -> None:
    tickets: list[ticketing.Ticket] = []
    jobs: list[concurrent.futures.Future[bool]] = []

    @contextlib.asynccontextmanager
    async def block() -> AsyncIterator[None]:
        async with broker.hold("k") as ticket:
            tickets.append(ticket)
            yield

    async def body() -> None:
        jobs.append(pool.submit(tickets[0].lost_sync, TIMEOUT))
        await eventually_async(jobs[0].running)
        await asyncio.wait_for(asyncio.wrap_future(jobs[0]), 0 if ending == "failure" else None)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        if ending == "failure":
            with pytest.raises(asyncio.TimeoutError):
                async with block():
                    await body()
        else:
            await cancel_block(block(), body, lambda: jobs[0].running())
        assert jobs[0].result(TIMEOUT)


class Interrupt(BaseException):
    """Like `gevent.Timeout`."""


@each_form
@pytest.mark.parametrize("ending", ["return", "failure", "interrupt", "step down"])
async def test_every_term_ends_with_a_signal_and_a_new_campaign(
    broker: ticketing.TicketBroker, form: Form, ending: str, caplog: pytest.LogCaptureFixture
) -> None:
    terms: list[tuple[Leadership, list[bool]]] = []

    def lead(leadership: Leadership) -> None:
        terms.append((leadership, record_signal(leadership)))
        if ending == "step down":
            leadership.step_down()
            assert leadership.should_stop() and not is_free(broker, "k")
        elif ending != "return":
            raise Interrupt if ending == "interrupt" else KeyError

    async with broker.elector("k", "a", form(lead)):
        await eventually_async(lambda: len(terms) > 1)
    leadership, calls = terms[0]
    assert calls == [True] and leadership.is_lost() and not leadership.loss_only.is_lost()
    assert ("election function failed" in caplog.text) == (ending in ("failure", "interrupt"))


def test_exit_from_a_term_signals_although_the_loop_never_resumes(server: Server) -> None:
    script = """
        import asyncio, os, sys, ticketing

        async def lead(leadership):
            terms.append(leadership)
            sys.exit(3)

        async def main():
            ticketing.connect(sys.argv[1]).elector("k", "a", lead).start()
            await asyncio.Event().wait()

        terms = []
        try:
            asyncio.new_event_loop().run_until_complete(main())
        finally:
            os._exit(0 if terms[0].should_stop() else 1)
    """
    stdout_of(python(script, server.address))


def test_drain_timeout_bounds_the_close(server: Server, broker: ticketing.TicketBroker) -> None:
    closing = ticketing.connect(server.address, drain_timeout=2 * TIMEOUT)
    with concurrent.futures.ThreadPoolExecutor() as pool, closing.hold("k", lease=250) as ticket:
        close = pool.submit(closing.close_sync)
        assert ticket.wait_for_stop_sync(TIMEOUT) and not close.done()
        other = ticketing.connect(server.address, drain_timeout=0)
        with pytest.raises(ticketing.TicketNotHeld), other.hold("j", lease=250) as drained:
            other.close_sync()
            assert drained.loss_only.is_lost() and not is_free(broker, "j")
        ticket.release_sync()
    with pytest.raises(ticketing.TicketInvalidInput, match="drain_timeout"):
        ticketing.connect(server.address, drain_timeout=-1)


def rows(_: object) -> Iterator[int]:
    yield 1


@contextlib.contextmanager
def session(_: object) -> Iterator[None]:
    yield


async def async_rows(_: object) -> AsyncIterator[int]:
    yield 1


@contextlib.asynccontextmanager
async def async_session(_: object) -> AsyncIterator[None]:
    yield


def wrapped(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(ticket: object) -> Any:
        return function(ticket)

    return wrapper


@pytest.mark.parametrize("function", [wrapped(rows), wrapped(async_rows), session, async_session])
def test_decorator_rejects_a_wrapped_generator(broker: ticketing.TicketBroker, function: Callable[..., Any]) -> None:
    locked: Callable[[], object] = broker.hold("k")(function)
    with pytest.raises(TypeError, match="wraps a generator"):
        locked()
    assert is_free(broker, "k")


async def test_async_function_can_return_a_coroutine_with_a_warning(broker: ticketing.TicketBroker) -> None:
    @broker.hold("k")
    async def prepare(_: ticketing.Ticket) -> Awaitable[str]:
        return asyncio.sleep(0, "sent")

    with pytest.warns(ticketing.TicketWarning, match="coroutine, which runs after the release"):
        assert await (await prepare()) == "sent"


@pytest.mark.parametrize("create", [rows, async_rows, lambda _: concurrent.futures.Future(), lambda _: asyncio.Future()])
async def test_decorator_warns_of_a_deferred_result(broker: ticketing.TicketBroker, create: Callable[..., Any]) -> None:
    result = create(None)

    async def function(_: ticketing.Ticket) -> object:
        return result

    with pytest.warns(ticketing.TicketWarning, match="runs after the release") as caught:
        assert await broker.hold("k")(function)() is result
        assert await asyncio.to_thread(broker.hold("k")(lambda _: result)) is result
    assert len(caught) == 2


def test_decorator_accepts_finished_results(broker: ticketing.TicketBroker) -> None:
    @functools.wraps(rows)
    def to_list(ticket: ticketing.Ticket) -> list[int]:
        return list(rows(ticket))

    @functools.wraps(rows)
    def to_file(ticket: ticketing.Ticket) -> io.BytesIO:
        return io.BytesIO(bytes(rows(ticket)))

    finished = concurrent.futures.Future[int]()
    finished.set_result(1)
    assert broker.hold("k")(lambda _: finished)() is finished
    assert broker.hold("k")(to_list)() == [1]
    assert broker.hold("k")(to_file)().read() == b"\1"


def test_elector_reports_a_wrapped_generator(broker: ticketing.TicketBroker, caplog: pytest.LogCaptureFixture) -> None:
    with broker.elector("k", "a", wrapped(rows)):
        eventually(lambda: "wraps a generator" in caplog.text)
