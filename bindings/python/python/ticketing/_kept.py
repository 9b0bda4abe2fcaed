"""Loss notification for auto-renewed locks."""

from __future__ import annotations

import asyncio
import concurrent.futures
import sys

from ._calls import run_call, start_call_sync, wait
from ._errors import TicketClosed, to_exception
from ._ticketing import Failure, Keeping, read_secs
from ._types import Seconds


class Kept:
    """A handle to an auto-renewed lock, returned by `Ticket.keep`.

    The handle keeps the ticket alive, and therefore the lock held.

    A lock is lost when another client may soon acquire it: renewal failed and the lease
    is about to expire, the requested or the server's maximum hold time is reached, or the
    client was closed. Loss is reported ahead of expiry by a fifth of the lease or 2 s,
    whichever is less. Stop the protected work when that happens.

    >>> def write_report(broker: "TicketBroker", pages: list[str]) -> None:
    ...     with broker.acquire_sync("report") as ticket:
    ...         kept = ticket.keep(6 * 3600)
    ...         for page in pages:
    ...             if kept.is_lost():
    ...                 break
    ...             print("write the page with the token", ticket.token)
    """

    __slots__ = ("__weakref__", "_keeping", "_ticket")

    def __init__(self, ticket: object, keeping: Keeping) -> None:
        #: A strong reference, because a caller that waits for loss relies on holding the lock.
        self._ticket = ticket
        self._keeping = keeping

    def is_lost(self) -> bool:
        """Returns whether the lock is lost."""
        return self._keeping.is_lost()

    async def lost(self) -> bool:
        """Waits until the lock is lost (`True`) or released normally (`False`)."""
        try:
            return await run_call(self._keeping.lost) is True
        except TicketClosed:
            # The client is closed, so the state is final.
            return self.is_lost()

    def lost_sync(self, timeout: Seconds | None = None) -> bool:
        """Blocking variant of `lost`. Also returns `False` if `timeout` elapses first."""
        timeout_secs = None if timeout is None else to_secs("timeout", timeout)
        try:
            return wait(*start_call_sync(self._keeping.lost), timeout_secs) is True
        except TicketClosed:
            return self.is_lost()
        except concurrent.futures.CancelledError:
            return False

    def __repr__(self) -> str:
        return f"<Kept{' lost' if self.is_lost() else ''}>"


def to_secs(name: str, value: Seconds) -> float:
    """Validates a duration that is not passed straight to the core, and converts it to seconds."""
    secs = read_secs(name, value)
    if isinstance(secs, Failure):
        raise to_exception(secs)
    return secs


class LossCanceller:
    """Cancels the task in an `async with` block when its lock is lost, in the manner of `asyncio.timeout`."""

    __slots__ = ("_initial_cancels", "_is_triggered", "_task", "keeping")

    def __init__(self) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock with `keep` must be acquired in a task, which is cancelled if the lock is lost")
        self._task: asyncio.Task[object] | None = task
        self._initial_cancels = _cancel_count(task)
        self._is_triggered = False
        self.keeping: Keeping | None = None

    def reason(self) -> str | None:
        """Describes why the lock was lost."""
        return None if self.keeping is None else self.keeping.loss_reason()

    def trigger(self) -> None:
        """Cancels the task, unless the block has exited."""
        if self._task is not None:
            self._is_triggered = True
            self._task.cancel()

    def finish(self, error: BaseException | None) -> bool:
        """Called on block exit. Returns whether lock loss was the only cause of the task's cancellation."""
        task, self._task = self._task, None
        if task is None or not self._is_triggered:
            return False
        if sys.version_info >= (3, 11):
            task.uncancel()
        return _cancel_count(task) <= self._initial_cancels and isinstance(error, asyncio.CancelledError)


def _cancel_count(task: asyncio.Task[object]) -> int:
    """Returns the number of pending cancellation requests. Python counts them from 3.11."""
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return 0
