"""What the subjects share: the report, the worker and the host events."""

import hashlib
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import NoReturn

import ticketing

CASE, KEY, LEASE = os.environ["CASE"], os.environ["KEY"], int(os.environ["LEASE"])
IS_TERM = sys.argv[1] == "term"
#: The cases in which the function ends while its worker is running.
HAS_BACKGROUND_WORKER = CASE in ("failure", "exit", "subtask")
NOBODY = 65534

Exit = Callable[[int], NoReturn]

_report = os.open(os.environ["REPORT"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
_first_run = threading.Lock()


def report(event: str, at: float | None = None) -> None:
    os.write(_report, f"{int((at or time.time()) * 1000)} {event}\n".encode())


def is_go() -> bool:
    return os.path.exists(f"{os.environ['REPORT']}.go")


def open_client() -> ticketing.TicketBroker:
    return ticketing.from_env(drain_timeout=2 if CASE in ("hang", "subtask") else 25)


def create_block(broker: ticketing.TicketBroker, stop: ticketing.StopEvent | None = None) -> ticketing.Lock:
    if sys.argv[1] in ("hold", "unscoped"):
        return broker.hold(KEY, lease=LEASE, stop=stop)
    return broker.hold(KEY, lease=LEASE, keep=3600, stop=stop)


class Host:
    """The process and its client. A forked child ends with `exit_child`."""

    def __init__(self, exit_child: Exit) -> None:
        self._exit_child = exit_child
        if CASE == "stdio":
            os.closerange(0, 3)
        self.broker = open_client()
        if CASE == "fork":
            self._fork(None)

    def start(self, ticket: ticketing.Ticket) -> bool:
        """Returns `False` in a later term."""
        if not _first_run.acquire(blocking=False):
            return False
        report("start")
        if CASE == "stdio":
            null = os.open(os.devnull, os.O_RDWR)
            for descriptor in range(3):
                os.write(os.dup2(null, descriptor), b"noise\n")
        elif CASE == "privileges":
            self._drop_privileges(ticket)
        if HAS_BACKGROUND_WORKER or CASE == "busy":
            for _ in range(8 if CASE == "busy" else 1):
                threading.Thread(target=self.work, args=(ticket,)).start()
        return True

    def work(self, ticket: ticketing.Ticket) -> None:
        steps_after_signal = 0
        while True:
            now, is_signalled = time.time(), ticket.is_lost()
            is_lost = ticket.loss_only.is_lost()
            report("step lost" if is_lost else "step stop" if is_signalled else "step held", now)
            steps_after_signal += is_signalled
            if CASE != "hang" and (is_lost or _is_finished(steps_after_signal)):
                return report("done")
            if CASE == "fork":
                self._fork(ticket)
            elif CASE == "busy":
                # Without the GIL, so that it uses every core.
                hashlib.sha256(bytes(10_000_000))
            else:
                time.sleep(0.05)

    def _drop_privileges(self, ticket: ticketing.Ticket) -> None:
        os.setgid(NOBODY)
        os.setuid(NOBODY)
        self._fork(ticket)

    def _fork(self, ticket: ticketing.Ticket | None) -> None:
        report("fork")
        if child := os.fork():
            os.waitpid(child, 0)
            return
        if ticket is not None and not ticket.is_lost():
            report("child held")
        try:
            with self.broker.hold(f"{KEY}.{os.getpid()}"):
                pass
            report("child ok")
        except ticketing.TicketError as error:
            report(f"child error {error}")
        self._exit_child(0)


def _is_finished(steps_after_signal: int) -> bool:
    if HAS_BACKGROUND_WORKER:
        return steps_after_signal > 0
    return steps_after_signal > 20 if CASE in ("cancel", "sigterm") else is_go()
