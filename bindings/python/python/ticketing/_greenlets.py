"""Greenlets in the place of threads: gevent and eventlet, where they have patched `threading`.

One of them that blocks in the extension module would stop all others of its
thread, among them perhaps the one that holds the lock. So it waits for a file
descriptor, in the way of its library.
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
    """What runs the greenlets of this thread; `None` where threads are real.

    Also `None` for the hub itself, where signal handlers may run: it can wait for nobody.
    """
    if (gevent := _gevent()) is not None:
        hub = gevent.get_hub()
        return None if gevent.getcurrent() is hub else hub
    if (eventlet := _eventlet()) is not None:
        hub = eventlet.hubs.get_hub()
        return None if eventlet.getcurrent() is hub.greenlet else hub
    return None


def start(name: str, function: Callable[..., object], *args: object) -> None:
    """Runs a function in a thread or greenlet of its own, for which no program waits at its end."""
    if running_hub() is None:
        _start_without_signals(threading.Thread(target=function, args=args, name=name, daemon=True))
    else:
        # Greenlets live on in a fork, where the objects of threads are no longer known.
        _thread.start_new_thread(function, args)


def start_soon(name: str, function: Callable[..., object], *args: object) -> None:
    """The same from one of those, whose mask of signals it inherits, without waiting until it runs.

    That wait takes two turns at the interpreter's lock: 10 ms in a busy program.
    """
    if running_hub() is None:
        _thread.start_new_thread(threading.Thread(target=function, args=args, name=name, daemon=True).start, ())
    else:
        start(name, function, *args)


def _start_without_signals(thread: threading.Thread) -> None:
    """What is sent to the process must interrupt a thread of the program, such as uwsgi's that waits for requests."""
    if sys.platform == "win32":
        return thread.start()
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def wait_readable(descriptor: int, *, is_daemon: bool = False) -> None:
    """Lets other greenlets run until there is something to read.

    `gevent.wait()` waits for every greenlet that is no daemon.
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
