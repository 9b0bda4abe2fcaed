"""Ends the processes that a command has started, before its lease expires."""

from __future__ import annotations

import contextlib
import os
import signal

#: Bounds the search if a process that cannot be stopped keeps forking.
_MAX_SCANS = 20


def kill_descendants() -> None:
    """Kills every descendant that has not called `setsid`. Without Linux's `/proc`, it finds none."""
    stopped: set[int] = set()
    # A stopped process cannot fork, and its children keep their parent.
    for _ in range(_MAX_SCANS):
        if not (found := _descendants() - stopped):
            break
        _send(signal.SIGSTOP, found)
        stopped |= found
    _send(signal.SIGKILL, stopped)


def _send(number: int, processes: set[int]) -> None:
    for process in processes:
        with contextlib.suppress(OSError):
            os.kill(process, number)


def _descendants() -> set[int]:
    children: dict[int, list[int]] = {}
    with contextlib.suppress(OSError):
        # In another PID namespace's `/proc`, the numbers would name unrelated processes.
        if os.readlink("/proc/self") == str(os.getpid()):
            for name in filter(str.isdigit, os.listdir("/proc")):
                with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb") as file:
                    _state, parent, _group, session = file.read().rpartition(b")")[2].split()[:4]
                    if int(session) == os.getsid(0):
                        children.setdefault(int(parent), []).append(int(name))
    found = children.pop(os.getpid(), [])
    for process in found:
        found.extend(children.pop(process, []))
    return set(found)
