"""Buys an order's parcel label once, no matter how often the task is delivered."""

import os
import time

import psycopg
import ticketing
from celery import Celery
from celery.signals import worker_process_init
from ticketing import fencing

app = Celery("parcels", broker=os.environ.get("REDIS_URL", "redis://127.0.0.1:6379/0"))
# Acknowledge a task only after it finishes, so that it is redelivered if its worker dies. It must tolerate duplicates.
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)

broker: ticketing.TicketBroker


@worker_process_init.connect
def connect(**_: object) -> None:
    """Celery forks its workers, and connections do not survive a fork, so each worker creates its own client."""
    global broker
    broker = ticketing.TicketBroker(os.environ.get("TICKETING_SERVERS", "127.0.0.1:5225").split(","))


# TicketError: the lock was not granted (Timeout, Busy, NotConnected), or the outcome is unknown (Indeterminate).
# StaleToken: the lock has had a newer holder. Retrying is correct in every case.
@app.task(autoretry_for=(ticketing.TicketError, fencing.StaleToken), max_retries=None, retry_backoff=True)
def buy_label(order: int) -> None:
    with broker.lock(f"order:{order}", wait=60, lease=30) as ticket:
        with psycopg.connect() as connection:
            if connection.execute("SELECT FROM labels WHERE order_id = %s", (order,)).fetchone() is not None:
                return
        label = pay_carrier(order)
        with psycopg.connect() as connection:  # one transaction
            fencing.guard(connection, ticket)
            connection.execute("INSERT INTO labels VALUES (%s, %s)", (order, label))


def pay_carrier(order: int) -> str:
    """Stub for the carrier's API, which sells a new label on every call."""
    print(f"paid the carrier for order {order}")
    time.sleep(0.5)
    return f"parcel of order {order}"
