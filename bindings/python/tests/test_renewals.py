"""Leases that are renewed: once, until a lock is given back, and as long as a block runs."""

from __future__ import annotations

import asyncio
import ctypes
import datetime
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import PATIENCE, Server, eventually, is_free, python, said
from test_asyncio import comes
from test_fork import USE
from test_greenlets import IMPORTS, PATCHES
from test_inputs import BAD_DELTAS, BAD_LEASES

#: Renewals come after a third of a lease, so a short one is lost soon. With this one they may be nearly a second late.
LEASE = 2
HOUR = 3600
MANY = 500


async def test_a_renewal_moves_the_end(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = await broker.acquire(key, lease=10)
    token = ticket.token
    await ticket.renew(datetime.timedelta(seconds=60))
    assert 50 < ticket.remaining() < 60
    await asyncio.to_thread(ticket.renew_sync, 249.5)
    assert 240 < ticket.remaining() < 250
    await ticket.renew(1)
    assert ticket.remaining() > 240 and ticket.token == token
    await ticket.release()


async def test_what_is_refused(server: Server, key: str) -> None:
    broker = ticketing.connect(server.address)
    ticket = await broker.acquire(key, lease=250)
    for lease in BAD_LEASES + BAD_DELTAS:
        with pytest.raises(ticketing.TicketInvalidInput):
            await ticket.renew(lease)
        with pytest.raises(ticketing.TicketInvalidInput):
            ticket.renew_sync(lease)
    for up_to in (-1, float("nan"), float("inf")):
        with pytest.raises(ticketing.TicketInvalidInput, match="up_to is"):
            ticket.keep(up_to)
        with pytest.raises(ticketing.TicketInvalidInput, match="keep is"):
            broker.lock(key, keep=up_to)
    anything: Any = ticket
    for value in ("60", None, True, b"1"):
        with pytest.raises(TypeError, match="lease must be seconds"):
            await anything.renew(value)
        with pytest.raises(TypeError, match="up_to must be seconds"):
            anything.keep(value)
    with pytest.raises(TypeError, match="keep must be seconds"):
        broker.lock(key, keep="60")  # type: ignore[call-overload]
    for on_lost in ("stop", comes):
        with pytest.raises(TypeError, match="on_lost must be a plain function"):
            anything.keep(HOUR, on_lost)
    with pytest.raises(ticketing.TicketInvalidInput, match="is not kept"):
        assert ticket.kept
    kept = ticket.keep(HOUR)
    assert ticket.kept is kept and not kept.is_lost()
    with pytest.raises(ticketing.TicketInvalidInput, match="kept already"):
        ticket.keep(HOUR)
    with pytest.raises(ticketing.TicketInvalidInput, match="timeout is"):
        kept.lost_sync(-1)
    await ticket.release()
    detached = await broker.acquire(key)
    detached.detach()
    for over in (ticket, detached):
        with pytest.raises(ticketing.TicketNotHeld, match="released or detached before"):
            await over.renew(60)
        with pytest.raises(ticketing.TicketNotHeld, match="released or detached before"):
            over.keep(HOUR)
    last = await broker.acquire(f"{key}:closed")
    await broker.close()
    with pytest.raises(ticketing.TicketClosed):
        await last.renew(60)
    with pytest.raises(ticketing.TicketClosed):
        last.keep(HOUR)
    last.detach()


@pytest.mark.parametrize("keys", [1, 2])
def test_no_block_begins_where_the_server_renews_nothing(key: str, keys: int) -> None:
    server = Server("--max-hold", "0")
    wanted: Any = key if keys == 1 else [f"{key}:{number}" for number in range(keys)]
    with ticketing.connect(server.address) as broker:

        async def in_task() -> None:
            async with broker.lock(wanted, keep=HOUR):
                pytest.fail("it began")

        def in_thread() -> None:
            with broker.lock(wanted, keep=HOUR):
                pytest.fail("it began")

        decorated = broker.lock(wanted, keep=HOUR)(lambda _ticket: pytest.fail("it began"))
        for attempt in (lambda: asyncio.run(in_task()), in_thread, decorated):
            with pytest.raises(ticketing.TicketUnsupported, match="renews no leases"):
                attempt()
            eventually(lambda: server.held() == 0)
        # This needs no renewal.
        with broker.lock(wanted, lease=10, keep=10) as held:
            assert not held.kept.is_lost()
    server.stop()


async def test_a_loop_that_is_blocked_for_long_keeps_its_locks(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = await broker.acquire(key, lease=LEASE)
    kept = ticket.keep(HOUR, on_lost=lambda: pytest.fail("it is not lost"))
    async with broker.lock(f"{key}:block", lease=LEASE, keep=HOUR) as other:
        # A call into C that keeps the interpreter's lock, too.
        ctypes.PyDLL(None).sleep(LEASE + 1)
        assert ticket.remaining() > 0 and other.remaining() > 0
        await asyncio.sleep(0.1)
        assert not await asyncio.to_thread(is_free, broker, key)
    assert not kept.is_lost()
    await ticket.release()


@pytest.mark.parametrize("where", ["loop", "thread", "busy thread"])
def test_the_loss_of_many_locks_is_reported_before_expiry(
    key: str, where: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Also if the first that is told fails."""
    server = Server()
    left: list[float] = []
    first = threading.Lock()

    def keep(ticket: ticketing.Ticket) -> ticketing.Ticket:
        def on_lost() -> None:
            left.append(ticket.remaining())
            if first.acquire(blocking=False):
                raise KeyError if where == "loop" else SystemExit

        ticket.keep(HOUR, on_lost)
        return ticket

    async def acquire(number: int) -> ticketing.Ticket:
        return keep(await broker.acquire(f"{key}:{number}", lease=10))

    async def in_loop() -> list[ticketing.Ticket]:
        tickets = await asyncio.gather(*(acquire(number) for number in range(MANY)))
        server.process.kill()
        await comes(lambda: len(left) == MANY)
        return tickets

    def in_thread() -> list[ticketing.Ticket]:
        tickets = [keep(broker.acquire_sync(f"{key}:{number}", lease=10)) for number in range(MANY)]
        server.process.kill()
        # Whoever waits for another thread then waits for the interpreter, too.
        while where == "busy thread" and len(left) < MANY and tickets[-1].remaining():
            pass
        eventually(lambda: len(left) == MANY)
        return tickets

    with ticketing.connect(server.address) as broker:
        tickets = asyncio.run(in_loop()) if where == "loop" else in_thread()
        assert min(left) > 0
        assert all(ticket.kept.is_lost() and ticket.kept.lost_sync() for ticket in tickets)
        for ticket in tickets:
            ticket.detach()
    assert len(left) == MANY
    eventually(lambda: "on_lost failed" in caplog.text, "the log of the failure")
    assert [record.exc_info is not None for record in caplog.records if "on_lost failed" in record.getMessage()] == [True]
    server.stop()


GIVEN_BACK: dict[str, Callable[[list[ticketing.Ticket]], object]] = {
    "released": lambda held: held.pop().release_sync(),
    "detached": lambda held: held.pop().detach(),
}


async def test_a_broker_that_is_closed_loses_the_locks_that_are_kept(server: Server, key: str) -> None:
    told: list[str] = []
    async with ticketing.TicketBroker(server.address) as broker:
        ticket = await broker.acquire(key)
        kept = ticket.keep(HOUR, on_lost=lambda: told.append(key))
        waiting = asyncio.create_task(kept.lost())
        inside = asyncio.Event()
        with_block = asyncio.create_task(sleep_under(broker, f"{key}:block", inside))
        await comes(inside.is_set, "the block")
    assert await waiting and await kept.lost() and kept.lost_sync()
    await comes(lambda: told == [key])
    with pytest.raises(ticketing.TicketNotHeld, match="the broker was closed"):
        await with_block
    ticket.detach()


async def sleep_under(broker: ticketing.TicketBroker, key: str, inside: asyncio.Event) -> None:
    async with broker.lock(key, keep=HOUR):
        inside.set()
        await asyncio.sleep(PATIENCE)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("give_back", GIVEN_BACK.values(), ids=GIVEN_BACK)
async def test_a_lock_that_is_given_back_is_not_lost(
    broker: ticketing.TicketBroker, key: str, give_back: Callable[[list[ticketing.Ticket]], object]
) -> None:
    told: list[str] = []

    def keep(name: str) -> tuple[list[ticketing.Ticket], ticketing.Kept]:
        ticket = broker.acquire_sync(f"{key}:{name}", lease=LEASE)
        # It leads to the ticket, as such functions do.
        return [ticket], ticket.keep(HOUR, on_lost=lambda: told.append(ticket.key))

    held, kept = keep("loop")
    waiting = asyncio.create_task(kept.lost())
    others, other = await asyncio.to_thread(keep, "thread")
    waiting_apart = asyncio.create_task(asyncio.to_thread(other.lost_sync))
    await asyncio.sleep(0.1)
    give_back(held)
    give_back(others)
    assert await waiting is await waiting_apart is kept.is_lost() is other.is_lost() is False
    await asyncio.sleep(LEASE + 0.5)
    assert told == []
    # A last renewal may have been on its way.
    await (await broker.acquire(f"{key}:loop", wait=LEASE)).release()


def test_a_thread_waits_for_the_loss(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = broker.acquire_sync(key, lease=LEASE)
    threads: list[threading.Thread] = []
    kept = ticket.keep(HOUR, on_lost=lambda: threads.append(threading.current_thread()))
    start = time.monotonic()
    assert not kept.lost_sync(timeout=0.2) and time.monotonic() - start >= 0.2
    assert not kept.lost_sync(0)
    broker.release_sync(key, ticket.token)
    assert kept.lost_sync() and kept.lost_sync(1e300) and kept.is_lost()
    eventually(lambda: len(threads) == 1)
    assert threads[0] is not threading.current_thread()
    ticket.detach()


async def test_a_lock_is_kept_no_longer_than_it_should_be(broker: ticketing.TicketBroker, key: str) -> None:
    start = time.monotonic()
    with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled"):
        async with broker.lock(key, lease=LEASE, keep=2 * LEASE):
            await asyncio.sleep(PATIENCE)
    assert time.monotonic() - start > LEASE


async def test_a_block_ends_with_its_lock(broker: ticketing.TicketBroker, key: str) -> None:
    told: list[str] = []

    async def work(ticket: ticketing.Ticket) -> None:
        await broker.release(key, ticket.token)
        try:
            await asyncio.sleep(PATIENCE)
        except asyncio.CancelledError:
            told.append("cancelled")
            raise

    for attempt in (work, broker.lock(key, lease=LEASE, keep=HOUR)(work)):
        with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled") as error:
            if attempt is work:
                async with broker.lock(key, lease=LEASE, keep=HOUR) as ticket:
                    await work(ticket)
            else:
                await attempt()  # type: ignore[call-arg]
        assert error.value.key == key and error.value.token
        assert isinstance(error.value.__cause__, asyncio.CancelledError)
    assert told == ["cancelled"] * 2
    # The task can go on, and be cancelled as before.
    await asyncio.sleep(0)
    task = asyncio.current_task()
    assert task is not None and (sys.version_info < (3, 11) or task.cancelling() == 0)
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(asyncio.sleep(PATIENCE), 0.01)


async def test_who_else_cancels_a_block_is_heard(broker: ticketing.TicketBroker, key: str) -> None:
    async def work(is_lost: bool) -> None:
        async with broker.lock(key, lease=LEASE, keep=HOUR) as ticket:
            if is_lost:
                await broker.release(key, ticket.token)
            try:
                await asyncio.sleep(PATIENCE if is_lost else 0.1)
            finally:
                # Both come before the block is over.
                asyncio.current_task().cancel()  # type: ignore[union-attr]
                await asyncio.sleep(0)

    for is_lost in (False, True) if sys.version_info >= (3, 11) else (False,):
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(work(is_lost))


async def test_what_a_kept_block_did_stands(
    broker: ticketing.TicketBroker, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    @broker.lock(key, lease=LEASE, keep=HOUR)
    async def sell(ticket: ticketing.Ticket) -> str:
        await asyncio.sleep(LEASE + 1)
        return f"sold {ticket.remaining() > 0}"

    assert await sell() == "sold True"
    with pytest.raises(KeyError):
        async with broker.lock(key, keep=HOUR):
            raise KeyError("mine")
    await asyncio.sleep(0.1)
    assert caplog.records == [] and await asyncio.to_thread(is_free, broker, key)


def test_a_block_of_a_thread_can_ask(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.lock(key, lease=LEASE, keep=HOUR)
    def sell(ticket: ticketing.Ticket) -> bool:
        return ticket.kept.lost_sync(LEASE + 1) or ticket.remaining() == 0

    assert not sell()
    with broker.lock(key, lease=LEASE, keep=HOUR) as ticket:
        broker.release_sync(key, ticket.token)
        eventually(ticket.kept.is_lost)


def test_a_kept_lock_in_a_fork(server: Server) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-kept", lease=2)
    kept = ticket.keep(3600, on_lost=lambda: print("lost in", os.getpid(), flush=True))

    def child():
        assert kept.is_lost() and kept.lost_sync() and asyncio.run(kept.lost())
        refused(lambda: ticket.renew_sync(60))
        refused(lambda: asyncio.run(ticket.renew(60)))
        with ticketing.connect(sys.argv[1]) as mine:
            own = mine.acquire_sync("fork-own", lease=2)
            told = threading.Event()
            own.keep(3600, on_lost=lambda: (print("own lost", flush=True), told.set()))
            assert not is_free(mine, "fork-kept")
            mine.release_sync("fork-own", own.token)
            assert own.kept.lost_sync()
            assert told.wait(40)
            own.detach()

    assert ended(in_child(child)) == 0
    time.sleep(3)
    assert not kept.is_lost() and ticket.remaining() > 0
    ticket.release_sync()
    broker.close_sync()
    """
    assert said(python(body, server.address, prelude=USE)) == "own lost\n"


def test_a_fork_under_a_thread_that_waits_for_the_loss(server: Server) -> None:
    body = """
    import signal
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-lost", lease=250)
    kept = ticket.keep(3600)
    children = []

    def handler(*_):
        child = os.fork()
        if child:
            children.append(child)
            ticket.release_sync()

    signal.signal(signal.SIGALRM, handler)
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    if kept.lost_sync():
        os._exit(7)
    assert [ended(child) for child in children] == [7]
    broker.close_sync()
    """
    said(python(body, server.address, prelude=USE))


@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
def test_greenlets(server: Server, patch: str) -> None:
    """Whoever is called back there may wait for something."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("green-kept", lease=2)
    order = []

    def on_lost():
        time.sleep(0.01)
        broker.acquire_sync("green-other").release_sync()
        order.append("told")

    kept = ticket.keep(3600, on_lost)
    run(lambda: order.append(kept.lost_sync(0.5)), lambda: order.append("meanwhile"))
    assert order == ["meanwhile", False], order
    broker.release_sync("green-kept", ticket.token)
    assert kept.lost_sync(40) and kept.lost_sync()
    while "told" not in order:
        time.sleep(0.01)
    ticket.detach()
    broker.close_sync()
    """
    said(python(body, server.address, prelude=f"{patch}\n{IMPORTS}"))


@pytest.mark.parametrize("keep", ["asyncio.run(keep())", "keep().close(); ticket.keep(3600, on_lost)"])
def test_the_end_of_the_interpreter_is_no_loss(server: Server, keep: str) -> None:
    """The lock is given back, as any that is left."""
    body = f"""
    import asyncio, os, sys, threading, ticketing
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("kept-at-end", wait=60, lease=250)
    on_lost = lambda: os._exit(3)
    async def keep():
        ticket.keep(3600, on_lost)
    {keep}
    threading.Thread(target=ticket.kept.lost_sync, daemon=True).start()
    print("the end", flush=True)
    """
    for _ in range(3):
        assert said(python(body, server.address)) == "the end\n"


def test_whoever_has_only_what_tells_of_the_loss_has_the_lock(broker: ticketing.TicketBroker, key: str) -> None:
    """As a program does that leads as long as nothing is lost."""

    def lead() -> ticketing.Kept:
        ticket = broker.acquire_sync(key, wait=0, lease=LEASE)
        return ticket.keep(HOUR)

    leads = lead()
    assert not is_free(broker, key)
    assert not leads.is_lost()
    with pytest.warns(ResourceWarning, match="never released"):
        del leads
    eventually(lambda: is_free(broker, key))


def test_a_slow_on_lost_delays_no_other(key: str) -> None:
    server = Server()
    broker = ticketing.connect(server.address)
    # Each callback blocks until all three and the test have reached the barrier.
    together = threading.Barrier(4, timeout=PATIENCE)
    tickets = [broker.acquire_sync(f"{key}:{number}", lease=LEASE) for number in range(3)]
    for ticket in tickets:
        ticket.keep(HOUR, together.wait)
    server.stop()
    together.wait()
    for ticket in tickets:
        ticket.detach()
    broker.close_sync()
