"""An exception from a signal handler ends a block, at whichever step of its entry or exit it is raised."""

import asyncio
import contextlib
import functools
import itertools
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import ticketing
from holders import LEASE
from interrupts import Interrupt, interrupt_each_step
from support import TIMEOUT, Worker, eventually, is_free
from ticketing import StopEvent, TicketBroker

# Python warns of the coroutines and locks that an exception has left unused.
pytestmark = pytest.mark.filterwarnings("ignore")

LOCKS: dict[str, Callable[[TicketBroker], Any]] = {
    "hold": lambda broker: broker.hold("k", lease=LEASE),
    "set": lambda broker: broker.hold(["j", "k"], lease=LEASE, stop=StopEvent()),
    "try_hold": lambda broker: broker.try_hold("k", lease=LEASE),
    "campaign": lambda broker: broker.campaign("k", "a", lease=LEASE),
}
BLOCKS = LOCKS | {
    "ticket": lambda broker: broker.hold("k", lease=LEASE).acquire_sync(),
    "tickets": lambda broker: broker.hold(["j", "k"], lease=LEASE, stop=StopEvent()).acquire_sync(),
    "elector": lambda broker: broker.elector("k", "a", lambda term: term.wait_for_stop_sync(), LEASE),
}


def work(ticket: object, fails: bool) -> None:
    if ticket and fails:
        raise KeyError


async def work_async(ticket: object, fails: bool) -> None:
    work(ticket, fails)


def has_ended(broker: TicketBroker) -> Callable[[], bool]:
    return lambda: not any(broker.status_sync(key).holders for key in "jk")


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("form", BLOCKS)
def test_block(broker: TicketBroker, form: str, is_async: bool, fails: bool) -> None:
    def block() -> None:
        with BLOCKS[form](broker) as ticket:
            if form == "elector":
                eventually(lambda: ticket.is_leader)
            work(ticket, fails)

    async def async_block() -> None:
        async with BLOCKS[form](broker) as ticket:
            if form == "elector":
                eventually(lambda: ticket.is_leader)
            work(ticket, fails)

    def call() -> None:
        try:  # noqa: SIM105 (`suppress` would be interrupted too)
            asyncio.run(async_block()) if is_async else block()
        except KeyError:
            pass

    interrupt_each_step(call, has_ended(broker))


@pytest.mark.parametrize("form", ["hold", "try_hold", "ticket"])
def test_further_signals_during_the_cleanup(broker: TicketBroker, form: str) -> None:
    def block() -> None:
        with BLOCKS[form](broker) as ticket:
            work(ticket, False)

    interrupt_each_step(block, has_ended(broker), signals=3)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("form", LOCKS)
def test_decorator(broker: TicketBroker, form: str, is_async: bool) -> None:
    function = LOCKS[form](broker)(work_async if is_async else work)
    interrupt_each_step(lambda: asyncio.run(function(False)) if is_async else function(False), has_ended(broker))


@pytest.mark.parametrize("form", LOCKS)
def test_lock_stays_reusable(broker: TicketBroker, form: str) -> None:
    def block() -> None:
        with lock as ticket:
            work(ticket, False)

    lock = LOCKS[form](broker)
    interrupt_each_step(block, has_ended(broker))


def test_async_unscoped_hold_and_term(broker: TicketBroker) -> None:
    async def lead(_: object) -> None:
        pass

    async def blocks() -> None:
        async with await broker.hold("j", lease=LEASE, stop=StopEvent()).acquire():
            pass
        async with broker.elector("k", "a", lead, LEASE) as elector:
            while elector._term is None and elector._activity.running():
                await asyncio.sleep(0.001)

    interrupt_each_step(lambda: asyncio.run(blocks()), has_ended(broker))


def test_inner_block_ends_only_its_own_scope(broker: TicketBroker) -> None:
    def inner() -> None:
        with ticket:
            pass

    with broker.hold("k", lease=LEASE) as ticket:
        interrupt_each_step(inner, lambda: True)
        assert not ticket.should_stop()
    assert is_free(broker, "k")


def test_lock_outlasts_the_jobs_of_an_interrupted_exit(broker: TicketBroker) -> None:
    async def block() -> None:
        async with broker.hold("k", lease=LEASE):
            worker = Worker()
            try:
                job = asyncio.get_running_loop().run_in_executor(pool, worker)
            except Interrupt:
                # That step is neither in the entry nor in the exit.
                worker.finish.set()
                raise
            workers.append(worker)
            worker.started.wait(TIMEOUT)
            job.cancel()

    def ends_with_its_job() -> bool:
        while workers:
            assert not is_free(broker, "k")
            workers.pop().finish.set()
        return is_free(broker, "k")

    workers: list[Worker] = []
    with ThreadPoolExecutor() as pool:
        interrupt_each_step(lambda: asyncio.run(block()), ends_with_its_job)


@pytest.mark.parametrize("form", ["hold", "try_hold", "ticket"])
def test_real_signal_during_the_last_statement(broker: TicketBroker, form: str) -> None:
    def on_signal(*_: object) -> None:
        raise Interrupt

    previous = signal.signal(signal.SIGALRM, on_signal)
    # Unpacking runs native code without a call, so the handler's first chance is the exit.
    pending = itertools.starmap(signal.setitimer, [(signal.ITIMER_REAL, 1e-6)])
    slow = itertools.islice(itertools.count(), 10**6, 10**6)
    with contextlib.suppress(Interrupt), BLOCKS[form](broker) as ticket:
        assert ticket
        _ = [*pending, *slow]
    signal.signal(signal.SIGALRM, previous)
    eventually(has_ended(broker))


@pytest.mark.parametrize(
    "name", ["TicketBroker", "Acquire", "Lock", "TryLock", "Ticket", "_loop._Reader", "_loss._LoopCall"]
)
def test_finalizer_accepts_an_object_whose_constructor_was_interrupted(name: str) -> None:
    cls: Any = functools.reduce(getattr, name.split("."), ticketing)
    cls.__new__(cls).__del__()
