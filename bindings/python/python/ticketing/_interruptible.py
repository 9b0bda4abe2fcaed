"""Waits that Ctrl-C can interrupt. On Windows, Python runs no signal handler while it waits for a lock."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

_SLICE_SECS = 0.1 if sys.platform == "win32" else None


def interruptibly(wait: Callable[[float | None], bool], timeout_secs: float | None) -> bool:
    """Returns `wait(timeout_secs)`, which is false after a timeout."""
    if _SLICE_SECS is None:
        return wait(timeout_secs)
    deadline = time.monotonic() + (float("inf") if timeout_secs is None else timeout_secs)
    while (left := deadline - time.monotonic()) > _SLICE_SECS:
        if wait(_SLICE_SECS):
            return True
    return wait(max(left, 0))
