"""The error for an acquire with an unknown outcome, and its verification."""

from ._calls import run, run_sync
from ._errors import TicketError, TicketInvalidInput
from ._ticket import Ticket
from ._ticketing import Request, Unresolved
from ._types import Seconds
from ._unawaited import acquiring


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
    _unresolved: Unresolved | None = None

    @acquiring
    async def verify(self, timeout: Seconds = 5) -> Ticket | None:
        """Queries the leader for the outcome of the acquire.

        Returns the ticket if the lock is held, with the lease of the original acquire.
        Returns `None` if the lock was not acquired and never will be.

        Raises `TicketIndeterminate` if the outcome is still unknown, in which case the
        call can be retried. Also raises `TicketInsufficientLease`, `TicketUnsupported`,
        `TicketClientCapacity`, `TicketClosed`, and `TicketInvalidInput` if the ticket
        was already returned. Without a running event loop, the call itself raises `RuntimeError`.
        """
        handle = await run(self._request, timeout)
        return Ticket(handle) if handle else None

    def verify_sync(self, timeout: Seconds = 5) -> Ticket | None:
        """Blocking variant of `verify`."""
        handle = run_sync(self._request, timeout)
        return Ticket(handle) if handle else None

    def _request(self, timeout: Seconds) -> Request:
        if self._unresolved is None:
            message = "this error can only be verified in the process that raised it"
            raise TicketInvalidInput(message, key=self.key, owner=self.owner)
        return self._unresolved.verify(timeout)
