"""One replica of a service with scheduled work: `python -m replica ADAPTER`. See test_deployment.py."""

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import ticketing

INTERVAL_SECS = 5
#: Tolerates a replica that stalls for 2 s.
HOLD_SECS = 4
#: The work of every such firing outlasts the interval, so it would overlap the next one without a lock.
SLOW_EVERY = 6


def record(directory: Path, event: str, replica: int, job: str = "", firing: int = 0, copy: int = 0) -> None:
    """Appends atomically, so the file orders the events of all processes."""
    with (directory / "events").open("ab", buffering=0) as log:
        log.write(json.dumps([event, replica, job, firing, copy]).encode() + b"\n")


def current_firing() -> int:
    return int(time.time() // INTERVAL_SECS)


def work(ticket: ticketing.Ticket, firing: int, job: str = "job", copy: int = 0) -> None:
    record(Path(), "start", os.getpgrp(), job, firing, copy)
    ticket.loss_only.lost_sync(INTERVAL_SECS + 1 if firing % SLOW_EVERY == copy == 0 else 0.2)
    record(Path(), "end", os.getpgrp(), job, firing, copy)


def cron() -> Iterator[int]:
    """Yields at each firing, until SIGTERM."""
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    print("ready.")
    while not stop.wait(INTERVAL_SECS - time.time() % INTERVAL_SECS + 0.01):
        yield current_firing()


def celery() -> None:
    from celery.beat import BeatLazyFunc
    from ticketing.celery import locked

    import_module("telemetry")
    periodic = import_module("periodic")
    app, entries = periodic.app, {}
    jobs: dict[str, dict[str, Any]] = {mode: {"on_contention": mode} for mode in ("wait", "retry", "skip")}

    def run(task: Any, firing: int, job: str, copy: int) -> None:
        work(task.request.ticket, firing, job, copy)

    for job, options in {**jobs, "limit": {"limit": 2}}.items():
        decorate: Any = locked(periodic.broker, "{job}", lease=10, countdown=1, **options)
        app.task(name=job, bind=True)(decorate(run))
        # Three entries contend for each lock.
        for copy in range(3):
            args = BeatLazyFunc(lambda: periodic.firing), job, copy
            entries[f"{job}-{copy}"] = {"task": job, "schedule": INTERVAL_SECS, "args": args}
    hold = periodic.broker.hold

    def claim(key: str, *args: Any, **kwargs: Any) -> Any:
        # The key ends with the firing's time. Another reading of the clock could fall into a neighbouring interval.
        if key.startswith("shop:beat:"):
            vars(periodic)["firing"] = int(float(key.rpartition(":")[2]) // INTERVAL_SECS)
        return hold(key, *args, **kwargs)

    periodic.broker.hold = claim
    app.conf.beat_schedule = entries
    app.worker_main(["worker", "--beat", "--concurrency=3", "--loglevel=INFO", f"--hostname={os.getpid()}"])


def django_command() -> None:
    import_module("django").setup()
    command = import_module("shop.management.commands.digest").Command
    command.lock_hold_at_least = command.lock_lease = HOLD_SECS
    for firing in cron():
        # Like cron, start a process for each firing. A fork avoids the variable import time.
        if not os.fork():
            command.handle = lambda self, firing=firing, **_: work(self.ticket, firing)
            import_module("django.core.management").execute_from_command_line(["manage.py", "digest"])
            return
        os.wait()


def django_transaction() -> None:
    from django.db import connection, transaction

    import_module("django").setup()
    with connection.cursor() as cursor:
        cursor.execute(ticketing.fencing.schema("sqlite").replace("TABLE", "TABLE IF NOT EXISTS", 1))
        cursor.execute("CREATE TABLE IF NOT EXISTS done (firing INTEGER)")
    locked_transaction = import_module("transactions").locked_transaction

    def request(firing: int) -> None:
        # A leader change can reject an acquire.
        with suppress(ticketing.TicketBusy), locked_transaction("job") as ticket, connection.cursor() as cursor:
            cursor.execute("SELECT 1 FROM done WHERE firing = %s", [firing])
            if not cursor.fetchall():
                cursor.execute("INSERT INTO done VALUES (%s)", [firing])
                # Only the lock protects this, and only if it outlasts the commit.
                transaction.on_commit(partial(work, ticket, firing))

    for firing in cron():
        try:
            request(firing)
        except ticketing.TicketTimeout:
            # Slow work plus the lease of a holder that is killed at its end can exceed one wait, but not two.
            request(firing)


def apscheduler() -> None:
    from apscheduler.schedulers.background import BackgroundScheduler

    class Scheduler(BackgroundScheduler):  # type: ignore[misc]
        def add_job(self, function: Any, *args: Any, **options: Any) -> None:
            # Read before the acquire, which a failover can delay into the next interval.
            super().add_job(lambda: function(current_firing()), *args, **options)

    scheduler = Scheduler(timezone="UTC")
    import_module("jobs").add_locked_job(scheduler, work, "job", HOLD_SECS, second=f"*/{INTERVAL_SECS}")
    scheduler.start()
    list(cron())
    scheduler.shutdown()


def tooz() -> None:
    from tooz import coordination

    url = f"ticketing://{os.environ['TICKETING_SERVERS']}?lock_timeout=10"
    coordinator = coordination.get_coordinator(url, b"replica")
    coordinator.start()
    lock: Any = coordinator.get_lock(b"job")
    for firing in cron():
        with suppress(coordination.ToozConnectionError), lock:
            if not (done := Path(f"done-{firing}")).exists():
                time.sleep(0.1)  # Without the lock, every replica would pass the check.
                done.touch()
                work(lock.ticket, firing)
    coordinator.stop()


ADAPTERS = {main.__name__: main for main in (celery, django_command, django_transaction, apscheduler, tooz)}

if __name__ == "__main__":
    ADAPTERS[sys.argv[1]]()
