"""Holds a lock while a task runs. Locking when it is sent would leave nothing to renew the lease in the queue."""

# Celery has no type annotations.
# pyright: basic

import contextlib
import functools
import inspect
import itertools
import random
from collections.abc import Callable
from typing import Any, Literal, overload

from celery import current_task, schedules, signals
from celery.exceptions import SoftTimeLimitExceeded

from .._adapter import KEEP_SECS, LEASE_SECS, KeyTemplate, check_broker, has_other_threads
from .._broker import TicketBroker
from .._calls import run_sync
from .._errors import (
    TicketAuthError,
    TicketClosed,
    TicketError,
    TicketInvalidInput,
    TicketNotHeld,
    TicketTimeout,
    TicketTlsError,
    TicketUnsupported,
    TicketWrongDomain,
)
from .._indeterminate import TicketIndeterminate
from .._keys import key_for
from .._lock import Lock, _signature_of
from .._log import logger
from .._ticket import Ticket
from .._ticketing import check_min_hold, to_secs
from .._types import Seconds
from ._delivery import Delivery, Postponed
from ._retry import Handover

#: The default wait of `TicketBroker.hold`, which outlasts the lease of a crashed holder.
HOLD_WAIT_SECS = 60
#: How long a "retry" task waits for a response after its `wait`. An unresponsive server would otherwise hold it for up
#: to 16 s, in which Celery's time limit could end the task before it is sent again.
RESPONSE_SECS = 3
#: The range of the random factor on `countdown`. Without it, tasks that collided once would return together.
MIN_JITTER, MAX_JITTER = 0.5, 1.5
#: Faults of the worker's client, not of the task. Such a worker would otherwise fail the whole queue within seconds.
WORKER_ERRORS = TicketAuthError, TicketClosed, TicketTlsError, TicketUnsupported, TicketWrongDomain


@overload
def locked[**P, R](
    broker: TicketBroker,
    key: str,
    *,
    on_contention: Literal["wait", "retry"] | None = ...,
    limit: int | None = ...,
    wait: Seconds | None = ...,
    lease: Seconds = ...,
    keep: Seconds = ...,
    hold_at_least: Seconds | None = ...,
    countdown: Seconds = ...,
) -> Callable[[Callable[P, R]], Callable[P, R]]: ...


@overload
def locked[**P, R](
    broker: TicketBroker,
    key: str,
    *,
    on_contention: Literal["wait", "retry", "skip"] | None,
    limit: int | None = ...,
    wait: Seconds | None = ...,
    lease: Seconds = ...,
    keep: Seconds = ...,
    hold_at_least: Seconds | None = ...,
    countdown: Seconds = ...,
) -> Callable[[Callable[P, R]], Callable[P, R | None]]: ...


