"""Django: management commands that hold a lock. For fencing, see `ticketing.fencing.django`."""

import atexit
import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import Any

from ._adapter import KEEP_SECS, LEASE_SECS, KeyTemplate, check_broker, has_other_threads, require
from ._broker import TicketBroker
from ._descendants import kill_descendants
from ._errors import TicketError, TicketNotHeld, TicketTimeout
from ._log import logger
from ._signals import SignalWatcher
from ._stop import StopEvent
from ._ticket import Ticket
from ._types import Seconds

require("django")

from django.core.management.base import BaseCommand, CommandError  # noqa: E402

__all__ = ["LockedCommand"]

#: `os.EX_TEMPFAIL`, which Windows lacks.
_SKIPPED = 75
_TERMINATED = 128 + signal.SIGTERM
#: How long the main thread may unwind after the drain timeout.
_UNWIND_SECS = 1


class LockedCommand(BaseCommand):
    """Holds a lock while the command runs.

    To lock an existing command, use this class as a mixin: `class Command(LockedCommand, clearsessions.Command)`.

    Raises `CommandError` if the lock is not acquired, with `returncode` 75 if another process holds
    it. It also raises that error inside `atomic()`, and if the command returns after a loss.
    The options after `lock_key` are those of `TicketBroker.hold`.

    SIGTERM and Ctrl-C are stop requests, unless the program handles them. Ctrl-C also raises `KeyboardInterrupt`, after
    which other threads have the client's `drain_timeout` to finish. After SIGTERM, the whole command has that long, and
    exits with 143 unless it raises. A slower command logs `forcing exit after SIGTERM`, exits within another second,
    and leaves its lease to expire. This has limits:

    - Child processes are killed only on Linux, and not if they have called `setsid` or lost their
      parent. `ticketing hold` also supervises orphans.
    - Another thread that starts a process meanwhile blocks until the exit.
    - `finally` blocks do not run if the main thread is blocked in C, or other non-daemon threads are
      running.
    - A blocked C call delays the stop request and the exit if it holds the GIL, or if the command uses
      gevent, eventlet or its own signal wakeup descriptor (asyncio's `add_signal_handler`).
    - Windows has no SIGTERM, so only Ctrl-C stops the command gracefully there.
    """

    #: The client. Required.
    lock_broker: TicketBroker | None = None
    #: A `str.format` template over the command's options. Required. A field must not be a collection, unless it has `!s`.
    lock_key: str = ""
    lock_wait: Seconds = 0
    lock_lease: Seconds = LEASE_SECS
    lock_keep: Seconds = KEEP_SECS
    lock_limit: int | None = None
    lock_hold_at_least: Seconds | None = None
    #: The held lock, while `handle` runs.
    ticket: Ticket
    #: `None` in `call_command`. The name is mangled, because subclasses have private names of their own.
    __shutdown: _Shutdown | None = None

    def execute(self, *args: Any, **options: Any) -> Any:
        """Runs the command with the lock, from the command line or `call_command`."""
        name = f"{type(self).__module__}.{type(self).__name__}"
        broker = check_broker(f"{name}.lock_broker", self.lock_broker)
        shutdown = self.__shutdown
        has_started = has_returned = False
        try:
            with broker.hold(
                KeyTemplate("lock_key", self.lock_key, options).render(options),
                wait=self.lock_wait,
                lease=self.lock_lease,
                keep=self.lock_keep,
                limit=self.lock_limit,
                hold_at_least=self.lock_hold_at_least,
                stop=shutdown.stop if shutdown else None,
            ) as ticket:
                self.ticket, has_started = ticket, True
                if shutdown:
                    shutdown.ticket = ticket
                try:
                    result = super().execute(*args, **options)
                except (KeyboardInterrupt, SystemExit) as error:
                    if shutdown and has_other_threads():
                        _hold_until_exit(ticket, error, broker._drain_secs)
                    raise
                has_returned = True
        except TicketError as error:
            if has_returned and isinstance(error, TicketNotHeld):
                raise CommandError(f"{name} may be incomplete: {error}") from error
            if has_started:
                raise
            if isinstance(error, TicketTimeout):
                raise CommandError(f"skipped: {error}", returncode=_SKIPPED) from error
            raise CommandError(f"{name} cannot acquire its lock: {error}") from error
        return result

    def run_from_argv(self, argv: list[str]) -> None:
        """Runs the command as a process. Unless the program handles them, SIGTERM and Ctrl-C are stop requests.

        After SIGTERM the exit status is 143. If the command has not ended within the client's `drain_timeout`, the
        lease is left to expire, its descendants are killed (on Linux), and the process exits within another second.
        """
        self.__shutdown = shutdown = _Shutdown(self)
        with shutdown.signals:
            try:
                super().run_from_argv(argv)
            except CancelledError:
                if not shutdown.is_terminated:
                    raise
        if shutdown.is_terminated:
            sys.exit(_TERMINATED)


