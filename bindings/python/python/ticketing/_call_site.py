"""Identifies a line of the program from the stack, to warn of a discarded lock or ticket."""

import inspect
from types import CodeType

#: A code object and an offset in it. Every `hold` records one, and finding its line takes longer in a longer function.
CallSite = tuple[CodeType, int]


def call_site() -> CallSite | None:
    """Identifies the instruction that is running two frames above the caller."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    return (frame.f_code, frame.f_lasti) if frame else None


def is_discarded(origin: CallSite | None) -> bool:
    """Called from a finalizer. An object that is finalized on the line that created it was never stored.

    The result only selects a warning. See `test_discarded_ticket_warns`.
    """
    return origin is not None and (current := call_site()) is not None and _line(*origin) == _line(*current)


def _line(code: CodeType, offset: int) -> tuple[CodeType, int | None]:
    return code, next((line for start, end, line in code.co_lines() if start <= offset < end), None)