def locked[**P, R](
    broker: TicketBroker,
    key: str,
    *,
    on_contention: Literal["wait", "retry", "skip"] | None = None,
    limit: int | None = None,
    wait: Seconds | None = None,
    lease: Seconds = LEASE_SECS,
    keep: Seconds = KEEP_SECS,
    hold_at_least: Seconds | None = None,
    countdown: Seconds = 5,
) -> Callable[[Callable[P, R]], Callable[P, R | None]]:
    """Returns a decorator, for use below `@app.task`, that holds a lock while the task runs.

    `key` is a `str.format` template over the task's arguments, and passes through `key_for`. It names one lock, so to lock
    several keys, call `hold` inside the task. A call raises `TicketInvalidInput` if a field is a collection, unless the
    field has a conversion such as `!s`. The ticket is `self.request.ticket`. After a loss, a task that returns normally
    fails with `TicketNotHeld`. If the lock is not acquired within `wait`, `on_contention` applies:

    - `retry`, the default: sends the task again, after a random 0.5 to 1.5 times `countdown`. This does not count against
      `max_retries`, and bypasses a base class's `apply_async`. `wait` defaults to 0, so a task occupies no worker while
      its key is held. It waits 3 s longer for an unresponsive server. An eager or direct call has no queue, and is
      handled as by `wait`.
    - `wait`: raises `TicketTimeout`. `wait` defaults to 60 s.
    - `skip`: returns `None`. `wait` defaults to 0. A retry or a redelivery is sent again as by `retry`, because the
      holder may be the task's own failed attempt. A redelivery is skipped after twice the `lease`
      or `hold_at_least`, which only a running holder outlasts.

    With `retry`, a key can be idle while its tasks are delayed, so `wait=1` drains a burst for one key faster. If other
    callers always wait for the key, a task that does not wait can starve, so give it their `wait`. The wait counts against
    the task's time limit. Set `expires` to bound how long a task is sent again. Celery keeps a delayed task in a worker,
    so if that worker is killed, Redis redelivers the task after its `visibility_timeout` (one hour by default).

    If an outage or a leader change fails the acquire, `skip` raises, and the other modes send the task again.
    If the worker's client is misconfigured, is closed or has no right to the key, every mode logs `task not started`
    and sends the task again.
    Every mode also sends it again if its soft time limit fires before it has started.

    A task that cannot be sent, as during an outage of Celery's broker, stays in the worker, which tries the lock and the
    send again every second. After its soft time limit, it tries only the send. Its hard time limit still ends it.
    A send that fails after the broker has stored the message can make the task run twice. A worker of kombu 5.7.0 that has
    a delayed task crashes when Redis restarts, with or without this decorator, so run it under a supervisor.

    A task keeps its lock while Celery's shutdown waits for it. To bound that wait, set `worker_soft_shutdown_timeout` and the
    environment variable `REMAP_SIGTERM=SIGQUIT`. An exception, including `SoftTimeLimitExceeded`, signals the ticket and then
    releases the lock, so the task's threads must also check `ticket.should_stop()`.

    Several `locked` decorators acquire from the top down. If a lower one sends the task again, the locks above it are
    released first, without their minimum holds. `self.request.ticket` is the ticket of the lowest one.

    `hold_at_least` requires `on_contention`: `skip` drops a task that arrives within the minimum, and `retry` runs it
    afterwards. A failed attempt also keeps the lock for the rest of the minimum. Its own retry
    releases that lock once the attempt has ended, except in the cases below.
    It never releases a lock that the attempt has lost, or that another thread's block still uses.
    A waiting duplicate can acquire the lock before the retry does. The minimum starts again with each attempt, so a long one
    can cover the next firing. For a daily task, see "Once a day" in docs/sdks/recipes.md.

    `self.retry()` sends its message while the attempt is still running. The attempt therefore reports its end by
    locking a second key, `KEY:failed:TOKEN`, and the retry releases nothing until it sees that mark.
    `autoretry_for` needs no mark.

    A mark lasts for the retry's delay, the decorator's `wait`, 1.5 times its `countdown`, and two more minutes, but no
    longer than `hold_at_least`. With the defaults, a task that polls every 10 s therefore holds up to 14 marks. With
    tenants, they count toward the quota, and the credential's `acquire` prefixes must cover them.

    In these cases, the retry still waits for the minimum. With `on_contention="wait"`, it raises `TicketTimeout` if
    its `wait` elapses first.

    - `self.retry(headers=...)` replaces the header that carries the token. Include `self.request.headers` in your
      own.
    - The task returns normally after `self.retry(throw=False)`, which counts as a success.
    - A backlog delays the retry until its mark has expired.
    - The mark cannot be locked or read. The worker logs a warning.

    The other options are those of `TicketBroker.hold`, but `keep` defaults to 24 h. An invalid one raises `TicketInvalidInput`
    or `TypeError` at import time.
    """
    check_broker("broker", broker)
    if on_contention not in (None, "wait", "retry", "skip"):
        raise TicketInvalidInput(f"on_contention must be 'wait', 'retry' or 'skip', not {on_contention!r}")
    countdown_secs = to_secs("countdown", countdown)
    hold_secs = to_secs("hold_at_least", hold_at_least or 0)
    if hold_secs and on_contention is None:
        raise TicketInvalidInput(
            f"hold_at_least of the key {key!r} requires on_contention: pass 'skip' to drop a task that arrives "
            "within the minimum, such as a duplicate, or 'retry' to run that task after the minimum"
        )
    # The lock of a crashed attempt has expired by then, even if a failover has extended it.
    expiry_secs = 2 * max(to_secs("lease", lease), hold_secs)

    def lock(key: str, wait: Seconds | None, deadline: float | None = None) -> Lock:
        return broker.hold(key, wait=wait, deadline=deadline, lease=lease, limit=limit, keep=keep, hold_at_least=hold_at_least)

    def wait_secs(task: Any) -> float:
        if wait is not None:
            return to_secs("wait", wait)
        # A wait inside a worker counts against the task's time limit, and delays the tasks of other keys.
        return 0 if on_contention == "skip" or requeues_on_timeout(task) else HOLD_WAIT_SECS

    def requeues_on_timeout(task: Any) -> bool:
        return on_contention != "wait" and Delivery.of(task) is not None

    def hold(task: Any, key: str, depth: int, body: Callable[[Ticket], R]) -> R:
        secs = wait_secs(task)
        deadline = secs + RESPONSE_SECS if on_contention != "skip" and requeues_on_timeout(task) else None
        if not (hold_at_least and task) or task.request.called_directly:
            with lock(key, secs, deadline) as ticket:
                return body(ticket)
        recheck_secs = secs + MAX_JITTER * countdown_secs
        handover = Handover(broker, task.request, key, depth, hold_secs, recheck_secs, requeues_on_timeout(task))
        return handover.run(lambda: lock(key, secs, deadline), body)

    def skip_or_raise(task: Any, name: str, error: TicketError) -> None:
        """Handles a failed acquire. Returns if the task is skipped."""
        is_contention = isinstance(error, TicketTimeout)
        mode, delivery = on_contention or "retry", Delivery.of(task)
        if delivery and delivery.contended_secs is not None:
            # Bounded, because Redis also redelivers any attempt that outlasts its visibility timeout.
            if mode == "skip" and (delivery.contended_secs < expiry_secs or not is_contention):
                mode = "retry"
            delivery.contended_secs = delivery.contended_secs + wait_secs(task) if is_contention else 0
        elif mode == "skip" and task and task.request.retries:
            mode = "retry"
        if mode == "skip" and is_contention:
            logger.info("task skipped: %s task=%s", error, name)
            return
        if is_worker_error := isinstance(error, WORKER_ERRORS):
            logger.error("task not started: %s task=%s kind=%s", error, name, error.kind)
        # A "skip" task that ran later could repeat the work of the holder.
        requeues = mode == "retry" or (mode == "wait" and not is_contention)
        # `TicketNotHeld` means that the grant was lost before the task could start.
        is_transient = error.transient or isinstance(error, (TicketIndeterminate, TicketNotHeld))
        if delivery and (is_worker_error or requeues and is_transient):
            raise Postponed(error, _random_delay_secs(countdown_secs))
        raise error

    def decorate(function: Callable[P, R]) -> Callable[P, R | None]:
        signature = _task_signature(function)
        template = KeyTemplate(f"the key of {function.__qualname__}", key, signature.parameters)
        lock(key_for(key), wait)._validate()
        inner = inspect.unwrap(function, stop=lambda it: hasattr(it, "_ticketing_depth"))
        # The number of `locked` decorators below this one.
        depth: int = getattr(inner, "_ticketing_depth", -1) + 1

        def attempt(task: Any, call: inspect.BoundArguments, start: Callable[[], R]) -> R | None:
            has_acquired = False

            def body(ticket: Ticket) -> R:
                nonlocal has_acquired
                has_acquired = True
                if task:
                    task.request.ticket = ticket
                if not depth and (delivery := Delivery.of(task)):
                    delivery.has_started = True
                try:
                    return start()
                except Postponed:
                    # The work never started, so no minimum hold applies. The next delivery must not find this lock held.
                    ticket._handle.abandon()
                    with contextlib.suppress(TicketError):
                        run_sync(ticket._handle.outcome)
                    raise
                except SystemExit:
                    # Celery terminates a pool process this way, and its threads work until it has exited.
                    if task and not task.request.called_directly and has_other_threads():
                        ticket._handle.let_expire()
                    raise

            try:
                return hold(task, template.render(call.arguments), depth, body)
            except TicketError as error:
                if has_acquired:
                    raise
                skip_or_raise(task, function.__qualname__, error)
                return None
            except SoftTimeLimitExceeded as error:
                if Delivery.of(task):
                    raise Postponed(error, _random_delay_secs(countdown_secs)) from None
                raise

        @functools.wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> R | None:
            call = signature.bind(*args, **kwargs)
            call.apply_defaults()
            task = _running_task(function)
            try_once = functools.partial(attempt, task, call, lambda: function(*args, **kwargs))
            return delivery.run(try_once) if (delivery := Delivery.of(task)) else try_once()

        # Celery checks the arguments of `delay` against the signature, without following `__wrapped__`.
        vars(run)["__signature__"] = signature
        vars(run)["_ticketing_depth"] = depth
        vars(run)["_ticketing_hold_secs"] = max(hold_secs, getattr(inner, "_ticketing_hold_secs", 0))
        return run

    return decorate


