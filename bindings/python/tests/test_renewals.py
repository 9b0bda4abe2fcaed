"""Lease renewal: one-off, automatic until release, and automatic for the duration of a block."""

import asyncio
import ctypes
import datetime
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, is_free, python, stdout_of
from test_asyncio import eventually_async
from test_fork import FORK_PRELUDE
from test_greenlets import IMPORTS, PATCHES
from test_inputs import BAD_DELTAS, BAD_LEASES

#: Renewal starts after a third of the lease, so a short lease makes a loss show quickly.
#: This one tolerates a renewal that is almost a second late.
LEASE = 2
HOUR = 3600
LOCK_COUNT = 500


def test_renew_sync_accepts_a_timedelta(broker: ticketing.TicketBroker, key: str) -> None:
    with broker.hold(key, lease=10) as ticket:
        ticket.renew_sync(datetime.timedelta(minutes=4))
        assert ticket.remaining() > 10


async def test_invalid_renew_and_keep_calls_are_rejected(server: Server, key: str) -> None:
    broker = ticketing.connect(server.address)
    ticket = await broker.acquire(key, lease=250)
    for lease in BAD_LEASES + BAD_DELTAS:
        with pytest.raises(ticketing.TicketInvalidInput):
            await ticket.renew(lease)
        with pytest.raises(ticketing.TicketInvalidInput):
            ticket.renew_sync(lease)
    for up_to in (-1, float("nan"), float("inf")):
        with pytest.raises(ticketing.TicketInvalidInput, match="invalid up_to"):
            ticket.keep(up_to)
        with pytest.raises(ticketing.TicketInvalidInput, match="invalid keep"):
            broker.hold(key, keep=up_to)
    untyped: Any = ticket
    for value in ("60", None, True, b"1"):
        with pytest.raises(TypeError, match="lease must be seconds"):
            await untyped.renew(value)
        with pytest.raises(TypeError, match="up_to must be seconds"):
            untyped.keep(value)
    with pytest.raises(TypeError, match="keep must be seconds"):
        broker.hold(key, keep="60")  # type: ignore[call-overload]
    for on_lost in ("stop", eventually_async):
        with pytest.raises(TypeError, match="on_lost must be a synchronous callable"):
            untyped.keep(HOUR, on_lost)
    with pytest.raises(ticketing.TicketInvalidInput, match="is not auto-renewed"):
        assert ticket.kept
    kept = ticket.keep(HOUR)
    assert ticket.kept is kept and not kept.is_lost()
    with pytest.raises(ticketing.TicketInvalidInput, match="already has a time limit"):
        ticket.keep(HOUR)
    with pytest.raises(ticketing.TicketInvalidInput, match="invalid timeout"):
        kept.lost_sync(-1)
    await ticket.release()
    detached = await broker.acquire(key)
    detached.detach()
    for inactive in (ticket, detached):
        with pytest.raises(ticketing.TicketNotHeld, match="already released or detached"):
            await inactive.renew(60)
        with pytest.raises(ticketing.TicketNotHeld, match="already released or detached"):
            inactive.keep(HOUR)
    last = await broker.acquire(f"{key}:closed")
    await broker.close()
    with pytest.raises(ticketing.TicketClosed):
        await last.renew(60)
    with pytest.raises(ticketing.TicketClosed):
        last.keep(HOUR)
    last.detach()


@pytest.mark.parametrize("keys", [1, 2])
def test_block_is_not_entered_if_renewal_is_disabled(key: str, keys: int) -> None:
    server = Server("--max-hold", "0")
    target: Any = key if keys == 1 else [f"{key}:{number}" for number in range(keys)]
    with ticketing.connect(server.address) as broker:

        async def in_task() -> None:
            async with broker.hold(target, keep=HOUR):
                pytest.fail("entered the block")

        def in_thread() -> None:
            with broker.hold(target, keep=HOUR):
                pytest.fail("entered the block")

        decorated = broker.hold(target, keep=HOUR)(lambda _ticket: pytest.fail("entered the block"))
        for attempt in (lambda: asyncio.run(in_task()), in_thread, decorated):
            with pytest.raises(ticketing.TicketUnsupported, match="does not support lease renewal"):
                attempt()
            eventually(lambda: server.held() == 0)
        # No renewal is needed if `keep` does not exceed the lease.
        with broker.hold(target, lease=10, keep=10) as held:
            assert not held.kept.is_lost()
    server.stop()


