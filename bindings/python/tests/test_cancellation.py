"""A cancelled, stopped or lost block signals its tasks and threads."""

import asyncio
import concurrent.futures
import contextlib
import threading
from collections.abc import Awaitable
from typing import Any

import pytest
import ticketing
from holders import (
    FORMS,
    LEASE,
    assert_held_until_finished,
    block_of,
    cancel_block,
)
from support import TIMEOUT, Server, Worker, eventually, is_free, join, on_threads
from test_asyncio import eventually_async


@pytest.mark.parametrize("form", FORMS)
async def test_block_without_a_worker_releases_and_signals(broker: ticketing.TicketBroker, form: str) -> None:
    ticket = await cancel_block(block_of(broker, form), asyncio.Event().wait)
    assert is_free(broker, "k") and ticket.loss_reason == "closed" and not ticket.loss_only.is_lost()


@pytest.mark.parametrize("form", FORMS)
async def test_raw_thread_and_shielded_task_are_signalled_first(broker: ticketing.TicketBroker, form: str) -> None:
    in_thread: concurrent.futures.Future[bool] = concurrent.futures.Future()
    watchers: list[Awaitable[bool]] = []

    async def hold() -> None:
        async with block_of(broker, form) as ticket:
            threading.Thread(target=lambda: in_thread.set_result(ticket.lost_sync(TIMEOUT))).start()
            watchers.extend([asyncio.create_task(ticket.lost()), asyncio.wrap_future(in_thread)])
            await asyncio.shield(watchers[0])

    task = asyncio.create_task(hold())
    await eventually_async(lambda: bool(watchers))
    task.cancel()
    await asyncio.wait([task])
    # A release that came first would make them return `False`.
    assert await asyncio.gather(*watchers) == [True, True]
    assert is_free(broker, "k")


@pytest.mark.parametrize("form", ["keep", "ticket"])
async def test_cancelled_inner_block_does_not_stop_the_outer_one(broker: ticketing.TicketBroker, form: str) -> None:
    async with block_of(broker, form) as ticket:
        await cancel_block(ticket, asyncio.Event().wait)
        assert not ticket.is_lost() and not is_free(broker, "k")


@pytest.mark.parametrize("form", FORMS)
def test_interrupted_block_signals_a_thread_that_shares_its_ticket(
    broker: ticketing.TicketBroker, worker: Worker, form: str
) -> None:
    def share(_: int) -> None:
        with ticket:
            worker()

    with pytest.raises(KeyboardInterrupt), block_of(broker, form) as ticket:
        on_threads(1, share)
        assert worker.started.wait(TIMEOUT)
        raise KeyboardInterrupt
    assert ticket.is_lost()
    assert_held_until_finished(broker, worker)


@pytest.mark.parametrize("form", ["keep", "campaign"])
async def test_close_releases_a_block_that_ends(server: Server, broker: ticketing.TicketBroker, form: str) -> None:
    closing = ticketing.connect(server.address)
    with pytest.raises(ticketing.TicketNotHeld):
        async with block_of(closing, form):
            close = asyncio.create_task(closing.close())
            await asyncio.sleep(TIMEOUT)
    await close
    assert is_free(broker, "k")


@pytest.mark.parametrize("swallows_all", [False, True])
async def test_loss_cannot_be_swallowed(server: Server, broker: ticketing.TicketBroker, swallows_all: bool) -> None:
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with broker.hold("k", lease=LEASE, keep=3600) as ticket:
            server.force_release("k", ticket.token)
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT)
            if not swallows_all:
                await asyncio.sleep(TIMEOUT)
                pytest.fail("the block was not cancelled again")
    assert caught.value.loss_reason == "revoked"
    task = asyncio.current_task()
    assert task is not None and task.cancelling() == 0


