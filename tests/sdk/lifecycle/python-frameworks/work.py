"""The protected work of each case, shared by the adapters. See ../README.md."""

import os
import threading
import time
from collections.abc import Callable

from ticketing import Ticket

CASE, KEY, LEASE = os.environ["CASE"], os.environ["KEY"], int(os.environ["LEASE"])
_REPORT = os.open(os.environ["REPORT"], os.O_WRONLY | os.O_CREAT | os.O_APPEND)


def report(event: str, at: float | None = None) -> None:
    os.write(_REPORT, f"{int((at or time.time()) * 1000)} {event}\n".encode())


def is_go() -> bool:
    return os.path.exists(os.environ["REPORT"] + ".go")


def step(ticket: Ticket) -> str:
    at = time.time()
    state = "held" if not ticket.should_stop() else "lost" if ticket.loss_only.is_lost() else "stop"
    report(f"step {state}", at)
    time.sleep(0.05)
    return state


def worker(ticket: Ticket, is_signalled: bool) -> None:
    """`is_signalled` is whether the framework's shutdown reaches the ticket."""
    ends_on_go = CASE == "return" or (CASE == "sigterm" and not is_signalled)
    while (state := step(ticket)) == "held" or CASE == "hang":
        if ends_on_go and is_go():
            break
    if CASE == "sigterm":
        end = time.monotonic() + 1
        while state != "lost" and time.monotonic() < end:
            state = step(ticket)
    report("done")


def protected(ticket: Ticket, close: Callable[[], object], exit: Callable[[int], object], is_signalled: bool = True) -> None:
    """The function that an adapter runs with the lock."""
    report("start")
    if CASE in ("return", "sigterm", "hang"):
        return worker(ticket, is_signalled)
    threading.Thread(target=worker, args=(ticket, is_signalled), daemon=False).start()
    while not is_go():
        time.sleep(0.05)
    if CASE == "failure":
        raise RuntimeError("injected failure")
    if CASE == "exit":
        exit(3)
    subtask = threading.Thread(target=close)
    subtask.start()
    subtask.join()
