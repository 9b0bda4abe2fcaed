"""Submission of requests from an event loop, and delivery of their completions to its tasks."""

from __future__ import annotations

import asyncio
import itertools
from asyncio import get_running_loop
from collections import deque
from collections.abc import Callable
from typing import Any

from ._process import current_process
from ._telemetry import observed, subscribers
from ._ticketing import Call, Queue, Request, fork_generation
from ._waiter import Completion, Waiter
from ._workers import track_workers


def submit(create: Callable[..., Request], args: tuple[Any, ...] | None = None) -> tuple[Call, Completion]:
    """Starts the request `create(*args)` on the running loop."""
    loop: Any = get_running_loop()
    try:
        mailbox: LoopMailbox | None = loop._ticketing_mailbox
    except AttributeError:
        mailbox = None
    if mailbox is None or mailbox.generation != fork_generation():
        mailbox = _attach(loop)
    idle = mailbox.idle
    if not mailbox.is_batching and len(idle) < len(mailbox.waiters):
        mailbox.start_batch()
    request = observed(create, args or ()) if subscribers else create() if args is None else create(*args)
    waiter = idle.pop() if idle else mailbox.add_waiter()
    waiter.delegate, waiter._asyncio_future_blocking = None, True
    return request.submit(mailbox.queue, waiter.tag), waiter.completion


def _attach(loop: asyncio.AbstractEventLoop) -> LoopMailbox:
    # In a forked child, this subscribes to the log before the client starts.
    current_process()
    mailbox = LoopMailbox(loop)
    loop.add_reader(mailbox.queue.fileno(), _Reader(mailbox))
    # An attribute is several times faster than a table of loops.
    vars(loop)["_ticketing_mailbox"] = mailbox
    track_workers(loop)
    return mailbox


class LoopMailbox:
    """The completion queue of one loop in one process. Only the loop's thread uses it."""

    __slots__ = ("_completed", "_done", "_loop", "_tags", "generation", "idle", "is_batching", "queue", "waiters")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.queue = Queue()
        self.generation = fork_generation()
        #: By tag. Bounded by the highest number of concurrent requests so far.
        self.waiters: dict[int, Waiter] = {}
        #: Those without a pending request.
        self.idle: deque[Waiter] = deque()
        self.is_batching = False
        self._loop = loop
        self._tags = itertools.count()
        self._completed: deque[int] = deque()
        #: Stands in for the future of every request whose task is resumed directly.
        self._done: asyncio.Future[None] = loop.create_future()
        self._done.set_result(None)

    def add_waiter(self) -> Waiter:
        waiter = Waiter(self._done.get_loop, next(self._tags))
        self.waiters[waiter.tag] = waiter
        return waiter

    def start_batch(self) -> None:
        """Lets the requests of this loop iteration share one wake-up of the client thread."""
        self.is_batching = True
        self.queue.start_batch()
        self._loop.call_soon(self._end_batch)

    def _end_batch(self) -> None:
        self.is_batching = False
        self.queue.end_batch()

    def read(self) -> None:
        self._completed.extend(self.queue.drain())
        # Not from the reader callback, whose context a nested loop could not enter again.
        self._loop.call_soon(self._resume_tasks)

    def _resume_tasks(self) -> None:
        """Runs each waiting task directly. A loop callback for each would cost as much as its request."""
        completed, waiters, idle, done = self._completed, self.waiters, self.idle, self._done
        if len(completed) > 1:
            # Resumes the rest if a task raises `SystemExit` or `KeyboardInterrupt`, or runs a nested loop.
            self._loop.call_soon(self._resume_tasks)
        # In debug mode, the loop names the task of a slow callback.
        is_debug = self._loop.get_debug()
        while completed:
            waiter = waiters[completed.popleft()]
            if (callback := waiter.callback) is None or is_debug:
                del waiters[waiter.tag]
                waiter.retire()
            else:
                context = waiter.context
                waiter.callback, waiter.context, waiter.delegate = None, None, done
                idle.append(waiter)
                context.run(callback, done)

    def close(self) -> None:
        """Cancels the pending calls."""
        self.queue.close()
        # Closes the queue's descriptors now. The loop is in a reference cycle, and may be collected much later.
        if vars(self._loop).get("_ticketing_mailbox") is self:
            del vars(self._loop)["_ticketing_mailbox"]


class _Reader:
    """A loop's reader callback. The loop drops it on close."""

    def __init__(self, mailbox: LoopMailbox) -> None:
        self._mailbox = mailbox

    def __call__(self) -> None:
        self._mailbox.read()

    def __del__(self) -> None:
        self._mailbox.close()
