"""Leader election: campaigns as blocks and decorators, and watches as iterators."""

import asyncio
from typing import Any

import pytest
import ticketing
from support import TIMEOUT, Server, on_threads
from test_asyncio import eventually_async
from ticketing import Leader
from ticketing.testing import InProcessServer


async def test_cancelled_candidate_withdraws_and_exit_resigns(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    @broker.campaign(key, "successor é")
    async def lead(leadership: ticketing.Leadership) -> int:
        assert await broker.leader(key) == Leader("successor é", leadership.token)
        return leadership.token

    async with broker.campaign(key, "first") as first:
        assert not first.kept.is_lost()
        withdrawn, successor = asyncio.create_task(lead()), asyncio.create_task(lead())
        await eventually_async(lambda: server.waiting() == 2)
        withdrawn.cancel()
        await eventually_async(lambda: server.waiting() == 1)
        assert await broker.status(key) == ticketing.KeyStatus(Leader("first", first.token), holders=1, waiters=1)
    assert await successor > first.token and withdrawn.cancelled()
    assert await broker.leader(key) is None and not first.is_lost()


@pytest.mark.parametrize("kind", ["campaign", "share"])
async def test_revocation_cancels_the_block(
    broker: ticketing.TicketBroker, server: Server, key: str, kind: str
) -> None:
    # The first renewal is later than `TIMEOUT`, so only the notice can report the loss.
    block: ticketing.Campaign | ticketing.Lock
    if kind == "campaign":
        block = broker.campaign(key, "a", lease=250)
    else:
        block = broker.hold(key, lease=250, shared=True, keep=3600)
    with pytest.raises(ticketing.TicketNotHeld, match="its block was cancelled") as caught:
        async with block as ticket:
            server.force_release(key, ticket.token)
            await asyncio.sleep(TIMEOUT)
    assert caught.value.loss_reason == ticket.loss_reason == "revoked"


def test_thread_sees_the_revocation(broker: ticketing.TicketBroker, server: Server, key: str) -> None:
    @broker.campaign(key, "a", lease=250)
    def lead(leadership: ticketing.Leadership) -> None:
        assert broker.leader_sync(key) == Leader("a", leadership.token)
        server.force_release(key, leadership.token)
        assert leadership.lost_sync(TIMEOUT)
        assert leadership.loss_reason == "revoked"

    with pytest.raises(ticketing.TicketNotHeld, check=lambda it: it.loss_reason == "revoked"):
        lead()


async def test_release_resigns_without_cancelling_the_block(broker: ticketing.TicketBroker, key: str) -> None:
    async with broker.campaign(key, "a") as leadership:
        await leadership.release()
        assert not await leadership.lost()
        assert await broker.leader(key) is None


async def test_watch_misses_no_change_after_a_cancelled_step(broker: ticketing.TicketBroker, key: str) -> None:
    watch = broker.watch(key)
    assert await anext(aiter(watch)) is None
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(anext(watch), 0.05)
    async with broker.campaign(key, "a") as leadership:
        assert await anext(watch) == Leader("a", leadership.token)
        step = asyncio.ensure_future(anext(watch))
    assert await step is None


def test_blocking_watch_ends_when_the_client_closes(server: Server, broker: ticketing.TicketBroker, key: str) -> None:
    with broker.campaign(key, "a") as leadership:
        with ticketing.connect(server.address) as observer:
            watch = iter(observer.watch(key))
            assert next(watch) == Leader("a", leadership.token)
            (step,) = on_threads(1, lambda _: next(watch))
        with pytest.raises(ticketing.TicketClosed):
            step.result(TIMEOUT)


async def test_misuse_warns(broker: ticketing.TicketBroker, key: str) -> None:
    with pytest.warns(ticketing.TicketWarning, match=r"never acquired: use `with broker\.campaign\("):
        broker.campaign(key, "a")
    with pytest.warns(ticketing.TicketWarning, match="use `async for`") as caught:
        iter(broker.watch(key))
    assert caught[0].filename == __file__


def test_invalid_arguments_are_rejected(broker: ticketing.TicketBroker) -> None:
    untyped: Any = broker
    for error, message, arguments in (
        (TypeError, "name must be a string", (["k"], "v")),
        (TypeError, "value must be a string", ("k", b"v")),
        (TypeError, "wait must be seconds", ("k", "v", "1")),
        (TypeError, "lease must be seconds", ("k", "v", None, None)),
        (ticketing.TicketInvalidInput, "value is not valid Unicode", ("k", "\ud800")),
    ):
        with pytest.raises(error, match=message), untyped.campaign(*arguments):
            pytest.fail("entered the block")
    for method in (untyped.leader_sync, untyped.watch, untyped.status_sync):
        with pytest.raises(TypeError, match="must be a string"):
            method(7)


def test_in_process_server_holds_elections() -> None:
    with InProcessServer() as server, ticketing.connect(server.address) as broker:
        with broker.campaign("scheduler", "a") as leadership:
            assert broker.leader_sync("scheduler") == Leader("a", leadership.token)


async def test_leadership_accepts_loss_callbacks(broker: ticketing.TicketBroker, server: Server, key: str) -> None:
    calls: list[str] = []
    with pytest.raises(ticketing.TicketNotHeld):
        async with broker.campaign(key, "a") as leadership:
            leadership.keep(3600, on_lost=lambda: calls.append("keep"))
            leadership.on_lost(lambda: calls.append("on_lost"))
            server.force_release(key, leadership.token)
            await asyncio.sleep(TIMEOUT)
    await eventually_async(lambda: sorted(calls) == ["keep", "on_lost"])