class _Shutdown:
    """Stops a command on a signal. Closing the client instead would release its other tickets while it still works."""

    def __init__(self, command: LockedCommand) -> None:
        self.stop = StopEvent()
        self.signals = SignalWatcher(self._request_stop, self._interrupt)
        self.ticket: Ticket | None = None
        self.is_terminated = False
        self._command = command
        #: Acquired for the first SIGTERM, which both the handler and the watcher thread report.
        self._draining = threading.Lock()
        self._must_unwind = False

    def _request_stop(self, number: int) -> None:
        if number == signal.SIGTERM:
            self.is_terminated = True
            if self._draining.acquire(blocking=False):
                broker = self._command.lock_broker
                drain_secs = broker._drain_secs if isinstance(broker, TicketBroker) else 0
                if not _call_later(drain_secs, lambda: self._force_exit(f"drain_timeout of {drain_secs:g} s elapsed")):
                    self._force_exit("cannot start a thread for drain_timeout")
        self.stop.set()

    def _interrupt(self, number: int) -> None:
        if number == signal.SIGINT:
            raise KeyboardInterrupt
        if self._must_unwind:
            self._must_unwind = False
            if has_other_threads():
                # Unwinding would release the command's other locks while these threads still work.
                _exit()
            # Before the unwinding, which would orphan the children of a child.
            kill_descendants()
            sys.exit(_TERMINATED)

    def _force_exit(self, cause: str) -> None:
        """Unwinds the main thread first, so that its `finally` blocks run."""
        unwind_secs: float = _UNWIND_SECS
        if self.ticket is not None and (remaining_secs := self.ticket.remaining()):
            unwind_secs = min(unwind_secs, remaining_secs / 2)
            self.ticket._handle.let_expire()
        # Before the log call, which may block.
        is_bounded = _call_later(unwind_secs, _exit)
        logger.error("forcing exit after SIGTERM: %s command=%s", cause, type(self._command).__module__)
        if not is_bounded or not self.signals.handles(signal.SIGTERM):
            _exit()
        self._must_unwind = True
        os.kill(os.getpid(), signal.SIGTERM)


def _hold_until_exit(ticket: Ticket, error: BaseException, drain_secs: float) -> None:
    """Opens a second block for the other threads. The interpreter waits for them, and then runs its exit hooks."""
    if not _call_later(drain_secs, ticket._handle.let_expire):
        ticket._handle.let_expire()
    with contextlib.suppress(TicketError):
        atexit.register(ticket.__enter__().__exit__, type(error), error, None)


def _exit() -> None:
    kill_descendants()
    os._exit(_TERMINATED)


def _call_later(delay_secs: float, function: Callable[[], object]) -> bool:
    """Calls `function` if the process is still running after the delay. Returns `False` at the thread limit."""
    timer = threading.Timer(min(delay_secs, threading.TIMEOUT_MAX), function)
    timer.daemon = True
    try:
        timer.start()
    except RuntimeError:
        return False
    return True
