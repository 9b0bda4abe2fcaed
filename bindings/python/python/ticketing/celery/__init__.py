"""Celery: task locks, concurrency limits, and a beat scheduler with standbys."""

from .._adapter import require as _require

_require("celery")

from ._beat import StandbyScheduler  # noqa: E402
from ._task import locked  # noqa: E402

__all__ = ["StandbyScheduler", "locked"]
