"""Waits for requests to the extension module from an event loop, a thread or a greenlet.

Each event loop has a mailbox with a completion queue. A file descriptor wakes the
loop when the first completion of a batch arrives. A mailbox is used only on its
loop's thread, so it needs no lock. The greenlets of a thread share a mailbox in the
same way, so that a blocking call in one does not block the others.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import itertools
import select
import threading
import weakref
from collections.abc import Callable
from types import EllipsisType
from typing import Concatenate, ParamSpec, TypeAlias

from ._errors import TicketError, to_exception
from ._fork import check_fork, register_child_hook
from ._greenlets import running_hub, wait_readable
from ._greenlets import start as start_thread
from ._ticketing import Call, CompletionQueue, Failure, Held

P = ParamSpec("P")

#: A method of the extension module that starts a request.
Start: TypeAlias = Callable[Concatenate["CompletionQueue | None", int, P], Call]
#: The result of a successful request.
Result: TypeAlias = "Held | tuple[int, int] | bool | None"
Outcome: TypeAlias = "Result | Failure | EllipsisType"
#: Delivers an outcome to a task or a greenlet.
Future: TypeAlias = "asyncio.Future[Outcome] | concurrent.futures.Future[Outcome]"


class Mailbox:
    """The pending requests of an event loop, or of the greenlets of one thread."""

    __slots__ = ("__weakref__", "has_reader", "is_batching", "next_id", "pending", "queue")

    def __init__(self) -> None:
        self.queue = CompletionQueue()
        self.pending: dict[int, Future] = {}
        self.next_id = itertools.count().__next__
        self.has_reader = False
        self.is_batching = False

    def gather(self, loop: asyncio.AbstractEventLoop) -> None:
        """Batches the requests that tasks start during this loop iteration."""
        self.is_batching = True
        self.queue.gather()
        loop.call_soon(self.send_gathered)

    def send_gathered(self) -> None:
        self.is_batching = False
        self.queue.send_gathered()

    def deliver(self) -> None:
        for call_id, outcome in self.queue.take():
            future = self.pending.pop(call_id, None)
            if future is None or future.done():
                # The caller is gone. Dropping the outcome releases any lock in it.
                continue
            if outcome is ...:
                future.cancel()
            else:
                future.set_result(outcome)


class MailboxReader:
    """The loop's reader callback. A loop drops it on close, which closes the mailbox."""

    __slots__ = ("mailbox",)

    def __init__(self, mailbox: Mailbox) -> None:
        self.mailbox = mailbox

    def __call__(self) -> None:
        self.mailbox.deliver()

    def __del__(self) -> None:
        self.mailbox.queue.close()
        # The futures reference the loop and would keep it from being collected.
        self.mailbox.pending.clear()


class Mailboxes(threading.local):
    """The mailboxes of the event loops that have run on this thread."""

    def __init__(self) -> None:
        self.by_loop: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Mailbox] = (
            weakref.WeakKeyDictionary()
        )
        #: Caches the last lookup, because a thread rarely switches loops.
        self.last: tuple[weakref.ref[asyncio.AbstractEventLoop], weakref.ref[Mailbox]] | None = None


_mailboxes = Mailboxes()
#: Mailboxes for greenlets. Each thread has its own hub.
_hub_mailboxes: weakref.WeakKeyDictionary[object, Mailbox] = weakref.WeakKeyDictionary()


def loop_mailbox(loop: asyncio.AbstractEventLoop) -> Mailbox:
    """Returns the mailbox of the running loop."""
    check_fork()
    last = _mailboxes.last
    if last is not None and last[0]() is loop and (mailbox := last[1]()) is not None:
        return mailbox
    mailbox = _mailboxes.by_loop.get(loop)
    if mailbox is None:
        mailbox = _mailboxes.by_loop[loop] = Mailbox()
        loop.add_reader(mailbox.queue.fileno(), MailboxReader(mailbox))
    _mailboxes.last = weakref.ref(loop), weakref.ref(mailbox)
    return mailbox


#: The mailbox of the thread that runs callbacks for programs without an event loop.
_callbacks: Mailbox | None = None
_callbacks_lock = threading.Lock()


def _reset_after_fork() -> None:
    """Drops the parent's mailboxes, even if the child continues to use an inherited loop."""
    global _callbacks, _callbacks_lock
    _callbacks = None
    _callbacks_lock = threading.Lock()
    _mailboxes.by_loop.clear()
    _mailboxes.last = None
    _hub_mailboxes.clear()


register_child_hook(_reset_after_fork)


def start_call(start: Start[P], /, *args: P.args, **kwargs: P.kwargs) -> tuple[Call, asyncio.Future[Outcome]]:
    """Starts a request that completes a future of the running loop."""
    loop = asyncio.get_running_loop()
    mailbox = loop_mailbox(loop)
    if mailbox.pending and not mailbox.is_batching:
        mailbox.gather(loop)
    call_id = mailbox.next_id()
    call = start(mailbox.queue, call_id, *args, **kwargs)
    future = mailbox.pending[call_id] = loop.create_future()
    return call, future


