"""The elector's task and thread. The conformance scenarios cover its campaigns."""

import asyncio
import gc
import threading
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, is_free, python, stdout_of
from test_asyncio import eventually_async
from test_fork import FORK_PRELUDE
from test_greenlets import IMPORTS, PATCHES
from ticketing import Leadership

Function = Callable[[Leadership], object]
Form = Callable[[Function], Function]


def in_thread(function: Function) -> Function:
    return function


def in_task(function: Function) -> Function:
    async def lead(leadership: Leadership) -> None:
        await asyncio.to_thread(function, leadership)

    return lead


each_form = pytest.mark.parametrize("form", [in_thread, in_task])


@each_form
async def test_stop_waits_for_the_work(broker: ticketing.TicketBroker, form: Form) -> None:
    terms: list[Leadership] = []
    finish = threading.Event()

    def lead(leadership: Leadership) -> None:
        terms.append(leadership)
        finish.wait(TIMEOUT)

    async with broker.elector("k", "a", form(lead), lease=250) as elector:
        await eventually_async(lambda: bool(terms))
        for stop in (elector.stop(0.05), asyncio.to_thread(elector.stop_sync, 0.05)):
            with pytest.raises(ticketing.TicketTimeout, match="stop timed out"):
                await stop
        assert terms[0].should_stop() and elector.token == terms[0].token and not is_free(broker, "k")
        finish.set()
    assert is_free(broker, "k") and not elector.is_leader and len(terms) == 1


@each_form
async def test_next_term_waits_for_the_previous_work(server: Server, broker: ticketing.TicketBroker, form: Form) -> None:
    terms: list[Leadership] = []
    finish = threading.Event()

    def lead(leadership: Leadership) -> None:
        terms.append(leadership)
        finish.wait(TIMEOUT)

    async with broker.elector("k", "a", form(lead)) as elector:
        await eventually_async(lambda: bool(terms))
        server.force_release("k", terms[0].token)
        assert await terms[0].loss_only.lost()
        await asyncio.sleep(0.4)
        assert len(terms) == 1 and not elector.is_leader
        finish.set()
        await eventually_async(lambda: len(terms) > 1)


@each_form
async def test_function_can_fail_and_can_stop_its_elector(
    broker: ticketing.TicketBroker, form: Form, caplog: pytest.LogCaptureFixture
) -> None:
    failures, stopped = [KeyError("mine")], threading.Event()

    def lead(_: Leadership) -> None:
        if failures:
            raise failures.pop()
        elector.stop_sync()
        stopped.set()

    elector = broker.elector("k", "a", form(lead))
    async with elector:
        await eventually_async(stopped.is_set)
    assert "election function failed" in caplog.text and "KeyError: 'mine'" in caplog.text


def test_elector_survives_collection_and_ends_with_its_loop(server: Server, broker: ticketing.TicketBroker) -> None:
    started = asyncio.Event()

    async def lead(_: Leadership) -> None:
        started.set()
        await asyncio.Event().wait()

    async def main() -> None:
        async with broker.hold("k"):
            broker.elector("k", "a", lead, lease=250).start()
            await eventually_async(lambda: server.waiting() == 1)
            gc.collect()
        await eventually_async(started.is_set)
        gc.collect()
        assert not is_free(broker, "k")

    asyncio.run(main())
    assert is_free(broker, "k")


def test_misuse_is_reported(broker: ticketing.TicketBroker, caplog: pytest.LogCaptureFixture) -> None:
    untyped: Any = broker
    for function in (None, lambda _: (yield)):
        with pytest.raises(TypeError, match="function must be"):
            untyped.elector("k", "a", function)
    elector = broker.elector("k", "a", Leadership.wait_for_stop)
    with pytest.raises(RuntimeError, match="from a coroutine"):
        elector.start()

    async def main() -> None:
        async with elector:
            await eventually_async(lambda: elector.is_leader)
            with pytest.raises(ticketing.TicketInvalidInput, match="already started"):
                elector.start()
            with pytest.raises(ticketing.TicketInvalidInput, match="invalid timeout"):
                await elector.stop(-1)
            assert elector.is_leader
            with pytest.raises(RuntimeError, match="would block its event loop"):
                elector.stop_sync()

    asyncio.run(main())
    with broker.elector("k", "a", lambda leadership: leadership.wait_for_stop()):
        eventually(lambda: "returned a coroutine" in caplog.text)


def test_warnings_need_no_logging_configuration(server: Server) -> None:
    script = """
        import sys, ticketing
        with ticketing.connect(sys.argv[1]) as broker:
            elector = broker.elector("k", "a", print)
            elector.stop_sync()
            elector.stop_sync()
    """
    done = python(script, server.address)
    assert done.returncode == 0 and "before start" in done.stderr and "more than once" in done.stderr


@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
def test_greenlets(server: Server, patch: str) -> None:
    body = """
    with ticketing.connect(sys.argv[1]) as broker:
        with broker.elector("k", "a", ticketing.Leadership.wait_for_stop_sync) as elector:
            while not elector.is_leader:
                time.sleep(0.01)
    """
    stdout_of(python(body, server.address, prelude=f"{patch}\n{IMPORTS}"))


def test_elector_stays_with_the_parent_and_resigns_at_exit(server: Server, broker: ticketing.TicketBroker) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    elector = broker.elector("k", "a", ticketing.Leadership.wait_for_stop_sync, lease=250)
    elector.start()
    while not elector.is_leader:
        time.sleep(0.01)

    def child():
        assert not elector.is_leader
        elector.stop_sync()

    assert exit_code(in_child(child)) == 0 and elector.is_leader
    warnings.simplefilter("ignore", ResourceWarning)
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))
    assert is_free(broker, "k")


async def test_term_lasts_until_the_last_job_of_a_surviving_task(broker: ticketing.TicketBroker) -> None:
    is_held: list[bool] = []
    tasks: list[asyncio.Task[None]] = []

    async def jobs(leadership: Leadership) -> None:
        for _ in range(3):
            is_held.append(await asyncio.to_thread(lambda: not leadership.loss_only.lost_sync(0.1) and leadership.remaining() > 0))

    async def lead(leadership: Leadership) -> None:
        if not tasks:
            tasks.append(asyncio.create_task(jobs(leadership)))
            await asyncio.sleep(0)

    async with broker.elector("k", "a", lead):
        await eventually_async(lambda: len(is_held) == 3)
    assert all(is_held)


async def test_stop_waits_in_a_task_of_an_earlier_term(broker: ticketing.TicketBroker) -> None:
    second_term = asyncio.Event()
    tasks: list[asyncio.Task[bool]] = []

    async def stop() -> bool:
        await second_term.wait()
        await elector.stop()
        return elector.is_leader

    async def lead(_: Leadership) -> None:
        if not tasks:
            tasks.append(asyncio.create_task(stop()))
            return
        second_term.set()
        await asyncio.Event().wait()

    async with broker.elector("k", "a", lead) as elector:
        await second_term.wait()
        assert not await tasks[0]


async def test_stop_cancels_a_function_that_has_resigned(broker: ticketing.TicketBroker) -> None:
    resigned = asyncio.Event()

    async def lead(leadership: Leadership) -> None:
        await leadership.release()
        resigned.set()
        await asyncio.Event().wait()

    elector = broker.elector("k", "a", lead)
    elector.start()
    await resigned.wait()
    await elector.stop(TIMEOUT)
