"""The service's work: steps that the test's store paces and records."""

import gc
import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import ticketing

NAME = os.environ["SERVICE_NAME"]


def work(ticket: ticketing.Ticket) -> None:
    notified = threading.Event()
    if isinstance(ticket, ticketing.Leadership):
        ticket.keep(3600, on_lost=notified.set)
    else:
        ticket.on_lost(notified.set)
    run_steps(ticket, notified, cancel_block=lambda: None)


def run_steps(ticket: ticketing.Ticket, notified: threading.Event, cancel_block: Callable[[], object]) -> None:
    """Works until the store ends the work, or until the lock is lost and the caller has been `notified` too."""
    with connect() as call:
        call(f"start {NAME} {ticket.key} {ticket.token} {ticket.generation} {ticket.slot}")
        while True:
            if reason := ticket.loss_only.loss_reason:
                notified.wait()
                call(f"lost {reason}")
                break
            reply = call("step stopping" if ticket.should_stop() else "step running")
            if reply == "done":
                break
            if reply == "gc":
                gc.collect()
            elif reply == "cancel":
                cancel_block()
        call("end")


def report(error: Exception) -> None:
    with connect() as call:
        call(f"error {NAME} {getattr(error, 'kind', 'other')} {error!r}")


@contextmanager
def connect() -> Iterator[Callable[[str], str]]:
    """Yields a function that sends a line to the store and returns the reply."""
    host, port = os.environ["STORE_ADDRESS"].split(":")
    with socket.create_connection((host, int(port))) as store, store.makefile() as replies:

        def call(request: str) -> str:
            store.sendall(f"{request}\n".encode())
            if not (reply := replies.readline()):
                raise ConnectionError("the store closed the connection")
            return reply.strip()

        yield call
