"""The service's work: steps that the test's store paces and records."""

import gc
import logging
import os
import socket
import threading
import traceback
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


def ask(request: str) -> str:
    try:
        with connect() as call:
            return call(request)
    except OSError:
        traceback.print_exc()
        os._exit(1)


def make_call(broker: ticketing.TicketBroker, verb: str, call_id: str, key: str) -> str:
    if verb == "hold":
        with broker.hold(key) as ticket:
            ask(f"work {call_id} {ticket.token}")
        return "ok"
    with broker.try_hold(key, hold_at_least=60) as attempt:
        if attempt.skipped:
            return "skipped"
        ask(f"work {call_id} {attempt.ticket.token}")
    return "ok"


def make_calls(broker: ticketing.TicketBroker) -> None:
    while True:
        verb, call_id, key = ask(f"next {NAME}").split(" ")
        try:
            outcome = make_call(broker, verb, call_id, key)
        except Exception as error:
            outcome = f"{getattr(error, 'kind', 'other')} {error!r}"
        ask(f"outcome {call_id} {outcome}")


def run_test_calls(broker: ticketing.TicketBroker) -> None:
    """If HOLDER is set, makes the calls that the store assigns, and never returns."""
    if "HOLDER" in os.environ:
        logging.basicConfig(format="%(asctime)s %(message)s")
        for _ in range(2):
            threading.Thread(target=make_calls, args=(broker,)).start()
        make_calls(broker)
