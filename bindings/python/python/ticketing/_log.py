"""Forwards the core's log to `logging.getLogger("ticketing")`.

A background thread calls the handlers, so a slow handler delays only other handlers.
"""

import logging
import os
import sys
import threading
from functools import partial

from ._greenlets import forward_exit, running_hub, start_thread, wait_readable
from ._shortage import reporting_shortage
from ._ticketing import LogQueue, install_fork_gate, set_python_forking

logger = logging.getLogger("ticketing")

if sys.platform != "win32":
    install_fork_gate()
    os.register_at_fork(before=partial(set_python_forking, True), after_in_parent=partial(set_python_forking, False))


class LogForwarder:
    """Collects the log events of this process from its creation, and forwards them after `start`."""

    def __init__(self) -> None:
        self._has_thread = running_hub() is None
        with reporting_shortage("open a file descriptor"):
            self._queue = LogQueue(self._has_thread)
        self._finished = threading.Event()

    def start(self) -> None:
        start_thread("ticketing-log", self._forward)

    def stop(self, timeout_secs: float) -> None:
        """Forwards the remaining events, and waits for that for at most `timeout_secs`."""
        self._queue.finish()
        self._finished.wait(timeout_secs)

    def _forward(self) -> None:
        # A greenlet survives a fork, and then finds the parent's queue closed.
        while not self._queue.is_closed():
            if self._has_thread:
                self._queue.wait()
            else:
                wait_readable(self._queue.fileno(), is_daemon=True)
            if not (record := self._queue.pop()):
                continue
            level, message, is_routine = record
            # Without a handler, `logging` prints warnings to stderr, where a routine one would be noise.
            if not is_routine or logger.hasHandlers():
                try:
                    logger.log(level, "%s", message)
                except BaseException as error:
                    # A failing handler must not stop forwarding, and there is no caller to report it to.
                    forward_exit(error)
        self._finished.set()
