"""`subject.py ADAPTER` runs the work of a case in one adapter or recipe of docs/sdks/python-frameworks.md."""

import contextlib
import os
import re
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import ticketing
from work import CASE, KEY, LEASE, is_go, protected, report

SERVERS, SECRET_FILE = os.environ["TICKETING_SERVERS"], os.environ["TICKETING_CLIENT_SECRET_FILE"]
broker = ticketing.connect(SERVERS, secret_file=SECRET_FILE)


def recipe(name: str) -> Any:
    """Returns a function of the guide, with this client and lease."""
    page = (Path(__file__).parents[4] / "docs/sdks/python-frameworks.md").read_text()
    [code] = (block for block in re.findall(r"(?s)```python\n(.*?)```", page) if f"def {name}(" in block)
    module: dict[str, Any] = {"broker": broker}
    exec(re.sub(r"lease=\d+", f"lease={LEASE}", code.replace("from locks import broker", "")), module)
    return module[name]


def run_and_stay(function: Callable[[], object]) -> None:
    with contextlib.suppress(RuntimeError):
        function()
    threading.Event().wait()


def serve(function: Callable[[], object], close: Callable[[], object]) -> None:
    """Runs `function` as a threaded service does, which closes its client on SIGTERM."""
    if CASE not in ("sigterm", "hang"):
        return run_and_stay(function)
    shutdown = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    threading.Thread(target=function, daemon=True).start()
    shutdown.wait()
    close()


def locked_command() -> Any:
    import django
    from django.conf import settings
    from ticketing.django import LockedCommand

    class Command(LockedCommand):
        lock_broker, lock_key, lock_lease, lock_wait = broker, KEY, LEASE, 30

        def handle(self, *_: object, **__: object) -> None:
            protected(self.ticket, broker.close_sync, sys.exit)

    settings.configure()
    django.setup()
    return Command()


def django_command() -> None:
    run_and_stay(lambda: locked_command().run_from_argv(["manage.py", "work"]))


def django_call_command() -> None:
    from django.core.management import call_command

    serve(lambda: call_command(locked_command()), broker.close_sync)


def django_transaction() -> None:
    from django.conf import settings
    from django.db import connection

    def run() -> None:
        connection.cursor().execute(ticketing.fencing.schema("sqlite"))
        with recipe("locked_transaction")(KEY) as ticket:
            protected(ticket, broker.close_sync, sys.exit)

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    serve(run, broker.close_sync)


def celery_task() -> None:
    os.environ["REMAP_SIGTERM"] = "SIGQUIT"
    from celery import Celery, signals
    from ticketing.celery import locked

    app = Celery(broker="memory://")
    app.conf.worker_soft_shutdown_timeout = 5

    @app.task(bind=True)
    @locked(broker, KEY, lease=LEASE)
    def job(task: Any) -> None:
        protected(task.request.ticket, broker.close_sync, sys.exit, is_signalled=False)

    signals.worker_ready.connect(lambda **_: job.delay(), weak=False)
    if CASE == "exit":
        # The task ends only its pool process, and the test watches the main one.
        signals.task_failure.connect(lambda **_: os._exit(3), weak=False)
    app.worker_main(["worker", "--concurrency=1", "--without-mingle", "--without-gossip"])


def celery_beat() -> None:
    from celery import Celery
    from kombu.exceptions import OperationalError
    from ticketing.celery import StandbyScheduler

    class Scheduler(StandbyScheduler):
        """A leader's work is to send tasks, so each send is a step."""

        lock_broker, lock_key, lock_lease = broker, KEY, LEASE

        def apply_entry(self, *args: Any, **kwargs: Any) -> None:
            self.checked_at = time.time()
            super().apply_entry(*args, **kwargs)

        def send_task(self, *_: object, **__: object) -> None:
            report("step held", self.checked_at)
            if CASE == "sigterm" or not is_go():
                return
            if CASE == "hang":
                threading.Event().wait()
            report("done")
            if CASE == "failure":
                raise OperationalError("injected failure")
            sys.exit()

    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"often": {"task": "job", "schedule": 0.1}}
    # Beat catches `SystemExit`, closes the scheduler and returns.
    app.Beat(scheduler=Scheduler).run()
    if CASE == "return":
        threading.Event().wait()
    sys.exit(3)


def tooz() -> None:
    from tooz import coordination

    def run() -> None:
        with coordinator.get_lock(KEY.encode()) as lock:
            protected(lock.ticket, coordinator.stop, sys.exit)

    coordinator: Any = coordination.get_coordinator(f"ticketing://{SERVERS}?lock_timeout={LEASE}", b"1", secret_file=SECRET_FILE)
    coordinator.start()
    serve(run, coordinator.stop)


def apscheduler() -> None:
    from apscheduler.schedulers.background import BackgroundScheduler

    def job(ticket: ticketing.Ticket) -> None:
        # APScheduler catches `SystemExit`.
        protected(ticket, broker.close_sync, os._exit)

    def close() -> None:
        scheduler.shutdown(wait=False)
        broker.close_sync()
        os._exit(0)

    scheduler = BackgroundScheduler(timezone="UTC")
    recipe("add_locked_job")(scheduler, job, KEY, 2, second="*/3")
    serve(scheduler.start, close)


ADAPTERS = django_command, django_call_command, django_transaction, celery_task, celery_beat, tooz, apscheduler

if __name__ == "__main__":
    {adapter.__name__: adapter for adapter in ADAPTERS}[sys.argv[1]]()
