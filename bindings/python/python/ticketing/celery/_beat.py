"""A beat scheduler with standbys.

An election alone repeats firings, because a successor does not know what its predecessor has sent. Restarting the
schedule on election instead starves entries whose interval exceeds the time between deployments. So all processes
compute the same firing times, and the leader claims each firing with a lock that it leaves to expire.
"""

# Celery has no type annotations.
# pyright: basic

from __future__ import annotations

import contextlib
import os
import socket
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any

from celery import schedules
from celery.utils.time import maybe_make_aware

from .._adapter import check_broker
from .._broker import DEFAULT_CAMPAIGN_LEASE, TicketBroker
from .._election import Leadership
from .._errors import TicketError, TicketInvalidInput, TicketNotHeld, TicketTimeout
from .._keys import key_for
from .._log import logger
from .._types import Seconds

if TYPE_CHECKING:
    # An untyped base class would make the type of every subclass unknown.
    class Scheduler:
        def __getattr__(self, name: str) -> Any: ...
        def tick(self) -> float: ...
        def populate_heap(self) -> None: ...
        def is_due(self, entry: Any) -> tuple[bool, float]: ...
        def apply_entry(self, entry: Any, producer: Any = None) -> None: ...
        def close(self) -> None: ...
else:
    from celery.beat import Scheduler

EPOCH = datetime.fromtimestamp(0, timezone.utc)
#: A new leader sends unclaimed firings up to this old.
CATCH_UP = timedelta(seconds=60)
#: The lease of a claim. Its excess over `CATCH_UP` is the tolerated clock skew.
CLAIM_SECS = 250
#: Beat sleeps between ticks, and cannot be woken on election.
MAX_TICK_SECS = 1.0


class StandbyScheduler(Scheduler):
    """Sends tasks only while it is the elected leader. It also works as a mixin, before another scheduler class.

    Interval entries fire at multiples of their interval since the Unix epoch. Invalid attributes
    raise `TicketInvalidInput` or `TypeError` when beat starts.
    """

    #: The client. Required.
    lock_broker: TicketBroker | None = None
    #: The name of the election, which must be unique to this schedule. Required.
    lock_key: str = ""
    #: Bounds the time to replace a crashed leader.
    lock_lease: Seconds = DEFAULT_CAMPAIGN_LEASE

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        name = type(self).__name__
        self._broker = check_broker(f"{name}.lock_broker", self.lock_broker)
        if not self.lock_key:
            raise TicketInvalidInput(f"set {name}.lock_key to a name for this schedule, such as 'shop:beat'")
        candidate = f"{os.getpid()}@{socket.gethostname()}"
        self._elector = self._broker.elector(self.lock_key, candidate, self._lead, self.lock_lease)
        self._running = contextlib.ExitStack()
        self._term_token: int | None = None
        self._elected_at = EPOCH
        super().__init__(*args, **kwargs)
        # A lazy instance only describes itself for the banner.
        if not kwargs.get("lazy"):
            logger.info("beat is standing by name=%r candidate=%s", self.lock_key, candidate)
            self._running.enter_context(self._elector)

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Sends a due task if this process is the leader. Returns the seconds until the next tick."""
        token = self._elector.token
        if token is None:
            return min(float(self.max_interval), MAX_TICK_SECS)
        if token != self._term_token:
            self._term_token, self._elected_at = token, self._utc_now()
            self.populate_heap()
        delay_secs = super().tick(*args, **kwargs)
        return min(delay_secs, MAX_TICK_SECS) if self._term_token else MAX_TICK_SECS

    def populate_heap(self, *args: Any, **kwargs: Any) -> None:
        """Orders the entries by their next firing, without those that are too old to have a claim."""
        for entry in self.schedule.values():
            has_claims = _interval(entry) or isinstance(entry.schedule, schedules.crontab)
            oldest = self._elected_at - CATCH_UP if has_claims else self._elected_at
            entry.last_run_at = max(maybe_make_aware(entry.last_run_at), oldest)
            if interval := _interval(entry):
                entry.last_run_at = _floor(entry.last_run_at, interval)
        super().populate_heap(*args, **kwargs)

    def is_due(self, entry: Any) -> tuple[bool, float]:
        """Returns whether the entry is due, and the seconds until its next firing."""
        if not (interval := _interval(entry)):
            return super().is_due(entry)
        now = self.app.now()
        firing = _floor(now, interval)
        entry.last_run_at = _floor(entry.last_run_at, interval)
        return firing > entry.last_run_at and super().is_due(entry)[0], (firing + interval - now).total_seconds()

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        """Sends the task, unless an earlier leader has claimed this firing."""
        try:
            # Celery connects to its broker within a tick, which can take longer than a successor's claim lasts.
            if self._elector.token != self._term_token:
                raise TicketNotHeld("this scheduler is no longer the leader")
            if firing := self._firing(entry):
                key = key_for(f"{self.lock_key}:{entry.name}:{firing.timestamp():.3f}")
                self._broker.try_acquire_sync(key, CLAIM_SECS, resolve=True).detach()
        except TicketTimeout:
            logger.debug("firing was already sent entry=%r", entry.name)
        except TicketError as error:
            logger.warning("cannot claim firing entry=%r error=%s", entry.name, error)
            # The firing stays due, and the next tick catches up as it does after an election.
            self.schedule.get(entry.name, entry).last_run_at = entry.last_run_at
            self._term_token = None
        else:
            super().apply_entry(entry, producer)

    def close(self) -> None:
        """Resigns. On SIGTERM, beat calls this twice."""
        with self._running:
            super().close()

    def _lead(self, leadership: Leadership) -> None:
        logger.info("beat was elected name=%r", self.lock_key)
        leadership.wait_for_stop_sync()
        logger.info("beat is no longer the leader name=%r", self.lock_key)

    def _utc_now(self) -> datetime:
        """Arithmetic in the application's time zone is an hour off when daylight saving time changes."""
        now: datetime = self.app.now()
        return now.astimezone(timezone.utc)

    def _firing(self, entry: Any) -> datetime | None:
        """The scheduled time of a due entry, if all processes agree on it."""
        if interval := _interval(entry):
            return _floor(self.app.now(), interval)
        if isinstance(entry.schedule, schedules.crontab):
            # Of several due firings, a successor would claim the recent one, and a predecessor may have sent the first.
            start, delta, now = entry.schedule.remaining_delta(self._utc_now() - CATCH_UP)
            if start + delta > now:
                start, delta, _ = entry.schedule.remaining_delta(entry.last_run_at)
            return _floor(start + delta, timedelta(minutes=1))
        return None


def _interval(entry: Any) -> timedelta | None:
    # A subclass may define other firing times.
    return entry.schedule.run_every if type(entry.schedule) is schedules.schedule else None


def _floor(time: datetime, interval: timedelta) -> datetime:
    elapsed: timedelta = maybe_make_aware(time) - EPOCH
    return EPOCH + elapsed // interval * interval