async def run_call(start: Start[P], /, *args: P.args, **kwargs: P.kwargs) -> Result:
    """Runs a request on the running loop, and abandons it on cancellation."""
    call, future = start_call(start, *args, **kwargs)
    try:
        outcome = await future
    except BaseException:
        # The task was cancelled or the coroutine was closed.
        abandon(call, future)
        raise
    return unwrap(outcome)


def abandon(call: Call, future: Future) -> None:
    """Abandons a request whose caller is gone, whether or not it has completed."""
    call.abandon()
    if future.done() and not future.cancelled():
        outcome = future.result()
        if isinstance(outcome, Held):
            # Garbage collection would also release the lock, but a traceback can delay that.
            outcome.let_go()


def start_call_sync(
    start: Start[P], /, *args: P.args, **kwargs: P.kwargs
) -> tuple[Call, concurrent.futures.Future[Outcome] | None]:
    """Starts a request for `wait`. The future is `None` unless the caller is a greenlet."""
    hub = running_hub()
    if hub is None:
        return start(None, 0, *args, **kwargs), None
    check_fork()
    mailbox = _hub_mailboxes.get(hub)
    if mailbox is None:
        mailbox = _hub_mailboxes[hub] = Mailbox()
    call_id = mailbox.next_id()
    call = start(mailbox.queue, call_id, *args, **kwargs)
    future: concurrent.futures.Future[Outcome] = concurrent.futures.Future()
    mailbox.pending[call_id] = future
    if not mailbox.has_reader:
        mailbox.has_reader = True
        start_thread("ticketing", _serve_greenlets, mailbox)
    return call, future


def _serve_greenlets(mailbox: Mailbox) -> None:
    """Delivers completions from its own greenlet while requests are pending. Exits in a forked child."""
    while mailbox.pending and mailbox.queue.is_here():
        wait_readable(mailbox.queue.fileno())
        mailbox.deliver()
    mailbox.has_reader = False


def wait(
    call: Call, future: concurrent.futures.Future[Outcome] | None, timeout_secs: float | None = None
) -> Result:
    """Blocks the thread or greenlet until the request completes. Cancels it after `timeout_secs`."""
    if future is None:
        # Python runs signal handlers on the main thread, so its wait must be interruptible.
        is_main_thread = threading.get_ident() == threading.main_thread().ident
        return unwrap(call.wait(is_main_thread, timeout_secs))
    try:
        if timeout_secs is not None:
            concurrent.futures.wait([future], min(timeout_secs, threading.TIMEOUT_MAX))
            future.cancel()
        outcome = future.result()
    except BaseException:
        # A gevent or eventlet timeout fired, or the greenlet was killed.
        abandon(call, future)
        raise
    return unwrap(outcome)


def run_call_sync(start: Start[P], /, *args: P.args, **kwargs: P.kwargs) -> Result:
    """Runs a request, blocking the thread or greenlet until it completes."""
    return wait(*start_call_sync(start, *args, **kwargs))


def on_completion(start: Start[[]], function: Callable[[], object]) -> None:
    """Starts a request and calls `function` when it completes.

    The function runs on the running loop if there is one, otherwise in a greenlet or on the callback thread.
    """
    if asyncio._get_running_loop() is not None:
        start_call(start)[1].add_done_callback(lambda _: function())
    elif running_hub() is not None:
        start_thread("ticketing-callback", _call_greenlet, start, function)
    else:
        mailbox = _callback_mailbox()
        call_id = mailbox.next_id()
        future: concurrent.futures.Future[Outcome] = concurrent.futures.Future()
        future.add_done_callback(lambda _: function())
        # Register first, because the callback thread may see the completion before `start` returns.
        mailbox.pending[call_id] = future
        start(mailbox.queue, call_id)


def _call_greenlet(start: Start[[]], function: Callable[[], object]) -> None:
    """Runs in its own greenlet, because the greenlet that delivers completions must not block."""
    with contextlib.suppress(TicketError):
        wait(*start_call_sync(start))
    function()


def _callback_mailbox() -> Mailbox:
    global _callbacks
    check_fork()
    with _callbacks_lock:
        if _callbacks is None:
            mailbox = Mailbox()
            start_thread("ticketing-callbacks", _serve_callbacks, mailbox)
            _callbacks = mailbox
        return _callbacks


def _serve_callbacks(mailbox: Mailbox) -> None:
    poller = select.poll()
    poller.register(mailbox.queue.fileno(), select.POLLIN)
    while True:
        poller.poll()
        mailbox.deliver()


def unwrap(outcome: Outcome) -> Result:
    """Returns the result, or raises if the request failed or was cancelled."""
    if isinstance(outcome, Failure):
        raise to_exception(outcome)
    if isinstance(outcome, EllipsisType):
        raise concurrent.futures.CancelledError
    return outcome
