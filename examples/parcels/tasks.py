"""Buys an order's parcel label once, no matter how often the task is delivered."""

import os
import time

import psycopg
import ticketing
from celery import Celery
from ticketing import fencing

app = Celery("parcels", broker=os.environ.get("REDIS_URL", "redis://127.0.0.1:6379/0"))
# Acknowledge a task only after it finishes, so that it is redelivered if its worker dies. It must tolerate duplicates.
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)
app.conf.task_acks_on_failure_or_timeout = False  # Also redeliver it if a hard time limit kills it.

# Each forked worker reconnects on first use.
broker = ticketing.from_env()

#: A transaction of a paused process would block the next holder's guard, so PostgreSQL ends it after 5 s.
DATABASE_OPTIONS = "-c idle_in_transaction_session_timeout=5s"


class LockUnavailable(Exception):
    """The lock was not granted or was lost, and a later attempt may succeed."""


#: PostgreSQL has closed the connection, for example after a pause, and has rolled the transaction back.
DISCONNECTED = psycopg.OperationalError, psycopg.errors.IdleInTransactionSessionTimeout


# StaleToken: the lock has had a newer holder, so the retry finds its label.
@app.task(autoretry_for=(LockUnavailable, fencing.StaleToken, *DISCONNECTED), max_retries=None, retry_backoff=True)
def buy_label(order: int) -> None:
    try:
        buy_once(order)
    except ticketing.TicketError as error:
        # After a loss, the retry finds the label if it was committed.
        if error.transient or isinstance(error, ticketing.TicketNotHeld):
            raise LockUnavailable(str(error)) from error
        raise  # for example a wrong secret, which no retry can fix


def buy_once(order: int) -> None:
    with broker.hold(f"order:{order}", wait=60, lease=30) as ticket:
        with psycopg.connect(options=DATABASE_OPTIONS) as connection:
            # The read is fenced too, so that an earlier holder cannot store a label after it.
            fencing.guard(connection, ticket)
            if connection.execute("SELECT FROM labels WHERE order_id = %s", (order,)).fetchone() is not None:
                return
        label = pay_carrier(order)
        with psycopg.connect(options=DATABASE_OPTIONS) as connection:  # one transaction
            fencing.guard(connection, ticket)
            connection.execute("INSERT INTO labels VALUES (%s, %s)", (order, label))


def pay_carrier(order: int) -> str:
    """Stub for the carrier's API, which sells a new label on every call."""
    print(f"paid the carrier for order {order}")
    time.sleep(0.5)
    return f"parcel of order {order}"
