"""Runs the work of the threaded service, to which steps.py links, with `asyncio.to_thread`."""

import asyncio
import threading

import steps
import ticketing


async def work(ticket: ticketing.Ticket) -> None:
    task, ended = asyncio.current_task(), threading.Event()
    assert task is not None
    try:
        await asyncio.to_thread(steps.run_steps, ticket, ended, lambda: task.get_loop().call_soon_threadsafe(task.cancel))
    except asyncio.CancelledError:
        if ticket.loss_only.is_lost():
            # Swallows the cancellation, as `asyncio.wait_for` can. The client must repeat it.
            await asyncio.Event().wait()
        raise
    finally:
        ended.set()


async def report(error: Exception) -> None:
    await asyncio.to_thread(steps.report, error)