async def test_auto_renewal_continues_while_the_loop_is_blocked(
    broker: ticketing.TicketBroker, key: str
) -> None:
    ticket = await broker.acquire(key, lease=LEASE)
    kept = ticket.keep(HOUR, on_lost=lambda: pytest.fail("unexpected on_lost call"))
    async with broker.hold(f"{key}:block", lease=LEASE, keep=HOUR) as other:
        # `PyDLL` holds the GIL during the call, so no Python thread can run.
        ctypes.PyDLL(None).sleep(LEASE + 1)
        assert ticket.remaining() > 0 and other.remaining() > 0
        await asyncio.sleep(0.1)
        assert not await asyncio.to_thread(is_free, broker, key)
    assert not kept.is_lost()
    await ticket.release()


@pytest.mark.parametrize("where", ["loop", "thread", "busy thread"])
def test_loss_of_many_locks_is_reported_before_expiry(
    key: str, where: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The remaining callbacks run even if the first one raises."""
    server = Server()
    remaining: list[float] = []
    first = threading.Lock()

    def keep(ticket: ticketing.Ticket) -> ticketing.Ticket:
        def on_lost() -> None:
            remaining.append(ticket.remaining())
            if first.acquire(blocking=False):
                raise KeyError if where == "loop" else SystemExit

        ticket.keep(HOUR, on_lost)
        return ticket

    async def acquire(number: int) -> ticketing.Ticket:
        return keep(await broker.acquire(f"{key}:{number}", lease=10))

    async def in_loop() -> list[ticketing.Ticket]:
        tickets = await asyncio.gather(*(acquire(number) for number in range(LOCK_COUNT)))
        server.process.kill()
        await eventually_async(lambda: len(remaining) == LOCK_COUNT)
        return tickets

    def in_thread() -> list[ticketing.Ticket]:
        tickets = [keep(broker.acquire_sync(f"{key}:{number}", lease=10)) for number in range(LOCK_COUNT)]
        server.process.kill()
        # Spin, so that every handoff between threads also has to wait for the GIL.
        while where == "busy thread" and len(remaining) < LOCK_COUNT and tickets[-1].remaining():
            pass
        eventually(lambda: len(remaining) == LOCK_COUNT)
        return tickets

    with ticketing.connect(server.address) as broker:
        tickets = asyncio.run(in_loop()) if where == "loop" else in_thread()
        assert min(remaining) > 0
        assert all(ticket.kept.is_lost() and ticket.kept.lost_sync() for ticket in tickets)
        for ticket in tickets:
            ticket.detach()
    assert len(remaining) == LOCK_COUNT
    eventually(lambda: "on_lost callback failed" in caplog.text, "the failure to be logged")
    failures = [record for record in caplog.records if "on_lost callback failed" in record.getMessage()]
    assert [record.exc_info is not None for record in failures] == [True]
    server.stop()


RELINQUISH: dict[str, Callable[[list[ticketing.Ticket]], object]] = {
    "released": lambda held: held.pop().release_sync(),
    "detached": lambda held: held.pop().detach(),
}


async def test_close_reports_auto_renewed_locks_as_lost(server: Server, key: str) -> None:
    notified: list[str] = []
    async with ticketing.TicketBroker(server.address) as broker:
        ticket = await broker.acquire(key)
        kept = ticket.keep(HOUR, on_lost=lambda: notified.append(key))
        waiting = asyncio.create_task(kept.lost())
        inside = asyncio.Event()
        with_block = asyncio.create_task(sleep_with_lock(broker, f"{key}:block", inside))
        await eventually_async(inside.is_set, "the block")
    assert await waiting and await kept.lost() and kept.lost_sync()
    await eventually_async(lambda: notified == [key])
    with pytest.raises(ticketing.TicketNotHeld, match="the client was closed"):
        await with_block
    ticket.detach()


async def sleep_with_lock(broker: ticketing.TicketBroker, key: str, inside: asyncio.Event) -> None:
    async with broker.hold(key, keep=HOUR):
        inside.set()
        await asyncio.sleep(TIMEOUT)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("relinquish", RELINQUISH.values(), ids=RELINQUISH)
async def test_released_or_detached_lock_is_not_lost(
    broker: ticketing.TicketBroker, key: str, relinquish: Callable[[list[ticketing.Ticket]], object]
) -> None:
    notified: list[str] = []

    def keep(name: str) -> tuple[list[ticketing.Ticket], ticketing.Kept]:
        ticket = broker.acquire_sync(f"{key}:{name}", lease=LEASE)
        # The callback references the ticket, as real callbacks do.
        return [ticket], ticket.keep(HOUR, on_lost=lambda: notified.append(ticket.key))

    held, kept = keep("loop")
    waiting = asyncio.create_task(kept.lost())
    others, other = await asyncio.to_thread(keep, "thread")
    waiting_in_thread = asyncio.create_task(asyncio.to_thread(other.lost_sync))
    await asyncio.sleep(0.1)
    relinquish(held)
    relinquish(others)
    assert await waiting is await waiting_in_thread is kept.is_lost() is other.is_lost() is False
    await asyncio.sleep(LEASE + 0.5)
    assert notified == []
    # A final renewal may have been in flight.
    await (await broker.acquire(f"{key}:loop", wait=LEASE)).release()


def test_thread_can_wait_for_the_loss(broker: ticketing.TicketBroker, key: str) -> None:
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


async def test_block_is_cancelled_when_its_lock_is_lost(broker: ticketing.TicketBroker, key: str) -> None:
    notified: list[str] = []

    async def work(ticket: ticketing.Ticket) -> None:
        await broker.release(key, ticket.token)
        try:
            await asyncio.sleep(TIMEOUT)
        except asyncio.CancelledError:
            notified.append("cancelled")
            raise

    for attempt in (work, broker.hold(key, lease=LEASE, keep=HOUR)(work)):
        with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled: .* no longer held") as error:
            if attempt is work:
                async with broker.hold(key, lease=LEASE, keep=HOUR) as ticket:
                    await work(ticket)
            else:
                await attempt()  # type: ignore[call-arg]
        assert error.value.key == key and error.value.token
        assert isinstance(error.value.__cause__, asyncio.CancelledError)
    assert notified == ["cancelled"] * 2
    # The task continues and can still be cancelled.
    await asyncio.sleep(0)
    task = asyncio.current_task()
    assert task is not None and task.cancelling() == 0
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(asyncio.sleep(TIMEOUT), 0.01)


async def test_external_cancellation_of_a_block_propagates(broker: ticketing.TicketBroker, key: str) -> None:
    async def work(is_lost: bool) -> None:
        async with broker.hold(key, lease=LEASE, keep=HOUR) as ticket:
            if is_lost:
                await broker.release(key, ticket.token)
            try:
                await asyncio.sleep(TIMEOUT if is_lost else 0.1)
            finally:
                # Both cancellations arrive before the block exits.
                asyncio.current_task().cancel()  # type: ignore[union-attr]
                await asyncio.sleep(0)

    for is_lost in False, True:
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(work(is_lost))


async def test_auto_renewed_block_returns_or_raises_normally(
    broker: ticketing.TicketBroker, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    @broker.hold(key, lease=LEASE, keep=HOUR)
    async def sell(ticket: ticketing.Ticket) -> str:
        await asyncio.sleep(LEASE + 1)
        return f"sold {ticket.remaining() > 0}"

    assert await sell() == "sold True"
    with pytest.raises(KeyError):
        async with broker.hold(key, keep=HOUR):
            raise KeyError("mine")
    await asyncio.sleep(0.1)
    assert caplog.records == [] and await asyncio.to_thread(is_free, broker, key)


def test_blocking_block_can_poll_for_the_loss(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.hold(key, lease=LEASE, keep=HOUR)
    def sell(ticket: ticketing.Ticket) -> bool:
        return ticket.kept.lost_sync(LEASE + 1) or ticket.remaining() == 0

    assert not sell()
    with pytest.raises(ticketing.TicketNotHeld), broker.hold(key, lease=LEASE, keep=HOUR) as ticket:
        broker.release_sync(key, ticket.token)
        eventually(ticket.kept.is_lost)


def test_auto_renewed_lock_across_fork(server: Server) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-kept", lease=2)
    kept = ticket.keep(3600, on_lost=lambda: print("lost in", os.getpid(), flush=True))

    def child():
        assert kept.is_lost() and kept.lost_sync() and asyncio.run(kept.lost())
        assert_forked(lambda: ticket.renew_sync(60))
        assert_forked(lambda: asyncio.run(ticket.renew(60)))
        with ticketing.connect(sys.argv[1]) as child_broker:
            own = child_broker.acquire_sync("fork-own", lease=2)
            notified = threading.Event()
            own.keep(3600, on_lost=lambda: (print("own lost", flush=True), notified.set()))
            assert not is_free(child_broker, "fork-kept")
            child_broker.release_sync("fork-own", own.token)
            assert own.kept.lost_sync()
            assert notified.wait(40)
            own.detach()

    assert exit_code(in_child(child)) == 0
    time.sleep(3)
    assert not kept.is_lost() and ticket.remaining() > 0
    ticket.release_sync()
    broker.close_sync()
    """
    assert stdout_of(python(body, server.address, prelude=FORK_PRELUDE)) == "own lost\n"


def test_fork_while_waiting_for_the_loss(server: Server) -> None:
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
    assert [exit_code(child) for child in children] == [7]
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
def test_greenlets(server: Server, patch: str) -> None:
    """`on_lost` may block when it runs in a greenlet."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("green-kept", lease=2)
    order = []

    def on_lost():
        time.sleep(0.01)
        broker.acquire_sync("green-other").release_sync()
        order.append("notified")

    kept = ticket.keep(3600, on_lost)
    run(lambda: order.append(kept.lost_sync(0.5)), lambda: order.append("meanwhile"))
    assert order == ["meanwhile", False], order
    broker.release_sync("green-kept", ticket.token)
    assert kept.lost_sync(40) and kept.lost_sync()
    while "notified" not in order:
        time.sleep(0.01)
    ticket.detach()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=f"{patch}\n{IMPORTS}"))


@pytest.mark.parametrize("keep", ["asyncio.run(keep())", "keep().close(); ticket.keep(3600, on_lost)"])
def test_interpreter_exit_is_not_a_loss(server: Server, keep: str) -> None:
    """The lock is released at exit, like any other that is still held."""
    body = f"""
    import asyncio, os, sys, threading, ticketing
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("kept-at-end", wait=60, lease=250)
    on_lost = lambda: os._exit(3)
    async def keep():
        ticket.keep(3600, on_lost)
    {keep}
    threading.Thread(target=ticket.kept.lost_sync, daemon=True).start()
    print("done", flush=True)
    """
    for _ in range(3):
        assert stdout_of(python(body, server.address)) == "done\n"


def test_kept_handle_keeps_the_ticket_alive(broker: ticketing.TicketBroker, key: str) -> None:
    """A leader election typically stores only the `Kept` handle."""

    def lead() -> ticketing.Kept:
        ticket = broker.acquire_sync(key, wait=0, lease=LEASE)
        return ticket.keep(HOUR)

    leadership = lead()
    assert not is_free(broker, key)
    assert not leadership.is_lost()
    with pytest.warns(ResourceWarning, match="never released"):
        del leadership
    eventually(lambda: is_free(broker, key))


def test_slow_on_lost_does_not_delay_others(key: str) -> None:
    server = Server()
    broker = ticketing.connect(server.address)
    # Each callback blocks until all three and the test have reached the barrier.
    barrier = threading.Barrier(4, timeout=TIMEOUT)
    tickets = [broker.acquire_sync(f"{key}:{number}", lease=LEASE) for number in range(3)]
    for ticket in tickets:
        ticket.keep(HOUR, barrier.wait)
    server.stop()
    barrier.wait()
    for ticket in tickets:
        ticket.detach()
    broker.close_sync()
