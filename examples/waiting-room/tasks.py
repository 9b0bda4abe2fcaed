"""Runs coroutines concurrently, and leaves none of them running."""

import asyncio
from collections.abc import Awaitable, Iterable


async def first_of(*work: Awaitable[object]) -> None:
    """Waits until one completes, and cancels the rest. Propagates its exception."""
    await _run(work, asyncio.FIRST_COMPLETED)


async def all_of(*work: Awaitable[object]) -> None:
    """Waits until all complete. The first exception cancels the rest and propagates."""
    await _run(work, asyncio.FIRST_EXCEPTION)


async def _run(work: Iterable[Awaitable[object]], return_when: str) -> None:
    tasks = [asyncio.ensure_future(awaitable) for awaitable in work]
    try:
        done, _ = await asyncio.wait(tasks, return_when=return_when)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
