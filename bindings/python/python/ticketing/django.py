"""Django: management commands that hold a lock. For fencing, see `ticketing.fencing.django`."""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import signal
import sys
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import Any

from ._adapter import KEEP_SECS, LEASE_SECS, KeyTemplate, check_broker, has_other_threads, require
from ._broker import TicketBroker
from ._django_transaction import open_transaction
from ._errors import TicketError, TicketTimeout
from ._stop import StopEvent
from ._ticket import Ticket
from ._types import Seconds

require("django")

from django.core.management.base import BaseCommand, CommandError  # noqa: E402

__all__ = ["LockedCommand"]

_TERMINATED = 128 + signal.SIGTERM


class LockedCommand(BaseCommand):
    """Holds a lock while the command runs. It also works as a mixin, before another command class.

    Raises `CommandError` if the lock is not acquired, with `returncode` 75 if another process holds
    it. The options after `lock_key` are those of `TicketBroker.lock`.
    """

    #: The client. Required.
    lock_broker: TicketBroker | None = None
    #: A `str.format` template over the command's options. Required.
    lock_key: str = ""
    lock_wait: Seconds = 0
    lock_lease: Seconds = LEASE_SECS
    lock_keep: Seconds = KEEP_SECS
    lock_limit: int | None = None
    lock_hold_at_least: Seconds | None = None
    #: The held lock, while `handle` runs.
    ticket: Ticket
    #: `None` in `call_command`. The name is mangled, because subclasses have private names of their own.
    __stop: StopEvent | None = None

    def execute(self, *args: Any, **options: Any) -> Any:
        """Runs the command with the lock, from the command line or `call_command`."""
        name = f"{type(self).__module__}.{type(self).__name__}"
        broker = check_broker(f"{name}.lock_broker", self.lock_broker)
        if alias := open_transaction():
            raise CommandError(
                f"{name} would release its lock before the transaction on {alias!r} commits: "
                "call it outside atomic(), or from transaction.on_commit()"
            )
        with contextlib.ExitStack() as stack:
            try:
                lock = broker.lock(
                    KeyTemplate("lock_key", self.lock_key, options).render(options),
                    self.lock_wait,
                    self.lock_lease,
                    keep=self.lock_keep,
                    limit=self.lock_limit,
                    hold_at_least=self.lock_hold_at_least,
                    resolve=True,
                    stop=self.__stop,
                )
                self.ticket = stack.enter_context(lock)
            except TicketTimeout as error:
                raise CommandError(f"skipped: lock {error.key!r} is held", returncode=os.EX_TEMPFAIL) from error
            except TicketError as error:
                raise CommandError(f"{name} cannot acquire its lock: {error}") from error
            try:
                return super().execute(*args, **options)
            except (KeyboardInterrupt, SystemExit):
                if self.__stop and has_other_threads():
                    # The interpreter waits for these threads, and then runs its exit hooks.
                    atexit.register(stack.pop_all().close)
                    _drain(broker, self.ticket._request_stop, self.ticket._handle.let_expire)
                raise

    def run_from_argv(self, argv: list[str]) -> None:
        """Runs the command as a process. An unhandled SIGTERM is a stop request, and the exit status is then 143.

        If the command has not ended within the client's `drain_timeout`, the process exits and the lease expires.
        """
        self.__stop = stop = StopEvent()
        with contextlib.ExitStack() as stack:
            if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
                signal.signal(signal.SIGTERM, functools.partial(self.__on_sigterm, stop, os.getpid()))
                stack.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
            try:
                super().run_from_argv(argv)
            except CancelledError:
                if not stop.is_set():
                    raise
        if stop.is_set():
            sys.exit(_TERMINATED)

    def __on_sigterm(self, stop: StopEvent, pid: int, *_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if os.getpid() != pid or self.lock_broker is None:
            # A forked worker inherits this handler, and `Pool.terminate` expects it to exit.
            signal.raise_signal(signal.SIGTERM)
            return
        # Closing the client instead would release the command's other tickets while it still works.
        _drain(self.lock_broker, stop.set, functools.partial(os._exit, _TERMINATED))


def _drain(broker: TicketBroker, request_stop: Callable[[], object], give_up: Callable[[], object]) -> None:
    """Requests a stop, and calls `give_up` if the process is still running after the drain timeout."""
    timer = threading.Timer(min(broker._drain_secs, threading.TIMEOUT_MAX), give_up)
    timer.daemon = True
    try:
        timer.start()
    except RuntimeError:
        give_up()
    request_stop()
