"""Warnings about code that runs without its lock or blocks an event loop."""

from __future__ import annotations

import warnings

from ._errors import TicketWarning
from ._keys import describe_keys
from ._loop import running_loop

#: The call that a warning recommends, as a format string for the keys.
LOCK_USAGE = "lock({!r})"


def warn_discarded(keys: object, consequence: str, usage: str = LOCK_USAGE) -> None:
    """Called from a finalizer."""
    remedy = f"use `with broker.{usage.format(keys)}:` (`async with` in a coroutine) around the critical section"
    warnings.warn(f"{describe_keys(keys)} {consequence}: {remedy}", TicketWarning, stacklevel=3)


def warn_in_loop(subject: str, remedy: str, until: str = "the lock is acquired") -> None:
    """Warns the caller's caller if an event loop is running on this thread."""
    if running_loop() is not None:
        message = f"{subject} blocks the event loop until {until}: {remedy}"
        warnings.warn(message, TicketWarning, stacklevel=3)
