"""Test helpers: the forms of a block, and the threads that outlive one."""

import asyncio
import contextlib
import gc
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import anyio.from_thread
import anyio.to_thread
import pytest
import ticketing
from support import Worker, eventually, is_free
from test_asyncio import eventually_async

#: Longer than `TIMEOUT`, so that only a release frees a lock.
LEASE = 250
FORMS = ["fixed", "keep", "multiple", "campaign", "ticket"]


def block_of(broker: ticketing.TicketBroker, form: str) -> Any:
    if form == "ticket":
        return broker.acquire_sync("k", lease=LEASE)
    if form == "campaign":
        return broker.campaign("k", "a", lease=LEASE)
    return broker.hold(["j", "k"] if form == "multiple" else "k", lease=LEASE, keep=3600 if form == "keep" else 0)


async def cancel_block(block: Any, body: Callable[[], Awaitable[object]], when: Callable[[], bool] = lambda: True) -> Any:
    """Runs `body` in the block, cancels it, and returns the ticket once the task has ended."""
    tickets: list[Any] = []

    async def hold() -> None:
        async with block as ticket:
            tickets.append(ticket)
            await body()

    task = asyncio.create_task(hold())
    await eventually_async(lambda: bool(tickets) and when())
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    return tickets.pop()


def abandonable_job(worker: Worker) -> Awaitable[None]:
    """Returns an AnyIO job that a cancelled task leaves running."""
    return anyio.to_thread.run_sync(worker, abandon_on_cancel=True)


def assert_held_until_finished(broker: ticketing.TicketBroker, worker: Worker) -> None:
    assert not is_free(broker, "k")
    worker.finish.set()
    eventually(lambda: is_free(broker, "k"))


@contextlib.contextmanager
def no_automatic_collection() -> Iterator[None]:
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def cancel_and_run(scope: anyio.CancelScope, function: Callable[[], None]) -> None:
    anyio.from_thread.run_sync(scope.cancel)
    function()


async def abandon(worker: Worker) -> None:
    """Leaves an AnyIO job running, as a timeout does."""
    with anyio.CancelScope() as scope:
        await anyio.to_thread.run_sync(cancel_and_run, scope, worker, abandon_on_cancel=True)
