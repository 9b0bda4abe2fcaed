"""Per-process state, and its shutdown.

A forked child must not use its parent's threads, queues and mutexes. Python's at-fork hooks do not run when
a program such as uWSGI forks in C, so the state is instead looked up by the core's fork generation.
"""

import atexit
import os
import sys
import threading
import weakref

from ._greenlets import running_hub, start_thread
from ._log import LogForwarder
from ._mailbox import Mailbox
from ._ticketing import Client, fork_generation

#: How often a call without a future is checked while other greenlets run.
POLL_SECS = 0.01

_IMPORT_PID = os.getpid()


class Process:
    """The state that a forked child does not inherit."""

    def __init__(self) -> None:
        self.main_thread_id = threading.main_thread().ident
        self.log = LogForwarder()
        #: By event loop or greenlet hub. Each mailbox is used on one thread only, so it needs no mutex.
        self.mailboxes: weakref.WeakKeyDictionary[object, Mailbox] = weakref.WeakKeyDictionary()
        self.is_exiting = False
        self._callbacks: Mailbox | None = None
        self._mutex = threading.Lock()

    def callback_mailbox(self) -> Mailbox:
        """Returns a mailbox that a dedicated thread serves."""
        with self._mutex:
            if self._callbacks is None:
                mailbox = Mailbox()
                start_thread("ticketing-callbacks", mailbox.serve_forever)
                self._callbacks = mailbox
            return self._callbacks


processes: dict[int, Process] = {}
#: The clients to close at exit, by `id`. A child inherits them.
clients: weakref.WeakValueDictionary[int, Client] = weakref.WeakValueDictionary()


def current_process() -> Process:
    """Creates the state on the first use in each process."""
    generation = fork_generation()
    if generation not in processes:
        created = Process()
        # First, so that the next call tries again after a shortage.
        created.log.start()
        # Several threads can get here, and an inherited mutex might be locked.
        if processes.setdefault(generation, created) is not created:
            created.log.stop(0)
        elif _is_forked_worker():
            atexit.register(_close_clients)
    return processes[generation]


def _is_forked_worker() -> bool:
    """Whether `multiprocessing` has forked this process since the import, and so cleared its `atexit` handlers."""
    if os.getpid() == _IMPORT_PID or not (multiprocessing := sys.modules.get("multiprocessing")):
        return False
    # `parent_process()` is still `None` while a worker imports the module of its target.
    return bool(multiprocessing.current_process().name != "MainProcess")


@atexit.register
def _close_clients() -> None:
    process = processes.get(fork_generation())
    if process is None or process.is_exiting:
        return
    process.is_exiting = True
    closes = [client.close() for reference in clients.valuerefs() if (client := reference())]
    # Close concurrently, so that the timeouts for unresponsive servers overlap.
    for call in [close.submit() for close in closes + Client.close_collected()]:
        # Greenlets must run to end their blocks. Unlike a mailbox, polling needs no descriptor.
        while running_hub() is not None and not call.is_complete():
            threading.Event().wait(POLL_SECS)
        call.wait(False, None)
    process.log.stop(1)
