"""A beat scheduler with standbys.

An election alone repeats firings, because a successor does not know what its predecessor has sent. Restarting the
schedule on election instead starves entries whose interval exceeds the time between deployments. So all processes
compute the same firing times, and the leader claims each firing with a lock that it leaves to expire.
"""

# Celery has no type annotations.
# pyright: basic

import contextlib
import itertools
import os
import socket
import time
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from celery import schedules
from celery.utils.time import maybe_make_aware
from kombu.exceptions import EncodeError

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
        def apply_async(self, entry: Any, producer: Any = None, advance: bool = True) -> Any: ...
        def sync(self) -> None: ...
        def close(self) -> None: ...
else:
    from celery.beat import Scheduler

EPOCH = datetime.fromtimestamp(0, UTC)
#: A new leader sends unclaimed firings up to this old.
CATCH_UP = timedelta(seconds=60)
#: The lifetime of a claim. Its excess over `CATCH_UP` is the tolerated clock skew.
CLAIM_SECS = 250
#: Beat sleeps between ticks, and cannot be woken on election.
MAX_TICK_SECS = 1.0
#: A leader without a tick for this long steps down. Far below `CATCH_UP`, so that its successor misses nothing.
STALL_SECS = 20.0
#: After a successful send, the message broker is assumed to be reachable for this long.
REACHABLE_SECS = 1.0


