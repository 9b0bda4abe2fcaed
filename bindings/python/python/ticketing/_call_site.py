"""Identifies a line of the program from the stack, to warn of a discarded lock or ticket."""

from __future__ import annotations

import inspect
from types import CodeType

#: A code object and a line number.
CallSite = tuple[CodeType, int]


def call_site() -> CallSite | None:
    """Identifies the line that is running two frames above the caller."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    return (frame.f_code, frame.f_lineno) if frame else None


def is_discarded(origin: CallSite | None) -> bool:
    """Called from a finalizer. An object that is finalized on the line that created it was never stored.

    The result only selects a warning. See `test_discarded_ticket_warns`.
    """
    return origin is not None and origin == call_site()
