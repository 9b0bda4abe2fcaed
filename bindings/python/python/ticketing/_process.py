"""Per-process state, and its shutdown.

A forked child must not use its parent's threads, queues and mutexes. Python's at-fork hooks do not run when
a program such as uWSGI forks in C, so the state is instead looked up by the core's fork generation.
"""

from __future__ import annotations

import atexit
import sys
import threading
import weakref

from ._greenlets import start_thread
from ._log import LogForwarder
from ._mailbox import Mailbox
from ._ticketing import Client, fork_generation


class Process:
    """The state that a forked child does not inherit."""

    def __init__(self) -> None:
        self.main_thread_id = threading.main_thread().ident
        self.log = LogForwarder()
        #: By the `id` of a greenlet hub, because a `WeakKeyDictionary` is several times slower.
        #: Each mailbox is used on one thread only, so it needs no mutex.
        self.mailboxes: dict[int, Mailbox] = {}
        #: Keeps the `LoopMailbox` of each open event loop alive.
        self.loop_mailboxes: set[object] = set()
        self.is_exiting = False
        self._callbacks: Mailbox | None = None
        self._mutex = threading.Lock()

    def add_mailbox(self, owner: object, mailbox: Mailbox) -> Mailbox:
        """Stores `mailbox` until its hub is collected."""
        owner_id, mailboxes = id(owner), self.mailboxes
        # Not `weakref.finalize`, which stops working during `atexit`.
        mailbox.owner = weakref.ref(owner, lambda _: mailboxes.pop(owner_id, None))
        return mailboxes.setdefault(owner_id, mailbox)

    def callback_mailbox(self) -> Mailbox:
        """Returns a mailbox that a dedicated thread serves."""
        with self._mutex:
            if self._callbacks is None:
                mailbox = Mailbox()
                start_thread("ticketing-callbacks", mailbox.serve_forever)
                self._callbacks = mailbox
            return self._callbacks


class Processes(dict[int, Process]):
    """Creates the state on the first use in each process."""

    def __missing__(self, generation: int) -> Process:
        created = Process()
        # Several threads can get here, and an inherited mutex might be locked.
        if self.setdefault(generation, created) is created:
            created.log.start()
            multiprocessing = sys.modules.get("multiprocessing")
            if multiprocessing and multiprocessing.parent_process():
                # Its workers skip `atexit`.
                sys.modules["multiprocessing.util"].Finalize(None, _exit_worker, exitpriority=-1000)
        return self[generation]


processes = Processes()
#: The clients to close at exit, by `id`. A child inherits them.
clients: weakref.WeakValueDictionary[int, Client] = weakref.WeakValueDictionary()


def current_process() -> Process:
    return processes[fork_generation()]


@atexit.register
def _close_clients() -> None:
    process = processes.get(fork_generation())
    if process is None or process.is_exiting:
        return
    process.is_exiting = True
    # Close concurrently, so that the timeouts for unresponsive servers overlap.
    for call in [client.close().submit() for reference in clients.valuerefs() if (client := reference())]:
        call.wait(False, None)
    process.log.stop()


def _exit_worker() -> None:
    """Closes the clients of a `multiprocessing` worker after its non-daemon threads have finished."""

    def running() -> list[threading.Thread]:
        others = (thread for thread in threading.enumerate() if thread is not threading.current_thread())
        return [thread for thread in others if thread.is_alive() and not thread.daemon]

    def close() -> None:
        while threads := running():
            threads[0].join()
        _close_clients()

    if running():
        # Before Python 3.13, the worker stops its thread pools and joins its threads only after this returns.
        threading.Thread(target=close, name="ticketing-exit", daemon=False).start()
    else:
        close()
