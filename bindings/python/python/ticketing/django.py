"""Django: management commands that hold a lock. For fencing, see `ticketing.fencing.django`."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from typing import Any

from ._adapter import KEEP_SECS, LEASE_SECS, KeyTemplate, check_broker, require
from ._broker import TicketBroker
from ._errors import TicketError, TicketTimeout
from ._ticket import Ticket
from ._types import Seconds

require("django")

from django.core.management.base import BaseCommand, CommandError  # noqa: E402
from django.db import connections, transaction  # noqa: E402

__all__ = ["LockedCommand"]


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

    def execute(self, *args: Any, **options: Any) -> Any:
        """Runs the command with the lock, from the command line or `call_command`."""
        name = f"{type(self).__module__}.{type(self).__name__}"
        broker = check_broker(f"{name}.lock_broker", self.lock_broker)
        _reject_open_transaction(name)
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
                )
                self.ticket = stack.enter_context(lock)
            except TicketTimeout as error:
                raise CommandError(f"skipped: lock {error.key!r} is held", returncode=os.EX_TEMPFAIL) from error
            except TicketError as error:
                raise CommandError(f"{name} cannot acquire its lock: {error}") from error
            return super().execute(*args, **options)

    def run_from_argv(self, argv: list[str]) -> None:
        """Converts an unhandled SIGTERM to `SystemExit`, so that the lock is released instead of expiring."""
        is_main_thread = threading.current_thread() is threading.main_thread()
        with contextlib.ExitStack() as stack:
            if is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
                signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
                stack.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
            super().run_from_argv(argv)


def _reject_open_transaction(command: str) -> None:
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            continue
        try:
            # A durable block rejects every enclosing transaction, except that of a `TestCase`.
            with transaction.atomic(connection.alias, savepoint=False, durable=True):
                pass
        except RuntimeError:
            raise CommandError(
                f"{command} would release its lock before the transaction on {connection.alias!r} commits: "
                "call it outside atomic(), or from transaction.on_commit()"
            ) from None
