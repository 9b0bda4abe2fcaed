"""The startup checks of the APScheduler recipe."""

from __future__ import annotations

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
