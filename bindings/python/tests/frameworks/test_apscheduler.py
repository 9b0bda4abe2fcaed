"""The APScheduler recipe."""

from pathlib import Path

from project import Project
from support import Server


def test_recipe_rejects_invalid_jobs(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run("""
            import pytest
            from apscheduler.schedulers.background import BackgroundScheduler
            from jobs import add_locked_job

            scheduler, digest = BackgroundScheduler(timezone="UTC"), lambda ticket: None
            add_locked_job(scheduler, digest, "digest", 30, minute="*/5")
            with pytest.raises(ValueError, match="below the interval of 120 s"):
                add_locked_job(scheduler, digest, "digest", 120, minute="1,59")
            with pytest.raises(ValueError, match="key"):
                add_locked_job(scheduler, digest, "daily digest", 30, hour=3)
        """)


def test_firing_that_waits_for_a_thread_does_not_run_again(server: Server, tmp_path: Path) -> None:
    with Project(tmp_path, server.address) as project:
        project.run("""
            import logging, queue, time
            from datetime import datetime, timezone
            from apscheduler.events import EVENT_JOB_EXECUTED, EVENT_JOB_MISSED
            from apscheduler.executors.pool import ThreadPoolExecutor
            from apscheduler.schedulers.background import BackgroundScheduler
            from jobs import add_locked_job, broker

            logging.disable(logging.WARNING)
            runs, outcomes = [], queue.Queue()
            broker.wait_ready_sync()
            firing = datetime.fromtimestamp(time.time() + 3, timezone.utc)
            for busy_secs in 0, 9:
                options = dict(executors={"default": ThreadPoolExecutor(1)}, job_defaults={"misfire_grace_time": None})
                scheduler = BackgroundScheduler(timezone="UTC", **options)
                scheduler.add_listener(lambda event: event.job_id == "digest" and outcomes.put(event), EVENT_JOB_EXECUTED | EVENT_JOB_MISSED)
                scheduler.add_job(time.sleep, args=[busy_secs])
                add_locked_job(scheduler, runs.append, "digest", 4, second=firing.second)
                scheduler.start()
            outcomes.get(), outcomes.get()
            assert len(runs) == 1
        """)
