"""Loss notification: polling, waiting, callbacks and task cancellation."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import sys
from collections.abc import Callable

from ._calls import run, submit, submit_sync, wait
from ._errors import TicketClosed, TicketForked, TicketNotHeld
from ._greenlets import start_thread_soon
from ._log import logger
from ._process import current_process
from ._ticketing import Handle, Monitor, to_secs
from ._types import Seconds


class LossSource:
    """The methods that `Ticket`, `Tickets` and `Kept` share."""

    __slots__ = ()

    def _get_monitor(self) -> Monitor:
        raise NotImplementedError

    def is_lost(self) -> bool:
        """Returns whether the lock is lost, in which case the protected work must stop.

        A lock is lost when another client may soon acquire it. Loss is final, and is reported ahead of
        expiry by a fifth of the lease or 2 s, whichever is less. A release is not a loss.
        """
        return self.loss_reason is not None

    @property
    def loss_reason(self) -> str | None:
        """Why the lock is lost, or `None` if it is not. Later versions may add reasons.

        - `lease_expiring`: the lease is about to expire, and is not auto-renewed
        - `time_limit`: the duration passed to `keep` has elapsed
        - `renewal_rejected`: the server declined a renewal, usually because of its `--max-hold`
        - `renewal_unconfirmed`: the server was unreachable, or this process was paused
        - `not_held`: the server no longer has this grant
        - `revoked`: an operator released the lock by force
        - `closed`: the client was closed
        - `forked`: this is a forked child, and the lock belongs to the parent
        """
        try:
            loss = self._get_monitor().loss()
        except (TicketForked, TicketNotHeld) as error:
            return "forked" if isinstance(error, TicketForked) else None
        return loss[0] if loss else None

    async def lost(self) -> bool:
        """Waits until the lock is lost (`True`) or released normally (`False`)."""
        with contextlib.suppress(TicketClosed, TicketNotHeld):
            await run(self._get_monitor().lost)
        return self.is_lost()

    def lost_sync(self, timeout: Seconds | None = None) -> bool:
        """Blocking variant of `lost`. Also returns `False` if `timeout` elapses first."""
        timeout_secs = None if timeout is None else to_secs("timeout", timeout)
        with contextlib.suppress(TicketClosed, TicketNotHeld, concurrent.futures.CancelledError):
            wait(*submit_sync(self._get_monitor().lost), timeout_secs)
        return self.is_lost()


class Kept(LossSource):
    """A handle to an auto-renewed lock, returned by `Ticket.keep`. It reports the loss of the lock.

    The handle keeps the ticket alive, and therefore the lock held.

    >>> def write_report(broker: "TicketBroker", pages: list[str]) -> None:
    ...     with broker.acquire_sync("report") as ticket:
    ...         kept = ticket.keep(6 * 3600)
    ...         for page in pages:
    ...             if kept.is_lost():
    ...                 break
    ...             print("write the page with the token", ticket.token)
    """

    __slots__ = ("__weakref__", "_monitor", "_ticket")

    def __init__(self, ticket: object, monitor: Monitor) -> None:
        self._ticket = ticket
        self._monitor = monitor

    def _get_monitor(self) -> Monitor:
        return self._monitor

    @property
    def warning(self) -> str | None:
        """A message if the duration passed to `keep` exceeds the server's `--max-hold`. It is also logged."""
        return self._monitor.warning()

    def __repr__(self) -> str:
        return f"<Kept{' lost' if self.is_lost() else ''}>"


class LossCallback:
    """An `on_lost` callback. It runs on the loop that created it if that is still running, or on a new thread."""

    def __init__(self, function: Callable[[], object], handle: Handle) -> None:
        self._function = function
        self._handle = handle
        self._loop = asyncio._get_running_loop()
        self._context = contextvars.copy_context()

    def schedule(self) -> None:
        if self._loop is not None and self._loop.is_running():
            # If the loop has just closed, the finalizer of `_LoopCall` takes over.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(_LoopCall(self))
        else:
            self.start_thread()

    def start_thread(self) -> None:
        if self._handle.is_owned() and not current_process().is_exiting:
            # Several locks can be lost at once, and their callbacks must not wait for this one.
            start_thread_soon("ticketing-lost", self.call)

    def call(self) -> None:
        try:
            if self._handle.is_owned():
                self._context.run(self._function)
        except BaseException as error:
            if not isinstance(error, Exception) and asyncio._get_running_loop() is not None:
                # Let it stop the loop, as it would from any other callback. On a thread it is only logged.
                raise
            logger.exception("lock %r was lost, and its on_lost callback failed", self._handle.key())


class _LoopCall:
    """A scheduled callback, which moves to a thread if its loop closes first and drops it."""

    def __init__(self, callback: LossCallback) -> None:
        self._callback = callback
        self._has_run = False

    def __call__(self) -> None:
        self._has_run = True
        self._callback.call()

    def __del__(self) -> None:
        if not self._has_run:
            self._callback.start_thread()


class LossCanceller:
    """Cancels the task of an `async with` block when its lock is lost, in the manner of `asyncio.timeout`."""

    def __init__(self, handle: Handle, monitor: Monitor) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("an auto-renewed block must run in a task, which is cancelled if the lock is lost")
        self._task = task
        if sys.version_info >= (3, 11):
            self._initial_cancels = task.cancelling()
        #: The name and the description of the loss for which the task was cancelled.
        self.loss: tuple[str, str] | None = None

        def cancel(_: object) -> None:
            # The end of the block gives up the handle before it yields to the loop.
            if handle.is_owned() and (loss := monitor.loss()):
                self.loss = loss
                task.cancel()

        submit(monitor.lost)[1].add_done_callback(cancel)

    def uncancel(self) -> bool:
        """Withdraws the cancellation. Returns whether it was the only one, which Python counts from 3.11."""
        if sys.version_info >= (3, 11):
            return self._task.uncancel() <= self._initial_cancels
        return True
