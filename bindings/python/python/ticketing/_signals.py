"""Signal handlers that also act while the main thread is blocked in C.

Python runs a handler only between bytecodes of the main thread, and database drivers such as psycopg2 and sqlite3 do
not return for a signal. The interpreter writes to the wakeup descriptor at once, so a thread reads that as well.
"""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any

from ._errors import TicketClientCapacity
from ._greenlets import running_hub, start_thread

if sys.platform != "win32":
    import fcntl

_DEFAULTS: dict[int, Any] = {signal.SIGTERM: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}


class SignalWatcher:
    """Handles SIGTERM and SIGINT within a `with` block on the main thread, unless the program has its own handler.

    `notify` receives the signal number on any thread, possibly twice. `interrupt` then runs on the main thread, and
    may raise. A forked child gets the default handlers, because `Pool.terminate` expects its workers to exit.
    """

    def __init__(self, notify: Callable[[int], object], interrupt: Callable[[int], object]) -> None:
        self._notify = notify
        self._interrupt = interrupt
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> None:
        if threading.current_thread() is not threading.main_thread():
            return
        _active.append(self)
        self._cleanup.callback(_active.remove, self)
        for number, default in _DEFAULTS.items():
            if signal.getsignal(number) is default:
                signal.signal(number, self._handle)
                self._cleanup.callback(self._restore_handler, number)
        # A greenlet cannot run while another is blocked. In a shortage and on Windows, the handlers still work.
        if running_hub() is None and sys.platform != "win32":
            with contextlib.suppress(OSError, TicketClientCapacity):
                self._start()

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def handles(self, number: int) -> bool:
        """Whether this object's handler is installed. The program may replace it at any time."""
        return signal.getsignal(number) == self._handle

    def _handle(self, number: int, _: object) -> None:
        self._notify(number)
        self._interrupt(number)

    def _restore_handler(self, number: int) -> None:
        if self.handles(number):
            signal.signal(number, _DEFAULTS[number])

    def _start(self) -> None:
        reader, writer = _open_pipe()
        previous = signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        try:
            start_thread("ticketing-signals", lambda: self._watch(reader, previous))
        except TicketClientCapacity:
            _restore_wakeup(writer, previous)
            os.close(reader)
            raise
        self._cleanup.callback(_restore_wakeup, writer, previous)

    def _watch(self, reader: int, previous: int) -> None:
        while numbers := os.read(reader, 64):
            if previous != -1:
                with contextlib.suppress(OSError):
                    os.write(previous, numbers)
            for number in filter(self.handles, numbers):
                self._notify(number)
        os.close(reader)


def _open_pipe() -> tuple[int, int]:
    """Avoids descriptors 0 to 2, which a daemon may have closed and redirect later."""
    with contextlib.ExitStack() as originals, contextlib.ExitStack() as copies:
        ends = os.pipe()
        for end in ends:
            originals.callback(os.close, end)
        reader = fcntl.fcntl(ends[0], fcntl.F_DUPFD_CLOEXEC, 3)
        copies.callback(os.close, reader)
        writer = fcntl.fcntl(ends[1], fcntl.F_DUPFD_CLOEXEC, 3)
        copies.pop_all()
    os.set_blocking(writer, False)
    return reader, writer


def _restore_wakeup(writer: int, previous: int) -> None:
    current = signal.set_wakeup_fd(-1)
    # The program may have closed its descriptor.
    with contextlib.suppress(OSError, ValueError):
        signal.set_wakeup_fd(previous if current == writer else current)
    # A program that has replaced `writer` may reinstall it later.
    if current == writer:
        os.close(writer)


_active: list[SignalWatcher] = []
#: The signal mask of a thread that is forking.
_forking = threading.local()


def _before_fork() -> None:
    """Until the child has dropped the wakeup descriptor, a signal to it would look like one to the parent."""
    if _active:
        # Separate calls, because each may run a handler that raises.
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        signal.pthread_sigmask(signal.SIG_BLOCK, _DEFAULTS)


def _after_fork() -> None:
    if (mask := vars(_forking).pop("mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    try:
        for watcher in _active[::-1]:
            watcher.__exit__()
    finally:
        _after_fork()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
