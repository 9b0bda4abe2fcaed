"""Multiple held locks that were acquired together."""

from __future__ import annotations

from ._holding import TicketBase
from ._types import Grant


class Tickets(TicketBase):
    """Multiple held locks, returned by `TicketBroker.acquire_all` or by `lock` with multiple keys.

    Use it like a `Ticket`: in `async with` or `with`, or with `release`, which releases
    all locks and reports those that were no longer held. `remaining` is the shortest
    remaining lease, and `keep` reports a loss as soon as any lock is lost.

    Each lock has its own fencing token. For data protected by two locks, store both
    tokens, and write only if neither stored token is higher.

    >>> async def transfer(broker: "TicketBroker") -> None:
    ...     async with broker.lock(["account:7", "account:12"]) as both:
    ...         print("write with the tokens", both.tokens["account:7"], both.tokens["account:12"])
    """

    __slots__ = ()

    @property
    def tokens(self) -> dict[str, int]:
        """The fencing token for each key, in acquisition order.

        Raises `TicketInsufficientLease` if a lease expired while the tickets sat in a finished task.
        """
        self._claim()
        return dict(self._held.tokens)

    def detach(self) -> list[Grant]:
        """Converts the tickets to plain data. The locks stay held until they are released explicitly or expire.

        Raises the same errors as `Ticket.detach`.
        """
        return self._detach()

    def _keys(self) -> list[str]:
        return [key for key, _ in self._held.tokens]

    def _repr_fields(self) -> str:
        return f"tokens={dict(self._held.tokens)}"