def _task_signature(function: Any) -> inspect.Signature:
    if hasattr(function, "apply_async"):
        raise TypeError("place @locked below @app.task: above it, workers would run the task without the lock")
    deferred = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    signature = _signature_of(function)
    if signature is None or any(check(function) for check in deferred):
        raise TypeError(f"@locked requires a `def` without `async` or `yield`, not {function!r}")
    return signature


def _running_task(function: Callable[..., object]) -> Any:
    """Returns the task of `function`. After a call of its `run` method, the current task is the caller instead."""
    task: Any = current_task
    return task if task and inspect.unwrap(task.run) is inspect.unwrap(function) else None


def _random_delay_secs(countdown_secs: float) -> float:
    # RabbitMQ's native delayed delivery rejects a countdown below 1 s, so the random factor must not cause one.
    return max(round(countdown_secs * random.uniform(MIN_JITTER, MAX_JITTER), 3), min(countdown_secs, 1))


def _shortest_interval_secs(schedule: Any) -> float | None:
    if isinstance(schedule, schedules.crontab):
        cron: Any = schedule
        minutes = sorted(60 * hour + minute for hour in cron.hour for minute in cron.minute)
        is_daily = len(cron.day_of_month) == 31 and any((day + 1) % 7 in cron.day_of_week for day in cron.day_of_week)
        if is_daily:
            minutes.append(minutes[0] + 24 * 60)
        return min((60.0 * (b - a) for a, b in itertools.pairwise(minutes)), default=None)
    return float(schedule.seconds) if type(schedule) is schedules.schedule else None


def _check_minimum_holds(sender: Any, **_: object) -> None:
    for entry in sender.scheduler.schedule.values():
        task = sender.app.tasks.get(entry.task)
        hold_secs = task and getattr(task.run, "_ticketing_hold_secs", None)
        try:
            if hold_secs and (interval_secs := _shortest_interval_secs(entry.schedule)):
                check_min_hold("hold_at_least", hold_secs, interval_secs)
        except TicketInvalidInput as error:
            # Celery logs an `Exception` from a signal receiver, and continues.
            raise SystemExit(f"beat entry {entry.name!r}, task {entry.task}: {error}") from None


signals.beat_init.connect(_check_minimum_holds)
