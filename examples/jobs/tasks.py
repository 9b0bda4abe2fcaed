"""The daily and the queued job on Celery. The module `work` is your code.

With Redis, the tasks of a killed worker are redelivered after the transport option `visibility_timeout`, which is one hour
by default. A task that always exceeds its hard time limit is redelivered indefinitely, because a redelivery does not count
as a retry. So also set a shorter `soft_time_limit`, whose exception causes an ordinary retry.

Beat calls a `BeatLazyFunc` when it sends the message, so a backlog or a retry cannot change the date. Pass it a named
function, because beat pickles its schedule. If you change the hour or Celery's `timezone`, change `firing_date` too.
django-celery-beat stores arguments as JSON and cannot call a function, so with that scheduler, send the task from cron.
"""

from datetime import UTC, datetime, timedelta

import ticketing
import work
from celery import Celery
from celery.beat import BeatLazyFunc
from celery.schedules import crontab
from daily import once_a_day
from queued import enqueue, run_queued

broker = ticketing.from_env()
app = Celery("shop", broker="redis://127.0.0.1:6379")
app.conf.task_acks_late = True  # redeliver if the worker dies
app.conf.task_reject_on_worker_lost = True  # also if only its pool process dies
app.conf.task_acks_on_failure_or_timeout = False  # also if a hard time limit kills the task
retried = dict(autoretry_for=[Exception], max_retries=180, default_retry_delay=10)


@app.task(**retried)
def send_invoices(date):
    once_a_day(broker, "invoices", date, work.send_invoices)


@app.task(**retried)
def reindex(shop, token):
    run_queued(broker, f"reindex:{shop}", token, lambda ticket: work.reindex(ticket, shop))


def shop_changed(shop, is_retry=False):
    enqueue(broker, f"reindex:{shop}", lambda token: reindex.delay(shop, token), is_retry)


def firing_date():
    # The date of the latest 02:00 UTC, even if beat sends that firing after midnight.
    return (datetime.now(UTC) - timedelta(hours=2)).date().isoformat()


app.conf.beat_schedule = {
    "invoices": {"task": "tasks.send_invoices", "schedule": crontab(hour=2, minute=0), "args": [BeatLazyFunc(firing_date)]},
}
