"""Fencing errors. Each is raised before the write, and the transaction is rolled back."""

from typing import Any

from .._errors import TicketError


class FencingError(TicketError):
    """Base class of fencing errors, none of which is transient. Nothing was written, and the transaction is rolled back."""

    #: The key of the lock.
    key: str  # pyright: ignore[reportIncompatibleVariableOverride]
    #: The fencing token of the rejected ticket.
    token: int  # pyright: ignore[reportIncompatibleVariableOverride]

    def __init__(self, message: str, *, key: str, token: int) -> None:
        super().__init__(message, key=key, token=token)

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (type(self), vars(self))


def _rebuild(cls: type[FencingError], state: dict[str, Any]) -> FencingError:
    error = cls.__new__(cls, state["message"])
    vars(error).update(state)
    return error


class StaleToken(FencingError):
    """The fence has seen a higher token. This ticket's lease has expired, and the write must not proceed.

    >>> error = StaleToken(key="seat:12", token=7, seen=9)
    >>> error.key, error.token, error.seen
    ('seat:12', 7, 9)
    """

    kind = "stale_token"
    #: The highest token seen for the key.
    seen: int

    def __init__(self, *, key: str, token: int, seen: int, message: str | None = None) -> None:
        message = message or f"lock {key!r}: stale fencing token {token}: the fence has seen {seen}"
        super().__init__(message, key=key, token=token)
        self.seen = seen


class ForeignDomain(FencingError):
    """The ticket and the fence belong to different fencing domains, so their tokens are not comparable."""

    kind = "foreign_domain"
    #: The fencing domain of the ticket, 32 hexadecimal digits.
    domain: str
    #: The fencing domain of the fence.
    seen_domain: str

    def __init__(self, *, key: str, token: int, domain: str, seen_domain: str, message: str | None = None) -> None:
        message = message or f"lock {key!r}: the ticket has fencing domain {domain}, the fence has {seen_domain}"
        super().__init__(message, key=key, token=token)
        self.domain = domain
        self.seen_domain = seen_domain


class UnusableFence(FencingError):
    """The fence table is missing or read-only, or cannot durably store every key and token.

    Or the transaction's snapshot predates an earlier guarded commit, or a SQLAlchemy session has stale data.
    The message says what to do.
    """

    kind = "unusable_fence"


class NoTransaction(FencingError):
    """No transaction is open, so the fence check and the write would not be atomic."""

    kind = "no_transaction"
