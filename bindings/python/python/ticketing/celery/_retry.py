"""Lets a retry end the minimum hold of its own failed attempt.

If the failure itself released the lock, a duplicate message and the retry would both run. So the retry's message carries
the token. `Task.retry` sends that message while the attempt is still running, and `status` does not distinguish a running
holder from a minimum hold. Such an attempt therefore reports its end by locking a second key, the mark. A lock that it
held while it ran would not be safe, because that lock could expire first.
"""

# Celery has no type annotations.
# pyright: basic

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from celery.exceptions import Retry
from celery.utils.time import maybe_make_aware

from .._broker import TicketBroker
from .._errors import TicketError, TicketNotHeld, TicketTimeout
from .._keys import key_for
from .._lock import Lock
from .._log import logger
from .._ticket import Ticket

#: `running:TOKEN` or `ended:TOKEN`: the state of the previous attempt when this message was sent.
ATTEMPT_HEADER = "ticketing_attempt"
#: An immediate retry can arrive just before the mark. Polling briefly saves it a whole `wait`.
MARK_POLLS, MARK_POLL_SECS = 5, 0.1
#: How long a mark outlasts a backlog. A retry cannot release the mark, because its message predates the mark's token.
BACKLOG_SECS = 120


@dataclass
class Handover:
    """Takes a lock over from the previous attempt of a Celery request, and offers it to the next."""

    broker: TicketBroker
    request: Any
    key: str
    #: The number of `locked` decorators below this one. Each has its own header.
    depth: int
    hold_secs: float
    #: The time until a retry that has arrived before the mark checks again.
    recheck_secs: float
    #: Whether contention sends the retry again, so that one check for each delivery is enough.
    requeues: bool
    _ticket: Ticket | None = None

    @property
    def _header(self) -> str:
        return f"{ATTEMPT_HEADER}_{self.depth}" if self.depth else ATTEMPT_HEADER

    def run[R](self, lock: Callable[[], Lock], body: Callable[[Ticket], R]) -> R:
        """Runs one attempt under `lock()`."""
        self._release_previous()
        try:
            return self._hold(lock(), body)
        except TicketTimeout:
            # The previous attempt may have ended during the wait.
            if self._ticket is not None or self.requeues or not self._release_previous():
                raise
        return self._hold(lock(), body)

    def _hold[R](self, lock: Lock, body: Callable[[Ticket], R]) -> R:
        try:
            with lock as self._ticket:
                self._set_header(f"running:{self._ticket.token}")
                return body(self._ticket)
        except Exception as error:
            # The exit has not released a lock that is lost, or still used by another thread.
            if (ticket := self._ticket) is not None and ticket._is_released():
                self._set_header(f"ended:{ticket.token}")
                if isinstance(error, Retry):
                    self._set_mark(ticket.token, _delay_secs(error))
            raise

    def _set_header(self, value: str) -> None:
        """`Task.retry` copies the request's headers."""
        self.request.headers = {**(self.request.headers or {}), self._header: value}

    def _release_previous(self) -> bool:
        """Returns whether it released a lock."""
        state, _, token = str((self.request.headers or {}).get(self._header)).partition(":")
        try:
            if token.isdecimal() and (state == "ended" or self._has_mark(int(token))):
                self.broker.release_sync(self.key, int(token))
                return True
        except TicketNotHeld:
            pass
        except TicketError as error:
            # The acquire reports an outage. An unreadable mark must not fail the task.
            logger.warning("cannot end the minimum hold of a failed attempt key=%r error=%s", self.key, error)
        return False

    def _mark(self, token: int) -> str:
        return key_for(f"{self.key}:failed:{token}")

    def _has_mark(self, token: int) -> bool:
        for _ in range(MARK_POLLS):
            if self.broker.status_sync(self._mark(token)).holders:
                return True
            if self.requeues or not self.broker.status_sync(self.key).holders:
                break
            time.sleep(MARK_POLL_SECS)
        return False

    def _set_mark(self, token: int, delay_secs: float) -> None:
        # Each retry has its own mark, so marks that lasted for the whole minimum could exhaust a quota.
        secs = min(self.hold_secs, max(delay_secs, 0) + self.recheck_secs + BACKLOG_SECS)
        try:
            with self.broker.hold(self._mark(token), hold_at_least=secs):
                pass
        except TicketError as error:
            logger.warning("retry will wait for the minimum hold key=%r error=%s", self.key, error)


def _delay_secs(retry: Retry) -> float:
    when: object = retry.when
    if isinstance(when, datetime):
        return float(maybe_make_aware(when).timestamp()) - time.time()
    return when if isinstance(when, (int, float)) else 0
