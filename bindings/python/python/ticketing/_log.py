"""Forwards the core's log to `logging.getLogger("ticketing")`.

The extension module writes to a pipe without blocking, and a background thread
reads it. A slow handler therefore delays only other handlers.
"""

from __future__ import annotations

import json
import logging
import os
import threading

from ._fork import register_child_hook
from ._greenlets import running_hub, start, wait_readable
from ._ticketing import close_log, open_log, read_log, yield_to_forks

logger = logging.getLogger("ticketing")

_lock = threading.Lock()
_pipe = -1
_drained = threading.Event()


def forward_log() -> None:
    """Starts forwarding, once per process."""
    global _pipe
    with _lock:
        if _pipe < 0:
            is_threaded = running_hub() is None
            _pipe = open_log(is_threaded)
            start("ticketing-log", _forward, _pipe, is_threaded)


def _forward(pipe: int, is_threaded: bool) -> None:
    pid = os.getpid()
    partial_line = b""
    while chunk := _read(pipe, pid):
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        for line in lines:
            if is_threaded:
                yield_to_forks()
            if not logger.hasHandlers():
                # `logging` would fall back to stderr, where disconnect messages are noise.
                continue
            level, message = json.loads(line)
            try:
                logger.log(level, "%s", message)
            except Exception:
                # A failing handler must not stop forwarding, and there is no caller to report it to.
                continue
    _drained.set()


def _read(pipe: int, pid: int) -> bytes:
    """Returns the next chunk, or empty bytes at EOF."""
    if running_hub() is not None:
        wait_readable(pipe, is_daemon=True)
        if os.getpid() != pid:
            # This greenlet survived a fork, and the pipe's contents belong to the parent.
            os.close(pipe)
            return b""
        return os.read(pipe, 65_536)
    return read_log(pipe)


def stop() -> None:
    """Stops forwarding after draining the pipe."""
    close_log()
    if _pipe >= 0:
        _drained.wait(1)


def _reset_after_fork() -> None:
    """The forwarding thread does not exist in the child, and the pipe belongs to the parent."""
    global _lock, _pipe, _drained
    _lock = threading.Lock()
    _drained = threading.Event()
    if _pipe >= 0 and running_hub() is None:
        # Under greenlets, the reader survives the fork and closes the pipe itself.
        os.close(_pipe)
    _pipe = -1


register_child_hook(_reset_after_fork)
