"""Shared locks, semaphores and long waits: their options reach the core from every form of acquire."""

import asyncio
import datetime
from typing import Any

import pytest
import ticketing
from support import Server
from test_asyncio import eventually_async


@pytest.mark.parametrize(("options", "limit"), [({}, 1), ({"limit": 3}, 3), ({"shared": True}, 65_535)])
async def test_every_form_passes_the_limit(
    broker: ticketing.TicketBroker, key: str, options: dict[str, Any], limit: int
) -> None:
    def limit_of(ticket: ticketing.Ticket) -> int:
        assert (ticket.generation, ticket.slot) == (ticket.token, 0)
        return ticket.limit

    async def limit_of_async(ticket: ticketing.Ticket) -> int:
        return limit_of(ticket)

    def blocking_forms() -> None:
        for start in (broker.acquire_sync, broker.try_acquire_sync, broker.hold):
            with start(key, **options) as ticket:
                assert limit_of(ticket) == limit
        assert broker.hold(key, **options)(limit_of)() == limit

    await asyncio.to_thread(blocking_forms)
    for acquire in (broker.acquire, broker.try_acquire):
        async with await acquire(key, **options) as ticket:
            assert limit_of(ticket) == limit
    async with broker.hold(key, keep=3600, **options) as ticket:
        assert limit_of(ticket) == limit
    assert await broker.hold(key, **options)(limit_of_async)() == limit


async def test_decorated_function_runs_concurrently_up_to_the_limit(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    slots: list[int] = []
    may_finish = asyncio.Event()

    @broker.hold(key, wait=datetime.timedelta(hours=24), limit=2)
    async def work(ticket: ticketing.Ticket) -> None:
        slots.append(ticket.slot)
        await may_finish.wait()

    calls = asyncio.gather(work(), work(), work())
    await eventually_async(lambda: len(slots) == 2 and server.waiting() == 1)
    assert sorted(slots) == [0, 1]
    assert await broker.status(key) == ticketing.KeyStatus(leader=None, holders=2, waiters=1)
    may_finish.set()
    await calls


async def test_set_limit_needs_a_started_acquire(broker: ticketing.TicketBroker, server: Server, key: str) -> None:
    async with broker.hold(key):
        acquire = broker.acquire(key, limit=2)
        with pytest.raises(ticketing.TicketInvalidInput, match="has not started"):
            await acquire.set_limit(3)
        task = asyncio.create_task(acquire)
        await eventually_async(lambda: server.waiting() == 1)
        assert await acquire.set_limit(3) == ticketing.Place(1, 1)
        assert await asyncio.to_thread(acquire.set_limit_sync, 4) == ticketing.Place(1, 1)
    async with await task as ticket:
        assert ticket.limit == 4


@pytest.mark.parametrize("options", [{"shared": True}, {"limit": 2}])
def test_multi_lock_cannot_be_shared(broker: ticketing.TicketBroker, options: dict[str, Any]) -> None:
    with pytest.raises(ticketing.TicketInvalidInput, match="exclusive"), broker.hold(["a", "b"], **options):
        pytest.fail("entered the block")
