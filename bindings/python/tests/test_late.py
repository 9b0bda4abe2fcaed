"""A ticket whose caller was kept waiting for too long after the grant: it is given back, not handed out."""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Awaitable, Callable

import pytest
import ticketing
from support import PATIENCE, Line, Server, eventually, is_free, on_threads

#: Each lease here, and what should be left of it.
LEASE, ENOUGH = 10, 9


async def acquire(broker: ticketing.TicketBroker, key: str) -> None:
    await broker.acquire(key, lease=LEASE, min_remaining=ENOUGH)


async def block(broker: ticketing.TicketBroker, key: str) -> None:
    async with broker.lock(key, lease=LEASE, min_remaining=ENOUGH):
        pytest.fail("it runs with a lock that is too old")


async def decorated(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.lock(key, lease=LEASE, min_remaining=ENOUGH)
    async def function(ticket: ticketing.Ticket) -> None:
        pytest.fail("it runs with a lock that is too old")

    await function()


@pytest.mark.parametrize("way", [acquire, block, decorated])
async def test_while_the_loop_was_busy(
    broker: ticketing.TicketBroker, server: Server, key: str, way: Callable[[ticketing.TicketBroker, str], Awaitable[None]]
) -> None:
    task = asyncio.ensure_future(way(broker, key))
    await asyncio.sleep(0)
    # Some handler that does not await. The lease begins only when the request has left.
    eventually(lambda: server.held() == 1, "the grant")
    time.sleep(LEASE - ENOUGH + 0.1)
    with pytest.raises(ticketing.TicketInsufficientLease) as told:
        await task
    assert told.value.key == key and told.value.owner is not None
    eventually(lambda: is_free(broker, key), "the lock was given back")


async def test_a_lease_that_ended_while_the_loop_was_busy(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    task = asyncio.ensure_future(broker.try_acquire(key, lease=2))
    await asyncio.sleep(0)
    eventually(lambda: server.held() == 1, "the grant")
    time.sleep(2.1)
    with pytest.raises(ticketing.TicketInsufficientLease):
        await task


@pytest.mark.parametrize("use", [lambda ticket: ticket.token, ticketing.Ticket.__enter__, ticketing.Ticket.detach])
async def test_a_task_that_kept_its_ticket_for_too_long(
    broker: ticketing.TicketBroker, key: str, use: Callable[[ticketing.Ticket], object]
) -> None:
    task = asyncio.create_task(broker.try_acquire(key, lease=1))
    while not task.done():
        await asyncio.sleep(0.01)
    time.sleep(1.1)
    ticket = await task
    for _ in range(2):
        with pytest.raises(ticketing.TicketInsufficientLease):
            use(ticket)
    assert ticket.remaining() == 0


async def test_no_block_begins_without_the_lock(broker: ticketing.TicketBroker, key: str) -> None:
    late = await broker.acquire(key, lease=1)
    assert late.token
    time.sleep(1.1)
    released = await broker.acquire(key)
    await released.release()
    for ticket, error in [(late, ticketing.TicketInsufficientLease), (released, ticketing.TicketNotHeld)]:
        with pytest.raises(error), ticket:
            pytest.fail("it runs without the lock")
        with pytest.raises(error):
            async with ticket:
                pytest.fail("it runs without the lock")


def test_while_another_thread_had_the_interpreter(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    broker.acquire_sync(key, lease=2).detach()
    [acquire] = on_threads(1, lambda _: broker.acquire_sync(key, wait=60, lease=1))
    eventually(lambda: server.waiting() == 1)
    # A call into C that keeps the interpreter's lock: the grant comes after two seconds, and its lease ends.
    ctypes.PyDLL(None).sleep(4)
    assert isinstance(acquire.exception(PATIENCE), ticketing.TicketInsufficientLease)


async def test_a_verified_ticket(line: Line, key: str) -> None:
    async with ticketing.TicketBroker(line.address) as broker:
        await broker.wait_ready()
        line.loses_answers = True
        task = asyncio.ensure_future(broker.acquire(key, lease=LEASE, min_remaining=ENOUGH))
        while line.server.held() == 0:
            await asyncio.sleep(0.01)
        line.cut()
        with pytest.raises(ticketing.TicketIndeterminate) as told:
            await task
        verify = asyncio.ensure_future(told.value.verify(60))
        await asyncio.sleep(0)
        time.sleep(LEASE - ENOUGH + 0.1)
        with pytest.raises(ticketing.TicketInsufficientLease):
            await verify
