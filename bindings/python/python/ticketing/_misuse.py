"""Warnings about code that runs without its lock or blocks an event loop."""

from __future__ import annotations

import asyncio
import sys
import warnings
from types import CodeType

from ._errors import TicketWarning
from ._keys import describe_keys

#: The call that a warning recommends, as a format string for the keys.
LOCK_USAGE = "lock({!r})"

#: A code object and the offset of an instruction. Computing its line number takes time linear in that offset.
CallSite = tuple[CodeType, int]


def call_site(depth: int) -> CallSite | None:
    """Identifies the instruction that is running `depth` frames above the caller."""
    try:
        frame = sys._getframe(depth + 1)
    except ValueError:
        return None
    return frame.f_code, frame.f_lasti


def is_discarded(origin: CallSite | None) -> bool:
    """Called from a finalizer. An object that is finalized on the line that created it was never stored."""
    return origin is not None and (current := call_site(2)) is not None and _line(*origin) == _line(*current)


def _line(code: CodeType, offset: int) -> object:
    return code, next((line for start, end, line in code.co_lines() if start <= offset < end), None)


def warn_discarded(keys: object, consequence: str, usage: str = LOCK_USAGE) -> None:
    """Called from a finalizer."""
    remedy = f"use `with broker.{usage.format(keys)}:` (`async with` in a coroutine) around the critical section"
    warnings.warn(f"{describe_keys(keys)} {consequence}: {remedy}", TicketWarning, stacklevel=3)


def warn_in_loop(subject: str, remedy: str, until: str = "the lock is acquired") -> None:
    """Warns the caller's caller if an event loop is running on this thread."""
    if asyncio._get_running_loop() is not None:
        message = f"{subject} blocks the event loop until {until}: {remedy}"
        warnings.warn(message, TicketWarning, stacklevel=3)
