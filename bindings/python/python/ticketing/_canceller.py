"""Delivers stop requests and losses to a task as cancellations."""

import asyncio
import weakref
from typing import Any

from ._holding import TicketBase
from ._keys import describe_keys
from ._log import logger
from ._mailbox import Mailbox
from ._workers import collect_orphaned_block

#: The bounds of the interval at which a task is cancelled again after a loss.
MIN_REPEAT_SECS, MAX_REPEAT_SECS = 0.1, 1.6


class _UncancelledBlock:
    """Warns of a loss in a block that has outlived its task, such as a generator that other tasks resume."""

    __slots__ = ("_mailbox", "_tag", "_ticket")

    def __init__(self, ticket: TicketBase, mailbox: Mailbox, tag: int) -> None:
        self._ticket = weakref.ref(ticket, lambda _: mailbox.pending.pop(tag, None))
        self._mailbox, self._tag = mailbox, tag

    def done(self) -> bool:
        return False

    def set_result(self, result: None, /) -> None:
        if (ticket := self._ticket()) is None or not ticket._handle.is_owned():
            return
        if reason := ticket.loss_only.loss_reason:
            message = "%s was lost (%s), but its block cannot be cancelled, because the task that entered it has ended; %s"
            logger.warning(message, describe_keys(ticket._keys()), reason, "check `ticket.should_stop()` between steps")
        else:
            self._mailbox.pending[self._tag] = self


class Canceller:
    """Cancels the task of a block, in the manner of `asyncio.timeout`.

    A stop request cancels it once, so that it can finish its work. A loss cancels it until the block
    ends, because a cancellation is easily swallowed.

    Every `hold` has one and few are signalled, so it receives the signals directly, without a future.
    The caller must call `finish` unless the task ends first.
    """

    __slots__ = ("_cancels", "_initial_cancels", "_is_entry_task", "_mailbox", "_tag", "_task", "_ticket")

    def __init__(self, task: asyncio.Task[Any] | None, ticket: TicketBase, mailbox: Mailbox, is_entry_task: bool) -> None:
        if task is None:
            raise RuntimeError("an auto-renewed block must run in a task, which is cancelled if the lock is lost")
        #: `None` once the block or the task has ended.
        self._task: asyncio.Task[Any] | None = task
        self._ticket = weakref.ref(ticket)
        self._cancels = 0
        self._initial_cancels = task.cancelling()
        ticket._handle.subscribe(mailbox.queue, tag := next(mailbox.tags))
        self._mailbox, self._tag, self._is_entry_task = mailbox, tag, is_entry_task
        mailbox.pending[tag] = self
        if not (callbacks := mailbox.task_callbacks.setdefault(task, {})):
            task.add_done_callback(mailbox.on_task_done)
        callbacks[tag] = self

    def __call__(self, task: asyncio.Task[Any]) -> None:
        # The task's exception refers to its frames, and so to a generator that contains the block.
        self.finish()
        if self._is_entry_task and (ticket := self._ticket()) is not None:
            _UncancelledBlock(ticket, self._mailbox, self._tag).set_result(None)
            collect_orphaned_block(self._ticket, task)

    def done(self) -> bool:
        return self._task is None

    def set_result(self, result: None, /) -> None:
        if self._task is not None:
            self._task.get_loop().call_soon(self._cancel)

    def _cancel(self) -> None:
        task, ticket = self._task, self._ticket()
        if task is None or ticket is None or not (ticket._handle.is_owned() and ticket.is_lost() and task.cancel()):
            return
        self._cancels += 1
        for callback in ticket._on_lost:
            callback.call_if_on_loop()
        if ticket.loss_only.is_lost():
            # Cleanup code gets most of the advance notice, and the next attempt still precedes the expiry.
            delay = min(max(ticket.remaining() * 0.8, MIN_REPEAT_SECS), MAX_REPEAT_SECS)
            task.get_loop().call_later(delay, self._cancel)
        else:
            self._mailbox.pending[self._tag] = self

    def finish(self) -> bool:
        """Withdraws the cancellations. Returns whether there were some and no others."""
        task, self._task = self._task, None
        mailbox = self._mailbox
        mailbox.pending.pop(self._tag, None)
        if task is not None and (callbacks := mailbox.task_callbacks.get(task)):
            del callbacks[self._tag]
            if not callbacks:
                del mailbox.task_callbacks[task]
                task.remove_done_callback(mailbox.on_task_done)
        if not self._cancels:
            return False
        if task is not None:
            for _ in range(self._cancels):
                task.uncancel()
            return task.cancelling() <= self._initial_cancels
        return True