class StandbyScheduler(Scheduler):
    """Sends tasks only while it is the elected leader.

    A leader steps down if it cannot reach Celery's message broker, or if a tick blocks for 20 s while a standby is waiting.

    Interval entries, unless they are one-off, fire at multiples of their interval since the Unix epoch: a daily one at
    00:00 UTC. The leader claims each interval or crontab firing with a 250 s lock, so host clocks must agree within three
    minutes. If an in-memory server restarts, the last minute's firing can repeat. Other schedules, such as `solar`, have no
    claims and restart at each election, so clock skew can repeat their firings.

    A firing is sent up to 60 s late if no scheduler was running or the lock service was unavailable, and the firings of a
    takeover are merged into one. A firing is missed if the scheduler or a connection fails between the claim and the send.

    To extend another scheduler, such as that of django-celery-beat, list it second:
    `class Scheduler(StandbyScheduler, DatabaseScheduler)`. After a loss, a leader discards its unsaved run counts.

    Invalid attributes raise `TicketInvalidInput` or `TypeError` when beat starts. Beat also exits at startup if a task's
    `hold_at_least` is not below its interval.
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
        #: The term in which a shared schedule was last read.
        self._read_token: int | None = None
        self._elected_at = EPOCH
        self._leadership: Leadership | None = None
        self._ticked_at = time.monotonic()
        self._reachable_until = self._ticked_at
        super().__init__(*args, **kwargs)
        # A lazy instance only describes itself for the banner.
        if not kwargs.get("lazy"):
            logger.info("beat is standing by name=%r candidate=%s", self.lock_key, candidate)
            self._running.enter_context(self._elector)

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Sends a due task if this process is the leader. Returns the seconds until the next tick."""
        self._ticked_at = time.monotonic()
        token = self._elector.token
        if token is None:
            return min(float(self.max_interval), MAX_TICK_SECS)
        if token != self._term_token:
            try:
                self._reload()
            except Exception as error:
                self._step_down("cannot read the schedule", error)
                return MAX_TICK_SECS
            self._term_token, self._read_token, self._elected_at = token, token, self._utc_now()
            self.populate_heap()
        delay_secs = super().tick(*args, **kwargs)
        return min(delay_secs, MAX_TICK_SECS) if self._term_token else MAX_TICK_SECS

    def populate_heap(self, *args: Any, **kwargs: Any) -> None:
        """Orders the entries by their next firing, without those that are too old to have a claim."""
        # A one-off entry stays due until its run is recorded, however late that is.
        for entry in itertools.filterfalse(_is_one_off, self.schedule.values()):
            has_claims = _interval(entry) or isinstance(entry.schedule, schedules.crontab)
            oldest = self._elected_at - CATCH_UP if has_claims else self._elected_at
            # Until such an entry has run, `last_run_at` is the start of beat, which can be just after a firing.
            is_unknown = has_claims and not entry.total_run_count and entry.name in self.app.conf.beat_schedule
            entry.last_run_at = oldest if is_unknown else max(maybe_make_aware(entry.last_run_at), oldest)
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
            # Before the claim, which would stop a successor from sending the firing.
            self._check_message_broker()
        except Exception as error:
            self._leave_due(entry)
            self._step_down("cannot reach the message broker", error)
            return
        try:
            # Celery connects to its broker within a tick, which can take longer than a successor's claim lasts.
            if self._elector.token != self._term_token:
                raise TicketNotHeld("this scheduler is no longer the leader")
            if firing := self._firing(entry):
                key = key_for(f"{self.lock_key}:{entry.name}:{firing.timestamp():.3f}")
                claim = self._broker.hold(key, wait=0, hold_at_least=CLAIM_SECS).acquire_sync()
                # The server would count an expiry as a crash. The release is in the background, so it cannot fail the firing.
                claim._handle.discard()
        except TicketTimeout as error:
            logger.debug("firing was already sent entry=%r error=%s", entry.name, error)
        except TicketError as error:
            logger.warning("cannot claim firing entry=%r error=%s", entry.name, error)
            self._leave_due(entry)
        else:
            if _is_one_off(entry):
                # It stays due after its claim has expired, unless the run is recorded, even if the term has just ended.
                super().sync()
            super().apply_entry(entry, producer)

    def apply_async(self, *args: Any, **kwargs: Any) -> Any:
        """Sends a task, and steps down if that fails, unless the entry is invalid."""
        try:
            result = super().apply_async(*args, **kwargs)
        except Exception as error:
            # Celery wraps the cause. An invalid entry would fail on every leader.
            if not isinstance(error.__context__, (EncodeError, LookupError, TypeError, ValueError)):
                self._step_down("cannot send a task", error)
            raise
        self._reachable_until = time.monotonic() + REACHABLE_SECS
        return result

    def sync(self) -> None:
        """Saves the schedule. A shared one is saved only in the term that read it, because a successor's is newer."""
        if not hasattr(self, "all_as_schedule") or self._read_token and self._read_token == self._elector.token:
            super().sync()

    def close(self) -> None:
        """Resigns. On SIGTERM, beat calls this twice."""
        with self._running:
            super().close()

    def _lead(self, leadership: Leadership) -> None:
        logger.info("beat was elected name=%r", self.lock_key)
        self._leadership = leadership
        while not leadership.wait_for_stop_sync(MAX_TICK_SECS):
            # A tick can block for minutes, because Celery retries and Redis has no socket timeout by default.
            if (stalled_secs := time.monotonic() - self._ticked_at) > STALL_SECS and self._has_standby():
                logger.warning("beat is stepping down: stalled name=%r stalled_secs=%d", self.lock_key, stalled_secs)
                break
        logger.info("beat is no longer the leader name=%r", self.lock_key)

    def _has_standby(self) -> bool:
        """Without one, a slow leader is better than none."""
        try:
            return self._broker.status_sync(self.lock_key).waiters > 0
        except TicketError:
            return False

    def _step_down(self, cause: str, error: Exception) -> None:
        logger.warning("beat is stepping down: %s name=%r error=%s", cause, self.lock_key, error)
        self._term_token = None
        # The last chance to save this term's runs. The failure may have been that of the database.
        with contextlib.suppress(Exception):
            self.sync()
        if self._leadership:
            self._leadership.step_down()

    def _reload(self) -> None:
        """Reads the runs of earlier leaders, which django-celery-beat saves without a change notification."""
        if read := getattr(self, "all_as_schedule", None):
            self.sync()
            # In this order, because django-celery-beat replaces a closed connection only in its `schedule` property.
            schedule, entries = self.schedule, read()
            schedule.clear()
            schedule.update(entries)

    def _check_message_broker(self) -> None:
        """Raises unless a new connection succeeds. The open one does not show that its peer has gone."""
        if time.monotonic() >= self._reachable_until:
            with self.connection.clone() as connection:
                connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)

    def _leave_due(self, entry: Any) -> None:
        """Undoes `reserve`. The next tick as the leader catches up, as it does after an election."""
        if model := getattr(entry, "model", None):
            # First, because reading the schedule can save the model.
            model.last_run_at, model.total_run_count = entry.last_run_at, model.total_run_count - 1
        self.schedule.get(entry.name, entry).last_run_at = entry.last_run_at
        self._term_token = None

    def _utc_now(self) -> datetime:
        """Arithmetic in the application's time zone is an hour off when daylight saving time changes."""
        now: datetime = self.app.now()
        return now.astimezone(UTC)

    def _firing(self, entry: Any) -> datetime | None:
        """The time that identifies the firing of a due entry, if all processes agree on it."""
        if _is_one_off(entry):
            # Unlike the clocked time, this differs if an operator enables the task again.
            changed_at: datetime = entry.model.date_changed
            return changed_at
        if interval := _interval(entry):
            return _floor(self.app.now(), interval)
        if isinstance(entry.schedule, schedules.crontab):
            # Of several due firings, a successor would claim the recent one, and a predecessor may have sent the first.
            start, delta, now = entry.schedule.remaining_delta(self._utc_now() - CATCH_UP)
            if start + delta > now:
                start, delta, _ = entry.schedule.remaining_delta(entry.last_run_at)
            return _floor(start + delta, timedelta(minutes=1))
        return None


def _is_one_off(entry: Any) -> bool:
    """Only the entries of django-celery-beat have a model."""
    return hasattr(entry, "model") and getattr(entry.model, "one_off", False)


def _interval(entry: Any) -> timedelta | None:
    # A subclass may define other firing times, and a one-off entry fires at its start time.
    return entry.schedule.run_every if type(entry.schedule) is schedules.schedule and not _is_one_off(entry) else None


def _floor(moment: datetime, interval: timedelta) -> datetime:
    elapsed: timedelta = maybe_make_aware(moment) - EPOCH
    return EPOCH + elapsed // interval * interval
