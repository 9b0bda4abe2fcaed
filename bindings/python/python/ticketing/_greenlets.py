"""Support for gevent and eventlet, when they have patched `threading`.

A greenlet that blocked in the extension module would block every greenlet on its
thread, possibly including the lock holder. Greenlets therefore wait cooperatively
on a file descriptor.
"""

from __future__ import annotations

import _thread
import select
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any


def running_hub() -> object | None:
    """Returns this thread's greenlet hub, or `None` if `threading` is not patched.

    Also returns `None` inside the hub, where signal handlers may run, because the hub cannot yield.
    """
    if (gevent := _gevent()) is not None:
        hub = gevent.get_hub()
        return None if gevent.getcurrent() is hub else hub
    if (eventlet := _eventlet()) is not None:
        hub = eventlet.hubs.get_hub()
        return None if eventlet.getcurrent() is hub.greenlet else hub
    return None


def start_thread(name: str, function: Callable[[], object]) -> None:
    """Runs a function in a new daemon thread or greenlet."""
    if running_hub() is None:
        _start_without_signals(threading.Thread(target=function, name=name, daemon=True))
    else:
        # Avoid `Thread`: greenlets survive a fork, but `threading` forgets their thread objects.
        _thread.start_new_thread(function, ())


def start_thread_soon(name: str, function: Callable[[], object]) -> None:
    """Like `start_thread`, but does not wait for the thread to run. That takes two GIL handoffs: 10 ms under load.

    The new thread inherits the signal mask of the caller.
    """
    if running_hub() is None:
        _thread.start_new_thread(threading.Thread(target=function, name=name, daemon=True).start, ())
    else:
        start_thread(name, function)


def _start_without_signals(thread: threading.Thread) -> None:
    """Starts a thread with all signals blocked.

    Signals sent to the process must interrupt an application thread, such as a uWSGI worker awaiting requests.
    """
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def wait_readable(descriptor: int, *, is_daemon: bool = False) -> None:
    """Yields to other greenlets until the descriptor is readable.

    With `is_daemon`, the wait does not keep `gevent.wait()` from returning.
    """
    if is_daemon and (gevent := _gevent()) is not None:
        hub = gevent.get_hub()
        watcher = hub.loop.io(descriptor, 1, ref=False)
        try:
            hub.wait(watcher)
        finally:
            watcher.close()
    else:
        select.select([descriptor], [], [])


def _gevent() -> Any:
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_module_patched("threading") else None


def _eventlet() -> Any:
    patcher = sys.modules.get("eventlet.patcher")
    return sys.modules["eventlet"] if patcher and patcher.is_monkey_patched("thread") else None
