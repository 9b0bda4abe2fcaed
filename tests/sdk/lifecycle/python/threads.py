"""A block or a term on threads, or on greenlets if gevent has patched them."""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import ticketing
from cell import CASE, HAS_BACKGROUND_WORKER, IS_TERM, KEY, LEASE, Host, create_block, is_go, open_client, report

shutdown = ticketing.StopEvent()


def wait_for_go() -> None:
    while not is_go():
        time.sleep(0.05)


def run(host: Host, ticket: ticketing.Ticket, end: Callable[[], None]) -> None:
    if not host.start(ticket):
        return
    if not HAS_BACKGROUND_WORKER:
        return host.work(ticket)
    wait_for_go()
    if CASE == "failure":
        raise ValueError("injected failure")
    if CASE == "subtask":
        subtask = threading.Thread(target=end)
        subtask.start()
        subtask.join()
    elif IS_TERM and "gevent" not in sys.modules:
        # Only the main thread can exit the process.
        os.kill(os.getpid(), signal.SIGUSR1)
    else:
        sys.exit(3)
    ticket.wait_for_stop_sync()


@contextmanager
def unscoped(lock: ticketing.Lock) -> Iterator[ticketing.Ticket]:
    ticket = lock.acquire_sync()
    if CASE in ("failure", "exit"):
        # Only a `with` sees the exception, and can signal it to the background worker.
        with ticket:
            yield ticket
        return
    try:
        yield ticket
    finally:
        # A forked child passes here on its exit, and cannot release its parent's lock.
        with suppress(ticketing.TicketForked):
            ticket.release_sync()


def run_block(host: Host, stop: ticketing.StopEvent) -> None:
    try:
        lock = create_block(host.broker, stop)
        with unscoped(lock) if sys.argv[1] == "unscoped" else lock as ticket:
            run(host, ticket, host.broker.close_sync)
        report("result ok")
    except Exception as error:
        report(f"result error {error!r}")
    try:
        with (open_client() if CASE == "subtask" else host.broker).hold(f"{KEY}.again"):
            pass
        report("again ok")
    except Exception as error:
        report(f"again error {error!r}")


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    signal.signal(signal.SIGUSR1, lambda *_: sys.exit(3))
    # gevent opens its own descriptors now, before the standard ones can be closed.
    time.sleep(0.001)
    host = Host(sys.exit)
    with host.broker as broker:
        cancel: Callable[[], None]
        if IS_TERM:
            elector = broker.elector(KEY, "subject", lambda term: run(host, term, term.step_down), LEASE)
            elector.start()
            cancel = elector.stop_sync
        elif CASE in ("cancel", "sigterm", "hang"):
            stop = ticketing.StopEvent() if CASE == "cancel" else shutdown
            threading.Thread(target=run_block, args=(host, stop), daemon=True).start()
            cancel = stop.set
        else:
            run_block(host, shutdown)
        if CASE == "cancel":
            wait_for_go()
            cancel()
        # gevent rejects a wait that only a signal can end.
        while not shutdown.wait(1):
            pass


main()
