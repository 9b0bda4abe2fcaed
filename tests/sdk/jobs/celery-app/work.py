"""The application's work. README.md describes its events and control files."""

import json
import os
import time
import uuid
from pathlib import Path

from ticketing import StopEvent, Ticket

#: The event that stops this process's latest `hold` of each key.
stop_events: dict[str, StopEvent] = {}


def record(event: str, **fields: object) -> None:
    with open("events", "a") as file:
        file.write(json.dumps({"event": event, **fields}) + "\n")


def run(ticket: Ticket, item: str) -> None:
    fields = {"job": ticket.key, "item": item, "run": str(uuid.uuid4()), "pid": os.getpid()}
    while True:
        record("working", **fields)
        time.sleep(0.2)
        if Path("stop").exists():
            stop_events[ticket.key].set()
        if ticket.should_stop():
            return record("aborted", **fields)
        if Path("fail").exists():
            record("aborted", **fields)
            raise RuntimeError("the work failed")
        if not Path("block").exists():
            return record("finished", **fields)


send_invoices = run


def reindex(ticket: Ticket, shop: str) -> None:
    run(ticket, Path(f"{shop}.version").read_text())
