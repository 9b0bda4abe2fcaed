"""The error for an acquire with an unknown outcome, and its verification."""

from __future__ import annotations

from ._calls import run_call, run_call_sync
from ._errors import CLASSES, TicketError, TicketInvalidInput
from ._ticket import Ticket
from ._ticketing import Call, CompletionQueue, Failure, Held
from ._types import Seconds


class TicketIndeterminate(TicketError):
    """The acquire was sent and its outcome is unknown: do not enter the critical section.

    The lock may be held on your behalf. Let the lease expire, or call `verify`:

    >>> import ticketing
    >>> async def resolve(error: ticketing.TicketIndeterminate) -> None:
    ...     ticket = await error.verify(timeout=10)
    ...     if ticket is not None:
    ...         print("the lock is held, token", ticket.token)
    ...         await ticket.release()
    """

    kind = "indeterminate"
    # Not pickled: only the originating process can verify.
    _failure: Failure | None = None

    async def verify(self, timeout: Seconds = 5) -> Ticket | None:
        """Queries the leader for the outcome of the acquire.

        Returns the ticket if the lock is held, with the lease of the original acquire.
        Returns `None` if the lock was not acquired and never will be.

        Raises `TicketIndeterminate` if the outcome is still unknown, in which case the
        call can be retried. Also raises `TicketInsufficientLease`, `TicketUnsupported`,
        `TicketClientCapacity`, `TicketClosed`, and `TicketInvalidInput` if the ticket
        was already returned.
        """
        return _ticket_or_none(await run_call(self._start, timeout))

    def verify_sync(self, timeout: Seconds = 5) -> Ticket | None:
        """Blocking variant of `verify`."""
        return _ticket_or_none(run_call_sync(self._start, timeout))

    def _start(self, queue: CompletionQueue | None, call_id: int, timeout: Seconds) -> Call:
        call = self._failure.verify(queue, call_id, timeout) if self._failure else None
        if call is None:
            raise TicketInvalidInput(
                "this error can only be verified in the process that raised it",
                key=self.key,
                owner=self.owner,
            )
        return call

    @classmethod
    def _from_failure(cls, failure: Failure) -> TicketIndeterminate:
        error = cls(failure.message, key=failure.key, owner=failure.owner, token=failure.token)
        error._failure = failure
        return error


def _ticket_or_none(outcome: object) -> Ticket | None:
    return Ticket._from_held(outcome) if isinstance(outcome, Held) else None


CLASSES[TicketIndeterminate.__name__] = TicketIndeterminate
