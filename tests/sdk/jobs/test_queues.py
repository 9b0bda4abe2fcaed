"""Counts the work that the daily and the queued recipe finish on real queues."""

import contextlib
import itertools
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from deployment import DRIVERS, Deployment, kill

DATES = "2026-03-14", "2026-03-15"
#: The jobs that are working when a fault starts.
RUNNING = {"invoices", "reindex:quiet", "reindex:busy"}
OUTAGE_SECS = 8
#: The number of jobs that one worker runs at a time.
CONCURRENCY = 6

Fault = Callable[[Deployment], contextlib.AbstractContextManager[None]]


@pytest.fixture(params=DRIVERS)
def app(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Deployment]:
    with contextlib.ExitStack() as stack:
        yield Deployment(stack, tmp_path, request.param)


@contextlib.contextmanager
def error(app: Deployment) -> Iterator[None]:
    (app.directory / "fail").touch()
    app.wait(lambda: app.values("aborted", "job") >= RUNNING, "the errors")
    (app.directory / "fail").unlink()
    yield


@contextlib.contextmanager
def stop_request(app: Deployment) -> Iterator[None]:
    (app.directory / "stop").touch()
    app.wait(lambda: app.values("aborted", "job") >= RUNNING, "the work to return")
    (app.directory / "stop").unlink()
    yield


@contextlib.contextmanager
def sigterm(app: Deployment) -> Iterator[None]:
    app.first_worker.terminate()
    app.wait(lambda: app.first_worker.poll() is not None, "the worker's exit")
    yield


@contextlib.contextmanager
def sigkill(app: Deployment) -> Iterator[None]:
    kill(app.first_worker)
    app.start_worker("--recover")
    yield


@contextlib.contextmanager
def sigkill_of_job_processes(app: Deployment) -> Iterator[None]:
    """Celery's main process survives this, as it does when a task runs out of memory."""
    for pid in app.values("working", "pid"):
        os.kill(pid, signal.SIGKILL)
    yield


@contextlib.contextmanager
def leader_crash(app: Deployment) -> Iterator[None]:
    def leaders() -> list[str]:
        return [connection.address for connection in app.broker.connections() if connection.leads]

    app.wait(leaders, "a leader")
    os.kill(app.cluster.pids[leaders()[0]], signal.SIGKILL)
    yield


@contextlib.contextmanager
def outage(app: Deployment) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for pid in app.cluster.pids.values():
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        yield
        time.sleep(OUTAGE_SECS)


def finished(app: Deployment) -> Counter[tuple[str, str]]:
    return Counter((event["job"], event["item"]) for event in app.events("finished"))


def check_work(app: Deployment, *dates: str) -> None:
    """Checks that the job of each date has finished, that each change was processed, and that no runs overlapped."""
    app.drain()
    due = {("invoices", date) for date in dates} | {(f"reindex:{shop}", str(last)) for shop, last in app.versions.items()}
    dropped = sorted(due - set(finished(app)))
    assert not dropped, f"the queue reported success, but dropped {dropped}"
    events = app.events("working", "aborted", "finished")
    for job in app.values("working", "job"):
        runs = [run for run, _ in itertools.groupby(event["run"] for event in events if event["job"] == job)]
        assert len(runs) == len(set(runs)), f"runs of {job} overlapped"


