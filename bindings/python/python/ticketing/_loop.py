"""Delivery of completed calls to the futures of an event loop."""

import asyncio
import socket
import weakref
from collections.abc import Callable

from ._mailbox import Mailbox
from ._process import current_process
from ._shortage import reporting_shortage
from ._workers import track_workers

#: The polling interval on Windows if a firewall or a VPN has reset the queue's loopback connection.
_POLL_SECS = 0.01

#: Weak references to the loop and the mailbox of the latest lookup. One tuple, so that threads replace it atomically.
_latest: tuple[Callable[[], object], Callable[[], Mailbox | None]] = (lambda: None, lambda: None)


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def require_loop() -> asyncio.AbstractEventLoop:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        remedy = "With Trio or another framework, use a plain `with` or the `_sync` methods in a worker thread"
        raise RuntimeError(f"no running event loop: Ticketing's async calls require asyncio. {remedy}") from None


async def call_without_self_cancellation(function: Callable[[], object]) -> None:
    """Calls `function`, and absorbs its cancellation of the current task."""
    task = asyncio.current_task() if running_loop() else None
    if task is None:
        function()
        return
    initial_cancels = task.cancelling()
    function()
    if task.cancelling() == initial_cancels:
        return
    while task.cancelling() > initial_cancels:
        task.uncancel()
    try:
        await asyncio.sleep(0)
    except asyncio.CancelledError:
        # Another task can cancel this one meanwhile.
        if task.cancelling() > initial_cancels:
            raise


def loop_mailbox(loop: asyncio.AbstractEventLoop) -> Mailbox:
    """Returns the mailbox of a loop in this process. Only the loop's thread may use it.

    Its pending futures keep the waiting tasks and the loop alive. A forked child must not collect those: it would
    run their cleanup code, and close a loop whose epoll instance it shares with the parent.
    """
    global _latest
    latest_loop, latest_mailbox = _latest
    # The queue is closed in a forked child.
    if latest_loop() is loop and (mailbox := latest_mailbox()) and not mailbox.queue.is_closed():
        return mailbox
    mailboxes = current_process().mailboxes
    if (mailbox := mailboxes.get(loop)) is None:
        mailbox = Mailbox()
        mailbox.queue.enable_loans()
        reader = _Reader(mailbox, loop, mailboxes).deliver
        try:
            loop.add_reader(mailbox.queue.fileno(), reader)
        except NotImplementedError:
            _Receiver(loop, mailbox.queue.fileno(), reader).receive()
        track_workers(loop)
        mailboxes[loop] = mailbox
    _latest = weakref.ref(loop), weakref.ref(mailbox)
    return mailbox


class _Reader:
    """The owner of a loop's reader callback. The loop drops it on close, which cancels the pending calls."""

    def __init__(self, mailbox: Mailbox, loop: object, mailboxes: weakref.WeakKeyDictionary[object, Mailbox]) -> None:
        self._mailbox, self._loop, self._mailboxes = mailbox, weakref.ref(loop), mailboxes

    def deliver(self) -> None:
        self._mailbox.deliver()

    def __del__(self) -> None:
        # An exception from a signal handler can end `__init__` before its first statement.
        if not hasattr(self, "_mailboxes"):
            return
        self._mailbox.queue.close()
        # Closes the queue's descriptors now. The loop is in a reference cycle, and may be collected much later.
        if (loop := self._loop()) is not None:
            self._mailboxes.pop(loop, None)


class _Receiver:
    """Replaces `add_reader` on the proactor loop, the default on Windows. Only the loop refers to it.

    It is not a task, because `asyncio.run` cancels every task before the others have released their locks.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, descriptor: int, reader: Callable[[], None]) -> None:
        self._loop, self._reader = loop, reader
        with reporting_shortage("open a socket"):
            self._socket = socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM)
        self._socket.setblocking(False)
        weakref.finalize(self, self._socket.close).atexit = False

    def receive(self) -> None:
        self._receiving = self._loop.sock_recv(self._socket, 64)
        try:
            future: asyncio.Future[bytes] = self._receiving.send(None)
        except StopIteration:
            self._loop.call_soon(self._deliver)
        except OSError:
            self._loop.call_later(_POLL_SECS, self._deliver)
        else:
            future.add_done_callback(self._on_received)

    def _on_received(self, future: asyncio.Future[bytes]) -> None:
        if future.cancelled():
            return
        if future.exception() is None and future.result():
            self._deliver()
        else:
            self._loop.call_later(_POLL_SECS, self._deliver)

    def _deliver(self) -> None:
        try:
            self._reader()
        finally:
            # Also after Ctrl-C, because the loop then runs again to release the locks.
            self.receive()
