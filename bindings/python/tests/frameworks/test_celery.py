"""Task locks and the beat scheduler."""

from __future__ import annotations

from contextlib import closing
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import ticketing
from celery import Celery, beat, schedules
from celery.app.trace import build_tracer
from project import Project
from support import TIMEOUT, Server, eventually, is_free
from ticketing import TicketBroker
from ticketing.celery import StandbyScheduler, locked


def test_manual_example_waits_and_retries_beyond_max_retries(server: Server, broker: TicketBroker, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        worker = project.start("-m", "celery", "-A", "tasks", "worker", "--concurrency=1", "--loglevel=INFO")
        with broker.lock("exports:blocked", keep=600):
            project.run("import tasks; tasks.export.delay('blocked')")
            worker.find(r"(?s)(Retry in.*?){5}")
            with broker.lock("account:7", keep=600):
                project.run("import tasks; tasks.settle.delay(account_id=7)")
                eventually(lambda: server.waiting() == 1)
            worker.find(r"tasks.settle\S+ succeeded")
        worker.find(r"tasks.export\S+ succeeded")
        scheduler = project.start("-m", "celery", "-A", "periodic", "beat")
        worker.find("acme")
        scheduler.process.terminate()
        assert scheduler.process.wait(TIMEOUT) == 0
        assert is_free(broker, "shop:beat")


@pytest.mark.parametrize("mode", ["wait", "retry", "skip"])
@pytest.mark.parametrize("failure", ["timeout", "busy", "outage"])
def test_failed_acquire_is_requeued_unless_the_mode_gives_up(mode: Any, failure: str, request: pytest.FixtureRequest) -> None:
    def job() -> None:
        pass

    server = Server("--max-held", "1")
    request.addfinalizer(server.stop)
    with ticketing.connect(server.address) as broker:
        broker.acquire_sync("key" if failure == "timeout" else "other").detach()
    if failure == "outage":
        server.stop()
    with ticketing.connect(server.address) as broker, Celery(broker="memory://") as app:
        task = app.task(shared=False)(locked(broker, "key", wait=0, on_contention=mode)(job))
        app.control.purge()
        state = build_tracer(task.name, task, app=app)("id", (), {}, {"id": "id"}).info
        expected = {"wait": "FAILURE", "skip": None} if failure == "timeout" else {"skip": "FAILURE"}
        assert (state and state.state) == expected.get(mode, "RETRY")
        assert app.control.purge() == (mode not in expected)


@pytest.mark.parametrize("key", ["{order}", "{order!r}", "{name.lower}", "{orders}"])
def test_key_with_a_memory_address_is_rejected(broker: TicketBroker, key: str) -> None:
    name, order = "<text at 0x1>", object()
    assert locked(broker, "{name}")(lambda name: name)(name) == name
    with pytest.raises(ticketing.TicketInvalidInput, match="differs between processes"):
        locked(broker, key)(lambda name, order, orders: None)(name, order, [order])


@pytest.mark.parametrize("mode", ["wait", "retry", "skip"])
def test_direct_and_eager_calls(broker: TicketBroker, mode: Any) -> None:
    def ship(task: Any, order: dict[str, str], nested: str = "other") -> str:
        with broker.lock(nested, wait=0):
            return str(task.request.ticket.key)

    app, order, key = Celery(broker="memory://"), {"id": "a b"}, ticketing.key_for("order:a b")
    task = app.task(bind=True, shared=False)(locked(broker, "order:{order[id]}", wait=0, on_contention=mode)(ship))
    assert task(order) == task.apply(kwargs={"order": order}).get() == key
    with broker.lock(key):
        result = task.apply([order]).result
        assert result is None if mode == "skip" else isinstance(result, ticketing.TicketTimeout)
    with pytest.raises(ticketing.TicketTimeout):
        task(order, nested=key)
    with pytest.raises(ticketing.TicketInvalidInput, match="ship.*KeyError"):
        task({})
    with pytest.raises(TypeError, match="order"):
        task.delay()
    with pytest.raises(TypeError, match="below @app.task"):
        locked(broker, "key")(task)
    assert is_free(broker, key)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"key": "{customer}"}, "use one of: tenant"),
        ({"key": "{}"}, "use one of: tenant"),
        ({"key": "{tenant.}"}, "use one of: tenant"),
        ({"key": "{tenant"}, "double a literal brace"),
        ({"key": "{tenant!x}"}, "use !s"),
        ({"key": ""}, "must be a template"),
        ({"on_contention": "drop"}, "'wait', 'retry' or 'skip'"),
        ({"broker": "redis"}, "ticketing.connect"),
        *(({name: -1}, name) for name in ("limit", "wait", "lease", "keep", "hold_at_least", "countdown")),
        ({"hold_at_least": 251}, "hold_at_least"),
    ],
)
def test_invalid_option_fails_at_import(broker: TicketBroker, options: dict[str, Any], message: str) -> None:
    options = {"broker": broker, "key": "key", **options}
    with pytest.raises((ticketing.TicketInvalidInput, TypeError), match=message):
        locked(**options)(lambda tenant: None)


