"""Held locks."""

from ._grant import Grant
from ._holding import TicketBase


class Ticket(TicketBase):
    """A held lock, from `TicketBroker.hold` or a lower-level call.

    Outside a block, call `release`, which raises if the lock was no longer held, or use the
    ticket in `async with` or `with`. Its exit raises `TicketNotHeld` after a loss, such as the expiry of a fixed lease,
    and only logs a release without a response. An exception from the block always takes precedence.

    In a block, stop the work when `should_stop` returns `True`. Closing the client never
    releases the lock of a running block.

    Garbage collection never releases a lock. A hold stays renewed. Any other lease expires, and its ticket emits a
    `ResourceWarning`, or a `TicketWarning` if the statement that acquired it discards it.

    Holding a ticket does not make a write safe, because a process can pause past its
    lease. Store the `token` with the protected data, and reject writes with a lower
    token in the same transaction.

    >>> async def sell(broker: "TicketBroker") -> None:
    ...     async with broker.hold("seat:12") as ticket:
    ...         print("write with the token", ticket.token)
    """

    __slots__ = ()

    @property
    def key(self) -> str:
        """The key of the lock."""
        self._origin = None
        return self._handle.key()

    @property
    def token(self) -> int:
        """The fencing token. It exceeds that of every earlier grant in the `domain`, for any key.

        Raises `TicketInsufficientLease` if the lease expired while the ticket sat in a finished task.
        """
        self._use()
        return self._handle.token()

    @property
    def generation(self) -> int:
        """The value to fence a share by, in place of `token`. For an exclusive lock it equals the token.

        Concurrent holders have the same generation: the token of the grant that started
        their uninterrupted run of shares. Raises the same error as `token`.
        """
        self._use()
        return self._handle.generation()

    @property
    def slot(self) -> int:
        """A number below `limit` that no concurrent holder has. Raises the same error as `token`."""
        self._use()
        return self._handle.slot()

    @property
    def limit(self) -> int:
        """The maximum number of holders that this lock tolerates: 1 if exclusive, and 65,535 if `shared`."""
        return self._handle.limit()

    @property
    def owner(self) -> int:
        """The owner ID that identifies the acquire on the server."""
        return self._handle.owner()

    def detach(self) -> Grant:
        """Converts the ticket to plain data. The lock stays held until it is released explicitly or expires.

        One client can `adopt` the grant. Until then, any client can `renew` or `release` it by its key and token.

        Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.

        Raises `TicketNotHeld` if the ticket was already released or detached, `TicketInvalidInput` in a `hold`,
        and `TicketForked` in a forked child, because the lock belongs to the parent.
        """
        [grant] = self._detach()
        return grant


class Tickets(TicketBase):
    """Multiple held locks, from `TicketBroker.hold` with a list of keys, or a lower-level call.

    Use it like a `Ticket`: in `async with` or `with`, or with `release`, which releases
    all locks and reports those that were no longer held: its error describes one lock, and lists
    the rest in `others`. `keep`, `renew` and `detach` also apply to all locks. `remaining` is the shortest
    remaining lease, and a loss is reported as soon as any lock is lost.

    Each lock has its own fencing token. For data protected by two locks, store both
    tokens, and write only if neither stored token is higher.

    >>> async def transfer(broker: "TicketBroker") -> None:
    ...     async with broker.hold(["account:7", "account:12"]) as both:
    ...         print("write with the tokens", both.tokens["account:7"], both.tokens["account:12"])
    """

    __slots__ = ()

    @property
    def tokens(self) -> dict[str, int]:
        """The fencing token for each key, in acquisition order.

        Raises `TicketInsufficientLease` if a lease expired while the tickets sat in a finished task.
        """
        self._use()
        return dict(self._handle.tokens())

    def _grants_json(self) -> list[str]:
        """For fencing: unlike `tokens`, this describes adopted shares."""
        self._use()
        return self._handle.grants()

    def detach(self) -> list[Grant]:
        """Converts the tickets to plain data. The locks stay held until they are released explicitly or expire.

        Auto-renewal ends, and a lease is at most 250 s, so a detached lock cannot serve as a reservation.

        Raises the same errors as `Ticket.detach`.
        """
        return self._detach()
