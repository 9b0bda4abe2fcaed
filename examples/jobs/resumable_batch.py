"""A batch job that records its progress in the fenced transaction, so that the next holder repeats nothing."""

import sqlite3

import ticketing
from ticketing import fencing

db = sqlite3.connect(":memory:")
db.execute(fencing.schema("sqlite"))
db.execute("CREATE TABLE done (batch INTEGER PRIMARY KEY)")


def work(ticket, batch):
    print("write batch", batch)


with ticketing.from_env() as broker:
    with broker.hold("backfill") as ticket:
        for batch in range(10):
            with db:
                fencing.guard(db, ticket)
                if db.execute("INSERT OR IGNORE INTO done VALUES (?)", [batch]).rowcount:
                    work(ticket, batch)
                if ticket.should_stop():
                    raise RuntimeError(f"batch {batch} may not have finished: {ticket.loss_reason}")


db.close()
