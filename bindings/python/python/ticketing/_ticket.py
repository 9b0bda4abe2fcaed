"""A held lock."""

from __future__ import annotations

from ._holding import TicketBase
from ._types import Grant


class Ticket(TicketBase):
    """A held lock, returned by `TicketBroker.acquire`.

    Call `release`, which raises if the lock was no longer held, or use the ticket in
    `async with` or `with`. A block's result or exception is preserved even if the
    release on exit fails; the failure is logged as a warning. If the acquire set
    `raise_on_release_error=True`, it is raised instead, unless the block itself raised.

    A dropped ticket is released in the background with a `ResourceWarning`, or with a
    `TicketWarning` if it was never stored.

    Holding a ticket does not make a write safe, because a process can pause past its
    lease. Store the `token` with the protected data, and reject writes with a lower
    token in the same transaction.

    >>> async def sell(broker: "TicketBroker") -> None:
    ...     async with await broker.acquire("seat:12") as ticket:
    ...         print("write with the token", ticket.token)
    """

    __slots__ = ()

    @property
    def key(self) -> str:
        """The key of the lock."""
        return self._held.key

    @property
    def token(self) -> int:
        """The fencing token. It exceeds that of every earlier grant in the `domain`, for any key.

        Raises `TicketInsufficientLease` if the lease expired while the ticket sat in a finished task.
        """
        self._claim()
        return self._held.token

    @property
    def owner(self) -> int:
        """The owner number that identifies the acquire on the server."""
        return self._held.owner

    def detach(self) -> Grant:
        """Converts the ticket to plain data. The lock stays held until it is released explicitly or expires.

        Raises `TicketNotHeld` if the ticket was already released or detached, and `TicketForked`
        in a forked child, because the lock belongs to the parent.
        """
        [grant] = self._detach()
        return grant

    def _keys(self) -> str:
        return self.key

    def _repr_fields(self) -> str:
        return f"key={self.key!r} token={self._held.token}"
