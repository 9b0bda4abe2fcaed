"""Submission of requests from an event loop, and delivery of their completions to its tasks."""

from __future__ import annotations

import asyncio
import functools
import gc
import itertools
import weakref
from asyncio import get_running_loop
from collections import deque
from collections.abc import Callable
from typing import Any

from ._process import Process, current_process
from ._telemetry import observed, subscribers
from ._ticketing import Call, Queue, Request, fork_generation, running_loop_marker
from ._waiter import Completion, Waiter
from ._workers import track_workers

#: The `running_loop_marker` and mailbox of the latest batch on any thread, until that batch ends.
_latest_batch: dict[str, tuple[object, LoopMailbox]] = {}
# The marker would keep an abandoned loop and its locks alive, so the key is the phase that the garbage collector
# passes to its callbacks. A callback written in Python could swallow a `KeyboardInterrupt`.
gc.callbacks.append(_latest_batch.pop)


def submit(create: Callable[..., Request], args: tuple[Any, ...] | None = None) -> tuple[Call, Completion]:
    """Starts the request `create(*args)` on the running loop."""
    mailbox: LoopMailbox | None
    if (batch := _latest_batch.get("start")) is not None and batch[0] is running_loop_marker():
        mailbox = batch[1]
    else:
        loop: Any = get_running_loop()
        try:
            mailbox = loop._ticketing_mailbox
        except AttributeError:
            mailbox = None
    if mailbox is None or mailbox.generation != fork_generation():
        mailbox = _attach(get_running_loop())
    if not mailbox.is_batching and mailbox.pending:
        mailbox.start_batch()
    request = observed(create, args or ()) if subscribers else create() if args is None else create(*args)
    if (waiter := mailbox.idle) is None:
        waiter = mailbox.add_waiter()
    else:
        mailbox.idle = waiter.next_idle
    mailbox.pending += 1
    waiter.delegate, waiter._asyncio_future_blocking = None, True
    return request.submit(mailbox.queue, waiter.tag), waiter.completion


def _attach(loop: asyncio.AbstractEventLoop) -> LoopMailbox:
    mailbox = LoopMailbox(loop)
    loop.add_reader(mailbox.queue.fileno(), _Reader(mailbox, loop, current_process()))
    # An attribute is several times faster than a table of loops.
    vars(loop)["_ticketing_mailbox"] = mailbox
    track_workers(loop)
    return mailbox


class LoopMailbox:
    """The completion queue of one loop in one process. Only the loop's thread uses it.

    It keeps the loop alive only through the tasks that wait. A forked child must not collect those: it would
    run their cleanup code, and close a loop whose epoll instance it shares with the parent.
    """

    __slots__ = (
        "__weakref__", "_completed", "_done", "_get_loop", "_loop", "_tags", "generation", "idle", "is_batching",
        "pending", "queue", "waiters",
    )  # fmt: skip

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.queue = Queue()
        self.generation: int | None = fork_generation()
        #: By tag. Bounded by the highest number of concurrent requests so far.
        self.waiters: dict[int, Waiter] = {}
        #: The first in a linked list of those without a pending request.
        self.idle: Waiter | None = None
        self.pending = 0
        self.is_batching = False
        self._loop: asyncio.AbstractEventLoop = weakref.proxy(loop)
        self._get_loop = weakref.ref(loop, functools.partial(_invalidate, weakref.ref(self)))
        self._tags = itertools.count()
        self._completed: deque[int] = deque()
        #: Stands in for the future of every request whose task is resumed directly.
        self._done: asyncio.Future[None] = asyncio.Future(loop=self._loop)
        self._done.set_result(None)

    def add_waiter(self) -> Waiter:
        waiter = Waiter(self._get_loop, self.waiters, next(self._tags))
        self.waiters[waiter.tag] = waiter
        return waiter

    def start_batch(self) -> None:
        """Lets the requests of this loop iteration share one wake-up of the client thread, and one loop lookup."""
        self.is_batching = True
        self.queue.start_batch()
        self._loop.call_soon(self.end_batch)
        if (marker := running_loop_marker()) is not None:
            _latest_batch["start"] = marker, self

    def end_batch(self) -> None:
        _latest_batch.clear()
        self.is_batching = False
        self.queue.end_batch()

    def read(self) -> None:
        self._completed.extend(self.queue.drain())
        # Not from the reader callback, whose context a nested loop could not enter again.
        if self._completed:
            self._loop.call_soon(self._resume_tasks)

    def _resume_tasks(self) -> None:
        """Runs each waiting task directly. A loop callback for each would cost as much as its request."""
        completed, waiters, done = self._completed, self.waiters, self._done
        if len(completed) > 1:
            # Resumes the rest if a task raises `SystemExit` or `KeyboardInterrupt`, or runs a nested loop.
            self._loop.call_soon(self._resume_tasks)
        # In debug mode, the loop names the task of a slow callback.
        is_direct = not self._loop.get_debug()
        while completed:
            self.pending -= 1
            try:
                waiter = waiters[completed.popleft()]
            except KeyError:
                # Its task was cancelled.
                continue
            callbacks = waiter.callbacks
            if is_direct and len(callbacks) == 2 and waiter.delegate is None and not waiter._asyncio_future_blocking:
                # First, so that a signal handler that cancels the task can no longer take its callback.
                waiter.delegate = done
                callback, context = callbacks
                if context is not None:
                    # No calls until the task runs: after each one, a signal handler could raise and strand it.
                    callbacks[0] = callbacks[1] = None
                    waiter.next_idle, self.idle = self.idle, waiter
                    context.run(callback, done)
                    continue
            waiter.complete()


def _invalidate(reference: weakref.ref[LoopMailbox], _: object) -> None:
    """A finalizer can still run a loop whose weak references are cleared. That loop then needs a new mailbox."""
    if mailbox := reference():
        mailbox.generation = None


class _Reader:
    """A loop's reader callback. The loop drops it on close, which cancels the pending calls."""

    def __init__(self, mailbox: LoopMailbox, loop: asyncio.AbstractEventLoop, process: Process) -> None:
        self._mailbox, self._attributes, self._process = mailbox, vars(loop), process
        process.loop_mailboxes.add(mailbox)

    def __call__(self) -> None:
        self._mailbox.read()

    def __del__(self) -> None:
        self._mailbox.end_batch()
        self._mailbox.queue.close()
        # Closes the queue's descriptors now. The loop is in a reference cycle, and may be collected much later.
        self._process.loop_mailboxes.discard(self._mailbox)
        if self._attributes.get("_ticketing_mailbox") is self._mailbox:
            del self._attributes["_ticketing_mailbox"]
