"""Cancellation for threads, which have none of their own."""

import asyncio
import concurrent.futures
import threading
import weakref
from collections.abc import Callable
from typing import Any

from ._calls import run, submit_sync, wait
from ._holding import TicketBase
from ._interruptible import interruptibly
from ._ticketing import Call, Request


class StopEvent(threading.Event):
    """A `threading.Event` that stops the blocks that received it as `stop`, typically at shutdown.

    Once it is set, a waiting or later block raises `concurrent.futures.CancelledError`
    (`asyncio.CancelledError` in a coroutine). A running block gets a stop request, and holds
    its lock until it ends. An async `hold` that this cancels raises `TicketNotHeld`, with the reason `closed`.

    Set it in a signal handler. The handler suspends any block on the main thread, so `close_sync` there could only time
    out, and `sys.exit` would release the lock while the block's threads are stopping.

    >>> def export(broker: "TicketBroker", shutdown: "StopEvent") -> None:
    ...     with broker.hold("export", stop=shutdown) as ticket:
    ...         while not ticket.wait_for_stop_sync(timeout=1):
    ...             print("write a batch with the token", ticket.token)
    """

    def __init__(self) -> None:
        super().__init__()
        # No mutex, because `set` may run in a signal handler. Each member is added first, and then checks the flag.
        self._calls: set[Call] = set()
        self._tickets: weakref.WeakValueDictionary[int, TicketBase] = weakref.WeakValueDictionary()

    def set(self) -> None:
        """Sets the event, from any thread. It does not wait for the blocks."""
        # A repeated signal may interrupt a thread that holds the mutex of the base class.
        if not self.is_set():
            super().set()
        for call in self._calls.copy():
            call.cancel()
        for reference in self._tickets.valuerefs():
            if (ticket := reference()) is not None:
                ticket._handle.request_stop()

    def wait(self, timeout: float | None = None) -> bool:
        """Like `threading.Event.wait`, but signal handlers also run on Windows."""
        return interruptibly(super().wait, self.is_set, timeout)

    async def _run(self, create: Callable[[], Request]) -> Any:
        calls: list[Call] = []

        def on_submit(call: Call) -> None:
            calls.append(call)
            self._add_call(call)

        try:
            if not self.is_set():
                return await run(create, on_submit=on_submit)
        except concurrent.futures.CancelledError:
            pass
        finally:
            self._calls.difference_update(calls)
        raise asyncio.CancelledError

    def _run_sync(self, create: Callable[[], Request]) -> Any:
        if self.is_set():
            raise concurrent.futures.CancelledError
        call, future = submit_sync(create)
        try:
            self._add_call(call)
            return wait(call, future)
        except BaseException:
            # For an interrupted caller. It has no effect on a claimed call.
            call.cancel()
            raise
        finally:
            self._calls.discard(call)

    def _add_call(self, call: Call) -> None:
        self._calls.add(call)
        if self.is_set():
            call.cancel()

    def _add_block(self, ticket: TicketBase) -> None:
        self._tickets[id(ticket)] = ticket
        if self.is_set():
            ticket._handle.request_stop()