@pytest.mark.parametrize("schedule", ["120", "crontab(minute='1,59')"])
def test_beat_rejects_a_minimum_hold_of_a_whole_interval(server: Server, tmp_path: Path, schedule: str) -> None:
    script = f"""if True:
        from celery.schedules import crontab
        from tasks import *
        @app.task(name="digest", autoretry_for=[OSError])
        @locked(broker, "digest", hold_at_least=120)
        def digest(): pass
        app.conf.beat_schedule = dict(often=dict(task="digest", schedule={schedule}))
        app.start(["beat"])
    """
    with Project(tmp_path, server.address) as project:
        process = project.start("-c", script)
        process.find("'often'.*hold_at_least.*must be below")
        assert process.process.wait(TIMEOUT) == 1


@pytest.mark.parametrize("base", [beat.Scheduler, beat.PersistentScheduler])
@pytest.mark.parametrize("is_cron", [False, True])
def test_successor_sends_only_recent_unclaimed_firings(
    broker: TicketBroker, tmp_path: Path, base: Any, is_cron: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    noon = datetime(2030, 1, 1, 12, tzinfo=timezone.utc)
    now = noon - timedelta(minutes=10)
    monkeypatch.setattr(Celery, "now", lambda _: now)
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"hourly": {"task": "job", "schedule": schedules.crontab(minute=0) if is_cron else 3600}}
    sent: list[int] = []

    class Scheduler(StandbyScheduler, base):  # type: ignore[misc]
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> None:
            sent.append((now - noon).seconds)

    # The clock at each tick of each term, in seconds since noon. The third leader's clock is late.
    terms = [[-1, 1], [2], [-5, 3], [3630, 3631], [7300, 10_799, 10_801, 10_802], [10_803]]
    claim = broker.try_acquire_sync

    def claim_with_failover(*args: Any, **options: Any) -> ticketing.Ticket:
        if (now - noon).seconds == 10_801:
            raise ticketing.TicketBusy("the leader changed")
        return claim(*args, **options)

    monkeypatch.setattr(broker, "try_acquire_sync", claim_with_failover)
    standbys = [Scheduler(app, schedule_filename=str(tmp_path / str(number))) for number in range(len(terms))]
    for ticks in terms:
        eventually(lambda: any(scheduler._elector.is_leader for scheduler in standbys))
        leader = next(scheduler for scheduler in standbys if scheduler._elector.is_leader)
        for secs in ticks:
            now = noon + timedelta(seconds=secs)
            assert all(scheduler.tick() <= 1 for scheduler in standbys * 3)
        standbys.remove(leader)
        leader.close()
    assert sent == [1, 3630, 10_802]


@pytest.mark.parametrize("is_cron", [False, True])
@pytest.mark.parametrize("is_deposed", [False, True])
def test_delayed_tick_sends_the_latest_firing_and_only_as_leader(
    broker: TicketBroker, is_cron: bool, is_deposed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [datetime(2030, 1, 1, 11, 59, 30, tzinfo=timezone.utc)]
    monkeypatch.setattr(Celery, "now", lambda _: clock[0])
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"often": {"task": "job", "schedule": schedules.crontab() if is_cron else 60}}
    sent: list[int] = []

    class Scheduler(StandbyScheduler):
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> None:
            sent.append(clock[0].minute)

    class Delayed(Scheduler):
        @property
        def producer(self) -> None:
            """Celery connects to its broker here, in the middle of a tick."""
            clock[0] += timedelta(minutes=1)
            if is_deposed:
                self.close()

    first = Scheduler(app)
    eventually(lambda: first._elector.is_leader)
    second = Delayed(app)
    clock[0] += timedelta(minutes=1)
    for scheduler in first, second:
        eventually(partial(getattr, scheduler._elector, "is_leader"))
        scheduler.tick()
        scheduler.close()
    assert sent == ([0] if is_deposed else [0, 1])


@pytest.mark.parametrize(("utc", "is_sent"), [("2030-10-27 01:10:00", False), ("2030-03-31 01:00:30", True)])
def test_catch_up_is_unaffected_by_daylight_saving_time(
    broker: TicketBroker, utc: str, is_sent: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    elected_at = datetime.fromisoformat(f"{utc}+00:00")
    now = elected_at - timedelta(days=1)
    monkeypatch.setattr(Celery, "now", lambda app: now.astimezone(app.timezone))
    app = Celery(broker="memory://")
    app.conf.update(timezone="Europe/Berlin", beat_schedule={"hourly": {"task": "job", "schedule": 3600}})

    class Scheduler(StandbyScheduler):
        lock_broker, lock_key, send_task = broker, "beat", Mock()

    with closing(Scheduler(app)) as scheduler:
        eventually(lambda: scheduler._elector.is_leader)
        now = elected_at
        scheduler.tick()
    assert Scheduler.send_task.called == is_sent


def test_database_scheduler_hands_over(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        with (tmp_path / "settings.py").open("a") as settings:
            settings.write("INSTALLED_APPS += ['django_celery_beat']\n")
        assert project.start("-m", "django", "migrate").process.wait(TIMEOUT) == 0
        (tmp_path / "stored.py").write_text("""if True:
            import periodic
            from django_celery_beat.schedulers import DatabaseScheduler
            class Scheduler(periodic.Scheduler, DatabaseScheduler): pass
        """)
        command = "-m", "celery", "-A", "periodic", "beat", "--scheduler=stored:Scheduler", "--loglevel=INFO"
        leader = project.start(*command)
        leader.find("Sending due task export")
        standby = project.start(*command)
        eventually(lambda: server.waiting() == 1)
        assert "standing by" in standby.output() and "elected" in leader.output()
        assert "Sending" not in standby.output()
        leader.process.terminate()
        standby.find("(?s)(Sending due task export.*?){2}")
