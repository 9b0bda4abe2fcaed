"""Delivers stop requests and losses to a task as cancellations."""

from __future__ import annotations

import asyncio
import sys
import weakref
from typing import Any

from ._holding import TicketBase
from ._loop import loop_mailbox

#: The bounds of the interval at which a task is cancelled again after a loss.
MIN_REPEAT_SECS, MAX_REPEAT_SECS = 0.1, 1.6


class Canceller:
    """Cancels the task of a block, in the manner of `asyncio.timeout`.

    A stop request cancels it once, so that it can finish its work. A loss cancels it until the block
    ends, because a cancellation is easily swallowed, for example by `asyncio.wait_for` before Python 3.12.

    Every `hold` has one and few are signalled, so it receives its completion directly, without a future.
    """

    __slots__ = (
        "_call", "_cancels", "_handle", "_initial_cancels", "_is_active", "_mailbox", "_monitor", "_tag", "_task", "_ticket",
    )  # fmt: skip

    def __init__(self, task: asyncio.Task[Any] | None, ticket: TicketBase) -> None:
        if task is None:
            raise RuntimeError("an auto-renewed block must run in a task, which is cancelled if the lock is lost")
        self._task = task
        self._ticket = weakref.ref(ticket)
        self._handle = ticket._handle
        self._monitor = ticket._get_monitor()
        self._is_active = True
        self._cancels = 0
        if sys.version_info >= (3, 11):
            self._initial_cancels = task.cancelling()
        self._mailbox = loop_mailbox(task.get_loop())
        self._watch()

    def _watch(self) -> None:
        self._call, self._tag = self._mailbox.submit(self._monitor.lost(), self)

    def done(self) -> bool:
        return not self._is_active

    def set_result(self, result: None, /) -> None:
        self._task.get_loop().call_soon(self._cancel)

    def _cancel(self) -> None:
        if not (self._is_active and self._handle.is_owned() and self._monitor.loss() and self._task.cancel()):
            return
        self._cancels += 1
        if (ticket := self._ticket()) is not None:
            for callback in ticket._on_lost:
                callback.call_if_on_loop()
        self._monitor = self._monitor.loss_only()
        if self._monitor.loss():
            # Cleanup code gets most of the advance notice, and the next attempt still precedes the expiry.
            delay = min(max(self._handle.remaining() * 0.8, MIN_REPEAT_SECS), MAX_REPEAT_SECS)
            self._task.get_loop().call_later(delay, self._cancel)
        else:
            self._watch()

    def finish(self) -> bool:
        """Withdraws the cancellations. Returns whether there were some and no others, which Python counts from 3.11."""
        self._is_active = False
        if self._call.withdraw():
            self._mailbox.pending.pop(self._tag, None)
        if sys.version_info >= (3, 11) and self._cancels:
            for _ in range(self._cancels):
                self._task.uncancel()
            return self._task.cancelling() <= self._initial_cancels
        return self._cancels > 0
