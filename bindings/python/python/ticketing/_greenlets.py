"""Support for gevent and eventlet, when they have patched `threading`.

A greenlet that blocked in the extension module would block every greenlet on its
thread, possibly including the lock holder. Greenlets therefore wait cooperatively
on a file descriptor.
"""

import _thread
import select
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any

from ._shortage import reporting_shortage


def running_hub() -> object | None:
    """Returns this thread's greenlet hub, or `None` if `threading` is not patched.

    Also returns `None` inside the hub, where signal handlers may run, because the hub cannot yield.
    """
    if (gevent := patched_gevent()) is not None:
        hub = gevent.get_hub()
        return None if gevent.getcurrent() is hub else hub
    if (eventlet := _eventlet()) is not None:
        hub = eventlet.hubs.get_hub()
        return None if eventlet.getcurrent() is hub.greenlet else hub
    return None


def start_thread(name: str, function: Callable[[], object], *, blocks_signals: bool = True) -> None:
    """Runs a function in a new daemon thread or greenlet. Raises `TicketClientCapacity` at the thread limit."""
    if running_hub() is None:
        start = _start_without_signals if blocks_signals else threading.Thread.start
        with reporting_shortage(f"start the thread {name}"):
            start(threading.Thread(target=function, name=name, daemon=True))
    else:
        # Avoid `Thread`: greenlets survive a fork, but `threading` forgets their thread objects.
        _thread.start_new_thread(function, ())


def start_thread_soon(name: str, function: Callable[[], object]) -> None:
    """Like `start_thread`, but does not wait for the thread to run. That takes two GIL handoffs: 10 ms under load.

    The new thread inherits the signal mask of the caller. At the thread limit, an existing thread calls the function.
    """

    def start_or_call(start: Callable[..., object], *args: object) -> None:
        try:
            start(*args)
        except RuntimeError:
            function()

    if running_hub() is None:
        thread = threading.Thread(target=function, name=name, daemon=True)
        start_or_call(_thread.start_new_thread, start_or_call, (thread.start,))
    else:
        start_thread(name, function)


def _start_without_signals(thread: threading.Thread) -> None:
    """Starts a thread with all signals blocked.

    Signals sent to the process must interrupt an application thread, such as a uWSGI worker awaiting requests.
    """
    if sys.platform == "win32":
        return thread.start()
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def wait_readable(descriptor: int, *, is_daemon: bool = False) -> None:
    """Yields to other greenlets until the descriptor is readable.

    With `is_daemon`, the wait does not keep `gevent.wait()` from returning.
    """
    if is_daemon and (gevent := patched_gevent()) is not None:
        hub = gevent.get_hub()
        watcher = hub.loop.io(descriptor, 1, ref=False)
        try:
            hub.wait(watcher)
        finally:
            watcher.close()
    else:
        select.select([descriptor], [], [])


def forward_exit(error: BaseException) -> None:
    """Passes a `KeyboardInterrupt` or `SystemExit` on to gevent's main greenlet, without ending the current one.

    A signal handler raises in whichever greenlet is running, but its exception is meant for the program.
    """
    if isinstance(error, (KeyboardInterrupt, SystemExit)) and (gevent := patched_gevent()) is not None:
        gevent.kill(gevent.get_hub().parent, error)


def is_spawned_by(ancestor: object) -> bool:
    """Whether the current greenlet descends from a gevent greenlet. Unlike a task, it inherits no context."""
    current = None if ancestor is None else sys.modules["gevent"].getcurrent()
    while current is not None and (spawner := getattr(current, "spawning_greenlet", None)):
        if (current := spawner()) is ancestor:
            return True
    return False


def patched_gevent() -> Any:
    """Returns the `gevent` module if it has patched `threading`, and otherwise `None`."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_module_patched("threading") else None


def _eventlet() -> Any:
    patcher = sys.modules.get("eventlet.patcher")
    return sys.modules["eventlet"] if patcher and patcher.is_monkey_patched("thread") else None
