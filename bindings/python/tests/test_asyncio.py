"""asyncio integration: task cancellation, closed loops and multiple loops."""

import asyncio
import contextlib
import gc
import os
import time
import weakref
from collections.abc import Callable
from typing import Any

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, in_loop, is_free, join, on_threads

NewLoop = Callable[[], asyncio.AbstractEventLoop]


async def eventually_async(condition: Callable[[], bool], what: str = "the condition") -> None:
    """Polls until `condition` is true, without blocking the loop."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {TIMEOUT} s waiting for {what}"
        await asyncio.sleep(0.01)


async def wait_until_free(broker: ticketing.TicketBroker, key: str) -> None:
    await eventually_async(lambda: is_free(broker, key), "the release")


async def test_requests_are_sent_while_the_loop_is_blocked(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    """Sending does not depend on the loop iteration finishing."""
    await broker.wait_ready()
    keys = [f"{key}:{number}" for number in range(40)]

    async def take(name: str) -> ticketing.Ticket:
        return await broker.acquire(name, lease=60)

    tasks = [asyncio.create_task(take(name)) for name in keys]
    sent: list[bool] = []

    def block() -> None:
        """Runs after all tasks have started."""
        with ticketing.TicketBroker(server.address) as other:
            eventually(lambda: not any(is_free(other, name) for name in keys))
        sent.append(True)

    asyncio.get_running_loop().call_soon(block)
    tickets = await asyncio.gather(*tasks)
    assert sent
    for ticket in tickets:
        await ticket.release()


async def test_cancelled_task_leaves_the_queue(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    held = await broker.acquire(key, lease=250)
    errors: list[BaseException] = []

    async def wait() -> None:
        try:
            await broker.acquire(key, wait=200)
        except BaseException as error:
            errors.append(error)
            raise

    tasks = [asyncio.create_task(wait()) for _ in range(50)]
    await eventually_async(lambda: server.waiting() == 50)
    for task in tasks:
        task.cancel()
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(error, asyncio.CancelledError) for error in results)
    assert len(errors) == 50
    await eventually_async(lambda: server.waiting() == 0)
    await held.release()
    assert is_free(broker, key)


async def test_timeout_racing_the_grant_leaks_no_lock(broker: ticketing.TicketBroker, key: str) -> None:
    """The grant arrives before, after or at the moment of the timeout."""
    granted = 0
    # The long timeouts ensure that some acquires succeed on a slow machine.
    for step in [*range(120), *(2**power for power in range(7, 17))]:
        try:
            ticket = await asyncio.wait_for(broker.acquire(key, lease=250), step * 0.000_1)
        except (TimeoutError, ticketing.TicketTimeout):
            pass
        else:
            granted += 1
            await ticket.release()
    await wait_until_free(broker, key)
    assert granted > 0


async def test_cancel_racing_the_grant_leaks_no_lock(broker: ticketing.TicketBroker, key: str) -> None:
    loop = asyncio.get_running_loop()
    for step in range(120):
        task = loop.create_task(broker.acquire(key, lease=250))
        loop.call_later(step * 0.000_05, task.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await (await task).release()
    await wait_until_free(broker, key)


async def test_grant_to_a_cancelled_task_is_released(broker: ticketing.TicketBroker, key: str) -> None:
    """The task is cancelled after its future has resolved, but before the task resumes."""
    for _ in range(50):
        task = asyncio.create_task(broker.acquire(key, lease=250))
        while not task.done() and (not (waiting := getattr(task, "_fut_waiter", None)) or not waiting.done()):
            await asyncio.sleep(0)
        if not task.done():
            break
        # The task finished first; try again.
        await task.result().release()
    else:
        pytest.fail("never observed the task between the grant and its resumption")
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await wait_until_free(broker, key)


async def test_cancelled_release_still_completes(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = await broker.acquire(key, lease=250)
    task = asyncio.create_task(ticket.release())
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await wait_until_free(broker, key)


async def test_cancel_does_not_affect_other_acquires(broker: ticketing.TicketBroker, key: str) -> None:
    tasks = [asyncio.create_task(broker.acquire(f"{key}{number}")) for number in range(100)]
    await asyncio.sleep(0)
    for task in tasks[::2]:
        task.cancel()
    for ticket in await asyncio.gather(*tasks[1::2]):
        await ticket.release()


def test_broker_works_across_successive_loops(
    broker: ticketing.TicketBroker, key: str, new_loop: NewLoop
) -> None:
    async def cycle() -> int:
        async with await broker.acquire(key) as ticket:
            return ticket.token

    tokens = []
    for _ in range(20):
        loop = new_loop()
        tokens.append(loop.run_until_complete(cycle()))
        loop.close()
    assert sorted(tokens) == tokens
    # Alternate between two loops, re-entering each.
    loops = [new_loop(), new_loop()]
    for _ in range(5):
        for loop in loops:
            loop.run_until_complete(cycle())
    for loop in loops:
        loop.close()


def test_ticket_moves_between_loops_and_threads(
    broker: ticketing.TicketBroker, key: str, new_loop: NewLoop
) -> None:
    first, second = new_loop(), new_loop()
    ticket = first.run_until_complete(broker.acquire(key))
    first.close()
    second.run_until_complete(in_loop(ticket.release))
    ticket = second.run_until_complete(broker.acquire(key))
    second.close()
    join(on_threads(1, lambda _: ticket.release_sync()))
    broker.try_acquire_sync(key).release_sync()


def test_loops_in_several_threads(broker: ticketing.TicketBroker, key: str, new_loop: NewLoop) -> None:
    counter = 0

    async def add() -> None:
        nonlocal counter
        for _ in range(20):
            async with await broker.acquire(key, wait=200):
                seen = counter
                await asyncio.sleep(0)
                counter = seen + 1

    def run(_: int) -> None:
        loop = new_loop()
        try:
            loop.run_until_complete(asyncio.wait_for(add(), TIMEOUT))
        finally:
            loop.close()

    join(on_threads(8, run))
    assert counter == 160


def test_grant_to_a_closed_loop_is_released(
    broker: ticketing.TicketBroker, key: str, new_loop: NewLoop
) -> None:
    """The loop closes while the acquire is queued and its task is still referenced."""
    held = broker.acquire_sync(key)
    loop = new_loop()
    acquire = broker.acquire(key, wait=200, lease=250)
    task = loop.create_task(acquire)
    loop.run_until_complete(asyncio.sleep(0.01))
    eventually(lambda: acquire.place_sync().place == 1)  # noqa: F821 (deleted below)
    loop.close()
    held.release_sync()
    eventually(lambda: is_free(broker, key), "the release of the grant")
    assert not task.done()
    acquire.close()
    del task, acquire
    gc.collect()


def test_closed_loops_keep_no_descriptors(broker: ticketing.TicketBroker, key: str, new_loop: NewLoop) -> None:
    async def cycle() -> None:
        async with broker.hold(key):
            pass

    open_files, loops = len(os.listdir("/proc/self/fd")), []
    for _ in range(30):
        loops.append(new_loop())
        loops[-1].run_until_complete(cycle())
        loops[-1].close()
    assert len(os.listdir("/proc/self/fd")) < open_files + len(loops)


def test_loop_is_collected_after_a_cancelled_acquire(
    broker: ticketing.TicketBroker, key: str, new_loop: NewLoop
) -> None:
    """A leak would exhaust the file descriptors of a program that calls `asyncio.run` repeatedly."""
    held = broker.acquire_sync(key, lease=250)

    async def time_out() -> None:
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(broker.acquire(key, wait=200), 0.001)

    def run() -> weakref.ref[asyncio.AbstractEventLoop]:
        loop = new_loop()
        loop.run_until_complete(time_out())
        loop.close()
        return weakref.ref(loop)

    loops = [run() for _ in range(10)]
    gc.collect()
    assert [loop() for loop in loops] == [None] * 10
    held.release_sync()


async def test_cancelled_futures_are_freed(broker: ticketing.TicketBroker, server: Server, key: str) -> None:
    def futures() -> int:
        gc.collect()
        return sum(issubclass(type(obj), asyncio.Future) for obj in gc.get_objects())

    held = await broker.acquire(key, lease=250)
    before = futures()
    for _ in range(100):
        task = asyncio.create_task(broker.acquire(key, wait=200))
        await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
    await eventually_async(lambda: futures() <= before + 10, "the cancelled futures to be freed")
    await held.release()


def test_destroyed_task_leaves_the_queue(
    broker: ticketing.TicketBroker, server: Server, key: str, new_loop: NewLoop
) -> None:
    held = broker.acquire_sync(key)
    loop = new_loop()
    steps = broker.acquire(key, wait=200).__await__()

    async def first_step() -> None:
        next(steps)  # noqa: F821 (deleted below)

    loop.run_until_complete(first_step())
    eventually(lambda: server.waiting() == 1)
    del steps
    gc.collect()
    eventually(lambda: server.waiting() == 0, "the acquire to leave the queue")
    loop.close()
    held.release_sync()


def test_await_without_a_running_loop_raises(broker: ticketing.TicketBroker, key: str) -> None:
    with pytest.raises(RuntimeError, match="no running event loop"):
        broker.acquire(key).send(None)


def test_async_calls_under_another_framework_name_asyncio(broker: ticketing.TicketBroker, key: str) -> None:
    """Trio also drives a coroutine with `send`, and without an asyncio loop."""
    ticket = broker.hold("held").acquire_sync()
    calls: list[Callable[[], Any]] = [
        broker.hold(key).__aenter__, broker.try_hold(key).__aenter__, broker.hold(key).acquire,
        broker.hold(key, stop=ticketing.StopEvent()).acquire, broker.campaign(key, "value").__aenter__, broker.wait_ready,
        ticket.__aenter__, ticket.lost, ticket.wait_for_stop, ticket.release,
    ]  # fmt: skip
    for call in calls:
        with pytest.raises(RuntimeError, match="require asyncio"):
            call().send(None)
    ticket.release_sync()
    assert is_free(broker, key)


async def test_pending_acquire_does_not_block_the_loop(broker: ticketing.TicketBroker, key: str) -> None:
    held = await broker.acquire(key)
    waiting = asyncio.create_task(broker.acquire(key, wait=200))
    for _ in range(1000):
        await asyncio.sleep(0)
    assert not waiting.done()
    await held.release()
    await (await waiting).release()


async def test_ten_thousand_concurrent_acquires(broker: ticketing.TicketBroker, key: str) -> None:
    tickets = await asyncio.gather(*(broker.acquire(f"{key}:{number}") for number in range(10_000)))
    await asyncio.gather(*(ticket.release() for ticket in tickets))


async def test_max_pending_is_enforced(server: Server, key: str) -> None:
    async with ticketing.TicketBroker(server.address, max_pending=3) as broker, await broker.acquire(key):
        waiting = [asyncio.create_task(broker.acquire(key, wait=200)) for _ in range(3)]
        await asyncio.sleep(0)
        with pytest.raises(ticketing.TicketClientCapacity):
            await broker.acquire(key)
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
