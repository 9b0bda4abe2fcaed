"""Delivery of completed calls to tasks, greenlets and callbacks."""

import asyncio
import itertools
import select
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from ._greenlets import start_thread, wait_readable
from ._shortage import reporting_shortage
from ._ticketing import Call, Queue, Request

#: The callbacks of each task's open blocks, by tag.
_TaskCallbacks = dict[asyncio.Task[Any], dict[int, Callable[[asyncio.Task[Any]], None]]]


class Recipient(Protocol):
    """The methods of a future that a mailbox uses."""

    def done(self) -> bool: ...

    def set_result(self, result: None, /) -> None: ...


class Mailbox:
    """A completion queue, and a future for each of its pending calls."""

    def __init__(self) -> None:
        with reporting_shortage("open a file descriptor"):
            self.queue = Queue()
        self.pending: dict[int, Recipient] = {}
        self.has_reader = False
        self._is_batching = False
        self.tags = itertools.count()
        self.task_callbacks: _TaskCallbacks = {}
        #: The done callback that a task's open blocks share, because a task searches all its callbacks to remove one.
        #: It is not a method, because every block would then create and compare two bound methods.
        self.on_task_done = partial(_run_task_callbacks, self.task_callbacks)

    def submit(self, request: Request, future: Recipient) -> Call:
        # Register first, because another thread may deliver the completion before `submit` returns.
        tag = next(self.tags)
        self.pending[tag] = future
        return request.submit(self.queue, tag)

    def start(self, loop: asyncio.AbstractEventLoop, request: Request) -> tuple[asyncio.Future[None], Call, int]:
        """Like `submit`, with a new future and its tag. The caller must claim or `withdraw` the call.

        The requests of one loop iteration share a write, unless there is only one caller. If the loop blocks or stops
        first, the core sends them within 10 ms.
        """
        if not self._is_batching and self.pending:
            loop.call_soon(self._end_batch)
            self._is_batching = True
            self.queue.start_batch()
        # First, so that the server already works while the future is created. Only this thread delivers the completion.
        call = request.submit(self.queue, tag := next(self.tags))
        future = self.pending[tag] = loop.create_future()
        return future, call, tag

    def wait_again(self, loop: asyncio.AbstractEventLoop, tag: int) -> asyncio.Future[None]:
        """Returns the future of a call whose claim has started the renewal of a late grant."""
        future = self.pending[tag] = loop.create_future()
        return future

    def withdraw(self, call: Call, tag: int) -> None:
        """For a cancelled task or a closed coroutine. It has no effect on a claimed call."""
        call.cancel()
        # The future would keep a loop alive that never runs again. A forked child, in which the queue is closed,
        # must keep its parent's tasks alive.
        if not self.queue.is_closed():
            self.pending.pop(tag, None)

    def _end_batch(self) -> None:
        self._is_batching = False
        self.queue.end_batch()

    def deliver(self) -> None:
        for tag in self.queue.drain():
            if (future := self.pending.pop(tag, None)) is not None and not future.done():
                future.set_result(None)

    def serve_greenlets(self) -> None:
        """Delivers from a greenlet, until no call is pending or the process has forked."""

        def serve() -> None:
            try:
                while self.pending and not self.queue.is_closed():
                    wait_readable(self.queue.fileno())
                    self.deliver()
            finally:
                # A signal handler can raise in this greenlet, and the shutdown that follows needs a reader.
                self.has_reader = False

        if not self.has_reader:
            self.has_reader = True
            start_thread("ticketing", serve)

    def serve_forever(self) -> None:
        if sys.platform == "win32":
            wait = partial(select.select, [self.queue.fileno()], [], [])
        else:
            # `select` rejects descriptors above 1023.
            poller = select.poll()
            poller.register(self.queue.fileno(), select.POLLIN)
            wait = poller.poll
        while wait():
            self.deliver()


def _run_task_callbacks(callbacks: _TaskCallbacks, task: asyncio.Task[Any]) -> None:
    for callback in callbacks.pop(task, {}).values():
        callback(task)