@pytest.mark.parametrize(
    ("app", "fault"),
    [
        *itertools.product(DRIVERS, [sigkill, error, stop_request, sigterm, leader_crash, outage]),
        ("celery", sigkill_of_job_processes),
    ],
    indirect=["app"],
)
def test_all_work_finishes(app: Deployment, fault: Fault) -> None:
    # The first date and the quiet shop get one message each, so that no duplicate can replace a dropped retry.
    (app.directory / "block").touch()
    app.send("fire", DATES[0])
    app.change("quiet")
    app.change("busy")
    app.wait(lambda: app.values("working", "job") == RUNNING, "the jobs to start")
    app.start_worker()
    app.send("fire", DATES[1])
    app.send("fire", DATES[1])
    app.change("busy")
    app.change("delayed", "withhold")
    app.change("delayed")
    app.wait_for_producer()

    with fault(app):
        app.send("deliver", "delayed")
        app.change("new")
        app.change("busy")
        (app.directory / "block").unlink()
    check_work(app, *DATES)
    # Only a fault of the lock service can leave a mark unconfirmed here.
    max_runs = 2 if fault in (leader_crash, outage) else 1
    runs = [finished(app)["invoices", date] for date in DATES]
    assert max(runs) <= max_runs

    # A finished date is not repeated, and no leftover mark blocks a new change.
    for date in DATES:
        app.send("fire", date)
    for shop in app.versions:
        app.change(shop)
    check_work(app, *DATES)
    assert [finished(app)["invoices", date] for date in DATES] == runs


def test_producer_skips_only_changes_that_a_job_will_process(app: Deployment) -> None:
    app.change("merged", "withhold")
    app.change("merged")
    app.wait_for_producer()
    assert not app.events("sent")
    app.send("deliver", "merged")

    app.change("unsent", "failed-send")
    app.change("unsent")
    check_work(app)

    # This stands for a mark that was granted after its producer had stopped waiting for the response.
    with app.broker.hold("reindex:orphan:queued"):
        attempts = len(app.events("completed", "retried"))
        app.change("orphan", "unanswered")
        app.wait(lambda: len(app.events("completed", "retried")) > attempts, "the first attempt")
        app.change("orphan")
        app.wait_for_producer()
    check_work(app)


def test_jobs_without_a_token_occupy_no_worker_and_lose_no_change(app: Deployment) -> None:
    def waiters() -> int:
        return app.broker.status_sync("reindex:busy").waiters

    (app.directory / "block").touch()
    app.change("busy")
    app.wait(lambda: app.events("working"), "the first run")
    # The first run has already read its input, so only these messages can process the changes.
    for _ in range(CONCURRENCY):
        app.change("busy", "unanswered")
    app.wait(lambda: waiters() or len(app.events("retried", "completed")) >= CONCURRENCY, "the first attempts")
    assert not waiters()
    app.change("other")
    app.wait(lambda: "reindex:other" in app.values("working", "job"), "the other shop's job")
    (app.directory / "block").unlink()
    check_work(app)


@pytest.mark.parametrize("app", ["celery"], indirect=True)
def test_jobs_finish_after_a_hard_time_limit(app: Deployment) -> None:
    kill(app.first_worker)
    app.start_worker("--time-limit")
    (app.directory / "block").touch()
    app.send("fire", DATES[0])
    app.change("quiet")
    app.wait(lambda: len(app.values("working", "job")) == 2, "the jobs to start")
    pids = app.values("working", "pid")
    app.wait(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids), "the time limit")
    (app.directory / "block").unlink()
    check_work(app, DATES[0])


@pytest.mark.parametrize("app", ["bullmq"], indirect=True)
def test_late_firing_keeps_its_date_through_a_restart(app: Deployment) -> None:
    kill(app.first_worker)
    app.send("schedule", "2026-03-13T23:00Z")
    # No worker was running at 02:00, and the application starts again on the following day.
    app.send("schedule", "2026-03-15T01:00Z")
    app.wait_for_producer()
    app.start_worker()
    app.wait(lambda: app.events("finished"), "the firing")
    assert app.events("finished")[0]["item"] == "2026-03-14"


@pytest.mark.parametrize("app", ["celery"], indirect=True)
def test_beat_sends_the_date_of_the_latest_firing(app: Deployment) -> None:
    started = datetime.now(UTC)
    app.send("beat", "invoices")
    app.drain()
    (date,) = app.values("finished", "item")
    assert started - timedelta(days=1) < datetime.fromisoformat(f"{date}T02:00+00:00") <= datetime.now(UTC)
