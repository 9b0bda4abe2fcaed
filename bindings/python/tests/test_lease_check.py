"""A ticket is released instead of returned if its caller resumes too long after the grant."""

import asyncio
import ctypes
import time
from collections.abc import Awaitable, Callable

import pytest
import ticketing
from support import TIMEOUT, Proxy, Server, eventually, is_free, on_threads

#: The lease and `min_remaining`, in seconds.
LEASE, MIN_REMAINING = 10, 9


async def acquire(broker: ticketing.TicketBroker, key: str) -> None:
    await broker.acquire(key, lease=LEASE, min_remaining=MIN_REMAINING)


async def block(broker: ticketing.TicketBroker, key: str) -> None:
    async with broker.hold(key, lease=LEASE, min_remaining=MIN_REMAINING, keep=0):
        pytest.fail("ran with an insufficient lease")


async def decorated(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.hold(key, lease=LEASE, min_remaining=MIN_REMAINING, keep=0)
    async def function(ticket: ticketing.Ticket) -> None:
        pytest.fail("ran with an insufficient lease")

    await function()


@pytest.mark.parametrize("take_lock", [acquire, block, decorated])
async def test_lease_runs_low_while_the_loop_is_blocked(
    broker: ticketing.TicketBroker,
    server: Server,
    key: str,
    take_lock: Callable[[ticketing.TicketBroker, str], Awaitable[None]],
) -> None:
    task = asyncio.ensure_future(take_lock(broker, key))
    await asyncio.sleep(0)
    # Simulate a handler that blocks the loop. The lease starts only once the request is sent.
    eventually(lambda: server.held() == 1, "the grant")
    time.sleep(LEASE - MIN_REMAINING + 0.1)
    with pytest.raises(ticketing.TicketInsufficientLease) as caught:
        await task
    assert caught.value.key == key and caught.value.owner is not None
    eventually(lambda: is_free(broker, key), "the release")


async def test_lease_expires_while_the_loop_is_blocked(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    task = asyncio.ensure_future(broker.try_acquire(key, lease=2))
    await asyncio.sleep(0)
    eventually(lambda: server.held() == 1, "the grant")
    time.sleep(2.1)
    with pytest.raises(ticketing.TicketInsufficientLease):
        await task


@pytest.mark.parametrize("use", [lambda ticket: ticket.token, ticketing.Ticket.__enter__, ticketing.Ticket.detach])
async def test_ticket_expires_in_a_finished_task(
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


async def test_block_is_not_entered_without_the_lock(broker: ticketing.TicketBroker, key: str) -> None:
    late = await broker.acquire(key, lease=1)
    assert late.token
    time.sleep(1.1)
    released = await broker.acquire(key)
    await released.release()
    for ticket, error in [(late, ticketing.TicketInsufficientLease), (released, ticketing.TicketNotHeld)]:
        with pytest.raises(error), ticket:
            pytest.fail("ran without the lock")
        with pytest.raises(error):
            async with ticket:
                pytest.fail("ran without the lock")


def test_lease_expires_while_another_thread_holds_the_gil(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    broker.acquire_sync(key, lease=2).detach()
    [acquire] = on_threads(1, lambda _: broker.acquire_sync(key, wait=60, lease=1))
    eventually(lambda: server.waiting() == 1)
    # `PyDLL` holds the GIL during the call. The grant arrives after 2 s and its lease expires.
    ctypes.PyDLL(None).sleep(4)
    assert isinstance(acquire.exception(TIMEOUT), ticketing.TicketInsufficientLease)


async def test_verified_ticket_with_insufficient_lease(proxy: Proxy, key: str) -> None:
    async with ticketing.TicketBroker(proxy.address) as broker:
        await broker.wait_ready()
        proxy.drops_responses = True
        task = asyncio.ensure_future(broker.acquire(key, lease=LEASE, min_remaining=MIN_REMAINING))
        while proxy.server.held() == 0:
            await asyncio.sleep(0.01)
        proxy.cut()
        with pytest.raises(ticketing.TicketIndeterminate) as caught:
            await task
        verify = asyncio.ensure_future(caught.value.verify(60))
        await asyncio.sleep(0)
        time.sleep(LEASE - MIN_REMAINING + 0.1)
        with pytest.raises(ticketing.TicketInsufficientLease):
            await verify