async def test_stopped_block_is_cancelled_again_only_by_a_loss(server: Server, broker: ticketing.TicketBroker) -> None:
    stop = ticketing.StopEvent()
    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with broker.hold("k", lease=LEASE, keep=3600, stop=stop) as ticket:
            stop.set()
            with pytest.raises(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT)
            await asyncio.sleep(1.8)
            server.force_release("k", ticket.token)
            await asyncio.sleep(TIMEOUT)
    assert caught.value.loss_reason == "revoked"


def test_unobserved_loss_is_visible_after_the_block(server: Server, broker: ticketing.TicketBroker) -> None:
    with pytest.raises(ticketing.TicketNotHeld), broker.acquire_sync("k") as ticket:
        server.force_release("k", ticket.token)
    assert ticket.is_lost() and ticket.loss_only.is_lost() and ticket.should_stop()


@pytest.mark.parametrize("form", ["hold", "campaign"])
def test_thread_is_withdrawn_or_signalled(server: Server, broker: ticketing.TicketBroker, form: str) -> None:
    stop = ticketing.StopEvent()
    block: Any = broker.hold("k", wait=LEASE, stop=stop) if form == "hold" else broker.campaign("k", "a")
    enter = block(lambda _: pytest.fail("entered the block"))
    with block as ticket:
        waiters = on_threads(2, lambda _: enter())
        eventually(lambda: server.waiting() == 2)
        assert not ticket.wait_for_stop_sync(0)
        (stop.set if form == "hold" else block.cancel)()
        for waiter in waiters + on_threads(1, lambda _: enter()):
            assert isinstance(waiter.exception(TIMEOUT), concurrent.futures.CancelledError)
        eventually(lambda: server.waiting() == 0)
        assert ticket.should_stop() and not is_free(broker, "k")
    assert is_free(broker, "k")


async def test_stop_event_withdraws_a_task(server: Server, broker: ticketing.TicketBroker) -> None:
    stop = ticketing.StopEvent()
    async with broker.hold("k"):
        waiter = asyncio.create_task(broker.hold("k", stop=stop).__aenter__())
        await eventually_async(lambda: server.waiting() == 1)
        join(on_threads(1, lambda _: stop.set()))
        await eventually_async(lambda: waiter.cancelled() and server.waiting() == 0)


async def test_swallowed_advance_notice_is_repeated(broker: ticketing.TicketBroker) -> None:
    with pytest.raises(ticketing.TicketNotHeld):
        async with broker.hold("k", lease=3, keep=0):
            for _ in range(3):
                with pytest.raises(asyncio.CancelledError):
                    await asyncio.sleep(TIMEOUT)
            await asyncio.sleep(TIMEOUT)
    task = asyncio.current_task()
    assert task is not None and task.cancelling() == 0


def test_a_task_that_exits_does_not_strand_its_batch(broker: ticketing.TicketBroker) -> None:
    async def hold(key: str) -> None:
        await (await broker.acquire(key)).release()
        raise SystemExit

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        tasks = [loop.create_task(hold(f"k{number}")) for number in range(20)]
        loop.call_later(TIMEOUT, loop.stop)
        for _ in tasks:
            with pytest.raises(SystemExit):
                loop.run_forever()
        assert all(isinstance(task.exception(), SystemExit) for task in tasks)


def test_grants_to_tasks_that_their_batch_cancels_are_released(broker: ticketing.TicketBroker) -> None:
    keys = [f"k{number}" for number in range(20)]

    async def main() -> None:
        async def hold(key: str) -> None:
            async with broker.hold(key, lease=LEASE, keep=0):
                for task in tasks:
                    task.cancel()

        tasks = [asyncio.create_task(hold(key)) for key in keys]
        await asyncio.sleep(0)
        # Blocks the loop, so that the grants arrive as one batch.
        eventually(lambda: all(broker.status_sync(key).holders for key in keys))
        await asyncio.wait(tasks)
        eventually(lambda: all(is_free(broker, key) for key in keys))

    asyncio.run(main())
