"""Returns a task that has not started to its queue."""

# Celery has no type annotations.
# pyright: basic

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from celery import Task
from celery.exceptions import Retry, SoftTimeLimitExceeded
from kombu.exceptions import EncodeError
from kombu.serialization import dumps, loads, registry

from .._errors import TicketTimeout
from .._log import logger

#: How long a redelivered task has found its lock held. A message that is sent again loses the `redelivered` flag.
CONTENDED_HEADER = "ticketing_contended_secs"
#: The pause of a task that can be neither started nor sent again.
PAUSE_SECS = 1


class Postponed(BaseException):
    """Unwinds the outer `locked` decorators of a task that cannot start. No `except Exception` between them stops it."""

    def __init__(self, error: Exception, delay_secs: float) -> None:
        self.error, self.delay_secs = error, delay_secs


@dataclass
class Delivery:
    """The state of one delivery of a message, which all `locked` decorators of its task share."""

    task: Any
    #: `None` unless this is a redelivery of an attempt that may have started.
    contended_secs: float | None
    #: Whether `run` is active.
    is_running: bool = False
    #: Whether the task's function was called. A task that calls itself inherits the request of the outer call.
    has_started: bool = False

    @classmethod
    def of(cls, task: Any) -> Delivery | None:
        """Returns `None` unless the call came from a message that can still be sent again."""
        if not task or task.request.called_directly or task.request.is_eager:
            return None
        request = task.request
        # A header of that name would also be an attribute.
        if not isinstance(delivery := request.get("ticketing_delivery"), cls):
            # Without `acks_late`, only messages that never started are redelivered.
            is_redelivered = task.acks_late and (request.delivery_info or {}).get("redelivered")
            # Removed, because `Task.retry` copies the headers, and its message has not been redelivered.
            secs = (request.headers or {}).pop(CONTENDED_HEADER, None)
            delivery = request.ticketing_delivery = cls(task, 0 if is_redelivered else secs)
        return None if delivery.has_started else delivery

    def run[R](self, attempt: Callable[[], R]) -> R:
        """Calls `attempt` until the task has run or was sent again. In the second case, raises `Retry`."""
        if self.is_running:
            return attempt()
        self.is_running = True
        try:
            while True:
                try:
                    return attempt()
                except Postponed as postponed:
                    error, delay_secs = postponed.error, postponed.delay_secs
                if signature := self._send_or_pause(error, delay_secs):
                    raise Retry(exc=error, when=delay_secs, sig=signature)
        finally:
            self.is_running = False

    def _send_or_pause(self, error: Exception, delay_secs: float) -> Any:
        """Returns the signature that was sent, or `None` if the caller should try the lock again."""
        is_out_of_time = isinstance(error, SoftTimeLimitExceeded)
        while True:
            try:
                try:
                    return self._send(error, delay_secs)
                except SoftTimeLimitExceeded:
                    raise
                except Exception as failure:
                    logger.warning("cannot send the task again; it stays in the worker task=%s error=%r", self.task.name, failure)
                    time.sleep(PAUSE_SECS)
                if self.contended_secs is not None:
                    self.contended_secs += PAUSE_SECS
                if not is_out_of_time:
                    return None
            except SoftTimeLimitExceeded:
                # The limit fires only once, so the task must not start in this worker any more.
                is_out_of_time = True

    def _send(self, error: Exception, delay_secs: float) -> Any:
        """`Task.retry` would spend the task's `max_retries` on contention, and then drop the work."""
        task = self.task
        signature = task.signature_from_request(countdown=delay_secs, retries=task.request.retries)
        options = signature.options
        options["headers"] = dict(options.get("headers") or {})
        if self.contended_secs is not None:
            # An outage restarts the count, because a failover can extend the lock of the crashed attempt.
            options["headers"][CONTENDED_HEADER] = self.contended_secs + delay_secs if isinstance(error, TicketTimeout) else 0
        # The sender may have masked the arguments.
        options.update({name: task.request.get(name) for name in ("argsrepr", "kwargsrepr")})
        # The sender may have chosen another serializer than the task's. The request does not name it, but the worker accepts it.
        serializers = [registry.type_to_name.get(it, it) for it in task.app.conf.accept_content or ()]
        # JSON also encodes a tuple or an integer key, but as another value.
        arguments = [list(signature.args), dict(signature.kwargs)]
        if exact := next((it for it in [task.serializer, *serializers] if _preserves(it, arguments)), None):
            options["serializer"] = exact
        while True:
            try:
                # A base class that deduplicates, such as celery-once's `QueueOnce`, would discard the message as a duplicate.
                Task.apply_async(task, signature.args, signature.kwargs, **options)
                return signature
            except EncodeError:
                if not serializers:
                    raise
                options["serializer"] = serializers.pop(0)


def _preserves(serializer: str, value: object) -> bool:
    try:
        content_type, encoding, data = dumps(value, serializer)  # type: ignore[no-untyped-call]
        return bool(loads(data, content_type, encoding, accept=[content_type]) == value)  # type: ignore[no-untyped-call]
    except SoftTimeLimitExceeded:
        raise
    except Exception:
        return False
