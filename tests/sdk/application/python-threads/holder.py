"""Runs the `hold` calls that the test's store assigns, on three threads."""

import logging
import os
import threading
import traceback

import ticketing
from work import NAME, connect


def ask(request: str) -> str:
    try:
        with connect() as call:
            return call(request)
    except OSError:
        traceback.print_exc()
        os._exit(1)


def run(broker: ticketing.TicketBroker, verb: str, call_id: str, key: str) -> str:
    if verb == "hold":
        with broker.hold(key) as ticket:
            ask(f"work {call_id} {ticket.token}")
        return "ok"
    with broker.try_hold(key, hold_at_least=60) as attempt:
        if attempt.skipped:
            return "skipped"
        ask(f"work {call_id} {attempt.ticket.token}")
    return "ok"


def serve(broker: ticketing.TicketBroker) -> None:
    while True:
        verb, call_id, key = ask(f"next {NAME}").split(" ")
        try:
            outcome = run(broker, verb, call_id, key)
        except Exception as error:
            outcome = f"{getattr(error, 'kind', 'other')} {error!r}"
        ask(f"outcome {call_id} {outcome}")


def main() -> None:
    broker = ticketing.from_env()
    callers = [threading.Thread(target=serve, args=(broker,)) for _ in range(3)]
    for caller in callers:
        caller.start()
    for caller in callers:
        caller.join()


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(message)s")
    main()
