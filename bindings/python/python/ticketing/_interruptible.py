"""Waits that Ctrl-C can interrupt. On Windows, Python runs no signal handler while it waits for a lock."""

import sys
import threading
import time
from collections.abc import Callable

_POLL_SECS = 0.02 if sys.platform == "win32" else None


def interruptibly(wait: Callable[[float | None], bool], is_done: Callable[[], bool], timeout: float | None) -> bool:
    """Calls `wait`, or polls `is_done`, for up to `timeout` seconds. Returns false after a timeout."""
    if _POLL_SECS is None or threading.current_thread() is not threading.main_thread():
        return wait(timeout)
    deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
    # Short calls of `wait` would take a mutex, which a signal handler may need.
    while not is_done() and (left := deadline - time.monotonic()) > 0:
        time.sleep(min(left, _POLL_SECS))
    return is_done()
