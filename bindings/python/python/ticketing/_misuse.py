"""Warnings about code that runs without its lock or blocks an event loop."""

from __future__ import annotations

import asyncio
import sys
import warnings

from ._errors import TicketWarning
from ._keys import describe_keys

#: The call that a warning recommends, as a format string for the keys.
LOCK_USAGE = "lock({!r})"


def source_line(depth: int) -> object:
    """Identifies the line that is running `depth` frames above the caller.

    An object that is finalized on the line that created it was discarded instead of stored.
    """
    try:
        frame = sys._getframe(depth + 1)
    except ValueError:
        return object()
    return frame.f_code, frame.f_lineno


def warn_discarded(keys: object, consequence: str, usage: str = LOCK_USAGE) -> None:
    """Called from a finalizer."""
    remedy = f"use `with broker.{usage.format(keys)}:` (`async with` in a coroutine) around the critical section"
    warnings.warn(f"{describe_keys(keys)} {consequence}: {remedy}", TicketWarning, stacklevel=3)


def warn_in_loop(subject: str, remedy: str, until: str = "the lock is acquired") -> None:
    """Warns the caller's caller if an event loop is running on this thread."""
    if asyncio._get_running_loop() is not None:
        message = f"{subject} blocks the event loop until {until}: {remedy}"
        warnings.warn(message, TicketWarning, stacklevel=3)
