"""The beat scheduler with standbys."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import ticketing
from celery import Celery, beat, schedules
from kombu.exceptions import OperationalError
from project import Project, kill
from support import TIMEOUT, Proxy, Server, eventually
from ticketing import TicketBroker
from ticketing.celery import StandbyScheduler
from ticketing.celery._beat import REACHABLE_SECS

BEAT = "-m", "celery", "-A", "periodic", "beat", "--loglevel=INFO"


@pytest.mark.parametrize("base", [beat.Scheduler, beat.PersistentScheduler])
@pytest.mark.parametrize("is_cron", [False, True])
def test_successor_sends_only_recent_unclaimed_firings(
    broker: TicketBroker, server: Server, tmp_path: Path, base: Any, is_cron: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    now = noon - timedelta(minutes=10)
    monkeypatch.setattr(Celery, "now", lambda _: now)
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"hourly": {"task": "job", "schedule": schedules.crontab(minute=0) if is_cron else 3600}}
    sent: list[int] = []

    class Scheduler(StandbyScheduler, base):  # type: ignore[misc]
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> Mock:
            sent.append((now - noon).seconds)
            return Mock()

    # The clock at each tick of each term, in seconds since noon. The third leader's clock is late.
    terms = [[-1, 1], [2], [-5, 3], [3630, 3631], [7300, 10_799, 10_801, 10_802], [10_803]]
    claim = broker.hold

    def claim_with_failover(*args: Any, **options: Any) -> Any:
        if (now - noon).seconds == 10_801:
            raise ticketing.TicketBusy("the leader changed")
        return claim(*args, **options)

    monkeypatch.setattr(broker, "hold", claim_with_failover)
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
    # The server would count a claim that is left to expire as a crash.
    eventually(lambda: server.lock(f"beat:hourly:{noon.timestamp():.3f}")["finished"])


@pytest.mark.parametrize("is_cron", [False, True])
@pytest.mark.parametrize("is_deposed", [False, True])
def test_delayed_tick_sends_the_latest_firing_and_only_as_leader(
    broker: TicketBroker, is_cron: bool, is_deposed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [datetime(2030, 1, 1, 11, 59, 30, tzinfo=UTC)]
    monkeypatch.setattr(Celery, "now", lambda _: clock[0])
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"often": {"task": "job", "schedule": schedules.crontab() if is_cron else 60}}
    sent: list[int] = []

    class Scheduler(StandbyScheduler):
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> Mock:
            sent.append(clock[0].minute)
            return Mock()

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


@pytest.mark.parametrize(("zone", "hour", "minute"), [("Europe/Berlin", 13, 0), ("Asia/Kolkata", 17, 30), ("America/Denver", 5, 0)])
def test_crontab_fires_in_the_time_zone_of_the_application(
    broker: TicketBroker, zone: str, hour: int, minute: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of these local times is noon in UTC."""
    noon = now = datetime(2030, 1, 1, 12, tzinfo=UTC)
    monkeypatch.setattr(Celery, "now", lambda app: now.astimezone(app.timezone))
    app = Celery(broker="memory://")
    daily = schedules.crontab(hour=hour, minute=minute)
    app.conf.update(timezone=zone, beat_schedule={"daily": {"task": "job", "schedule": daily}})
    sent: list[float] = []

    class Scheduler(StandbyScheduler):
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> Mock:
            sent.append((now - noon).total_seconds())
            return Mock()

    day = 24 * 3600
    for ticks in [-5, 1], [2, day // 2, day - 5], [day + 5], [day + 10]:
        with closing(Scheduler(app)) as scheduler:
            eventually(partial(getattr, scheduler._elector, "is_leader"))
            for secs in ticks:
                now = noon + timedelta(seconds=secs)
                scheduler.tick()
    assert sent == [1, day + 5]


@pytest.mark.parametrize("base", [beat.Scheduler, beat.PersistentScheduler])
@pytest.mark.parametrize("is_cron", [False, True])
def test_restart_sends_a_recent_firing_once(
    broker: TicketBroker, tmp_path: Path, base: Any, is_cron: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    noon = now = datetime(2030, 1, 1, 12, tzinfo=UTC)
    monkeypatch.setattr(Celery, "now", lambda _: now)
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"hourly": {"task": "job", "schedule": schedules.crontab(minute=0) if is_cron else 3600}}
    sent: list[int] = []

    class Scheduler(StandbyScheduler, base):  # type: ignore[misc]
        lock_broker, lock_key = broker, "beat"

        def send_task(self, *_: object, **__: object) -> Mock:
            sent.append((now - noon).seconds)
            return Mock()

    for secs in -5, 5, 10, 3700:
        now = noon + timedelta(seconds=secs)
        with closing(Scheduler(app, schedule_filename=str(tmp_path / str(secs)))) as scheduler:
            eventually(partial(getattr, scheduler._elector, "is_leader"))
            scheduler.tick()
    assert sent == [5]


@pytest.mark.parametrize("error", [OperationalError, RuntimeError, TypeError])
def test_failed_send_ends_the_term_unless_the_entry_is_at_fault(broker: TicketBroker, error: type[Exception]) -> None:
    app = Celery(broker="memory://")
    app.conf.beat_schedule = {"often": {"task": "job", "schedule": 1}}

    class Scheduler(StandbyScheduler):
        lock_broker, lock_key, send_task = broker, "beat", Mock(side_effect=error)

    with closing(Scheduler(app)) as scheduler:
        eventually(lambda: scheduler._leadership is not None)
        leadership = scheduler._leadership
        eventually(lambda: scheduler.tick() >= 0 and Scheduler.send_task.called)
        assert leadership and leadership.should_stop() == (error is not TypeError)


@pytest.mark.parametrize("ending", ["step down", "loss"])
@pytest.mark.parametrize("then", ["close", "election"])
def test_former_leader_does_not_overwrite_the_runs_of_its_successor(
    server: Server, broker: TicketBroker, ending: str, then: str
) -> None:
    database = {"runs": 0}

    class Shared(beat.Scheduler):  # type: ignore[misc]
        """Caches a shared database, and saves lazily, as django-celery-beat does."""

        runs = 0

        def all_as_schedule(self) -> dict[str, Any]:
            self.runs = database["runs"]
            return {}

        def sync(self) -> None:
            database["runs"] = self.runs

    class Scheduler(StandbyScheduler, Shared):
        lock_broker, lock_key = broker, "beat"

    with closing(Scheduler(Celery(broker="memory://"))) as scheduler, ThreadPoolExecutor() as pool:
        eventually(lambda: scheduler._leadership is not None)
        scheduler.tick()
        scheduler.runs = 1
        successor = pool.submit(broker.acquire_sync, "beat", TIMEOUT)
        eventually(lambda: server.waiting() == 1)
        if ending == "step down":
            scheduler._step_down("injected failure", OSError())
        else:
            server.force_release("beat", scheduler._elector.token or 0)
        with successor.result():
            assert database["runs"] == (ending == "step down")
            database["runs"] = 5
            eventually(lambda: not scheduler._elector.is_leader)
            if then == "close":
                scheduler.close()
        if then == "election":
            eventually(lambda: scheduler._elector.is_leader)
            scheduler.tick()
    assert database["runs"] == 5


@pytest.mark.parametrize("outage", ["refused", "silent"])
def test_standby_sends_the_firings_of_a_leader_without_redis(server: Server, tmp_path: Path, outage: str) -> None:
    with Project(tmp_path, server.address) as project:
        relay = Proxy(Mock(address=project.redis))
        project.callback(relay.close)
        project.write("periodic.py", """
            from celery.signals import after_task_publish
            from datetime import datetime, timedelta, timezone

            app.conf.beat_schedule = {name: {"task": name, "schedule": timedelta(hours=hours)} for name, hours in [("hourly", 1), ("daily", 24)]}
            app.now = lambda: datetime.fromisoformat(open("clock").read()).astimezone(timezone.utc)
            after_task_publish.connect(lambda sender, **_: print(f"published {sender}"), weak=False)
        """)

        def set_clock(day_and_time: str) -> None:
            (tmp_path / "next").write_text(f"2030-01-{day_and_time}+00:00")
            (tmp_path / "next").replace(tmp_path / "clock")

        set_clock("01 23:00:01")
        leader = project.start(*BEAT[:2], f"--broker=redis://{relay.address}", *BEAT[2:])
        leader.find("published hourly")
        standby = project.start(*BEAT)
        eventually(lambda: server.waiting() == 1)
        time.sleep(REACHABLE_SECS)
        if outage == "refused":
            relay.close()
        relay.drops_responses = True
        set_clock("02 00:00:01")
        standby.find("(?s)(published.*){2}")
        assert sorted(standby.find(r"published (\w+)")) == ["daily", "hourly"]
        assert leader.find(r"published (\w+)") == ["hourly"] and "stepping down" in leader.output()


@pytest.mark.parametrize("ending", ["stop", "crash"])
def test_database_scheduler_sends_a_one_off_task_once(server: Server, tmp_path: Path, ending: str) -> None:
    with Project(tmp_path, server.address) as project:
        project.write("mysite/settings.py", "INSTALLED_APPS += ['django_celery_beat']")
        project.use_postgresql()
        project.write("periodic.py", """
            import django, ticketing
            django.setup()
            from django_celery_beat.schedulers import DatabaseScheduler

            class Scheduler(Scheduler, DatabaseScheduler):
                lock_lease = 5

            claim, failed = broker.hold, set()

            def claim_after_a_failure(key, **options):
                if "export" not in key and not failed:
                    failed.add(key)
                    raise ticketing.TicketBusy("the leader changed")
                # A short claim, so that only the database can prevent a repetition.
                return claim(key, **options | dict(lease=1, hold_at_least=1))

            broker.hold = claim_after_a_failure
        """)
        leader = project.start(*BEAT)
        leader.find("Sending due task export")
        project.run("""
            import django
            django.setup()
            from datetime import timedelta
            from django.utils.timezone import now
            from django_celery_beat.models import ClockedSchedule, PeriodicTask
            clocked = ClockedSchedule.objects.create(clocked_time=now() + timedelta(seconds=15))
            PeriodicTask.objects.create(name="charge", task="charge", clocked=clocked, one_off=True)
        """)
        standby = project.start(*BEAT)
        eventually(lambda: server.waiting() == 1)
        leader.find("(?s)Sending due task charge.*Sending due task export")
        assert "standing by" in standby.output() and "elected" in leader.output()
        assert "Sending" not in standby.output()
        if ending == "stop":
            leader.process.terminate()
            assert leader.process.wait(TIMEOUT) == 0
        kill(leader)
        standby.find("(?s)(Sending due task export.*?){2}")
        assert (leader.output() + standby.output()).count("Sending due task charge") == 1


def test_standby_without_a_connection_takes_over_and_sends_one_off_tasks_on_time(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project, ticketing.connect(server.address) as broker:
        project.write("mysite/settings.py", "INSTALLED_APPS += ['django_celery_beat']")
        project.use_postgresql()
        project.write("periodic.py", """
            import django
            django.setup()
            from celery.signals import beat_init
            from django_celery_beat.schedulers import DatabaseScheduler

            class Scheduler(Scheduler, DatabaseScheduler):
                pass

            beat_init.connect(lambda **_: print("initialized"), weak=False)
        """)
        add_task = """
            import django
            django.setup()
            from datetime import timedelta
            from django.utils.timezone import now
            from django_celery_beat.models import IntervalSchedule, PeriodicTask
            daily, _ = IntervalSchedule.objects.get_or_create(every=1, period="days")
            start_time = now() + timedelta(seconds={secs})
            PeriodicTask.objects.create(name="{name}", task="remind", interval=daily, one_off=True, start_time=start_time)
        """
        project.run(add_task.format(name="overdue", secs=-600))
        with broker.hold("shop:beat"):
            standby = project.start(*BEAT)
            standby.find("initialized")
            project.run("""
                import django
                django.setup()
                others = "pid <> pg_backend_pid() AND backend_type = 'client backend'"
                django.db.connection.cursor().execute(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")
            """)
        standby.find("Sending due task export")
        project.run(add_task.format(name="later", secs=3600))
        project.run(add_task.format(name="soon", secs=3))
        standby.find("(?s)Sending due task soon.*Sending due task export")
        assert sorted(standby.find(r"Sending due task (\w+) \(remind")) == ["overdue", "soon"]
