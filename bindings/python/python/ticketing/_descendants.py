"""Ends the processes that a command has started, before its lease expires."""

import contextlib
import os
import signal
import sys
import threading

#: Bounds the search if a process that cannot be stopped keeps forking.
_MAX_SCANS = 20
#: The audit events that precede a new process.
_SPAWN_EVENTS = frozenset({"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"})


def kill_descendants() -> None:
    """Kills every descendant that has not called `setsid`. Without Linux's `/proc`, it finds none.

    The process must exit soon, because any other thread that starts a process now blocks forever.
    """
    if sys.platform == "win32":
        return
    _block_other_threads_from_spawning()
    stopped: set[int] = set()
    # A stopped process cannot fork, and its children keep their parent.
    for _ in range(_MAX_SCANS):
        if not (found := _descendants() - stopped):
            break
        _send(signal.SIGSTOP, found)
        stopped |= found
    _send(signal.SIGKILL, stopped)


def _block_other_threads_from_spawning() -> None:
    """A pool would otherwise replace each killed child with its next task, which would outlive the lock."""
    caller = threading.get_ident()

    def block(event: str, _arguments: object) -> None:
        if event in _SPAWN_EVENTS and threading.get_ident() != caller:
            threading.Event().wait()

    sys.addaudithook(block)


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
