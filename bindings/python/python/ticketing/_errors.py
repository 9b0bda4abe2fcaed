"""Exceptions: a base class, and one subclass per error kind.

Each kind calls for different handling. Kind names are the same in every language.
"""

import concurrent.futures
from typing import Any, ClassVar

from ._ticketing import kinds, register_error


class TicketError(Exception):
    """Base class of all Ticketing errors.

    The lock was not acquired, unless the subclass says that the outcome is unknown.
    Errors can be pickled and sent to other processes.

    >>> error = TicketTimeout("the wait timed out", key="seat:12", owner=7)
    >>> error.kind, error.key, error.owner, error.token, error.transient
    ('timeout', 'seat:12', 7, None, True)
    """

    #: The name of the error kind, which is the same in every language.
    kind: ClassVar[str]
    #: Whether the same call may succeed later without a change to the program or its configuration.
    transient: ClassVar[bool] = False
    #: The requested key, if it is valid.
    key: str | None
    #: The owner number that identifies the acquire on the server.
    owner: int | None
    #: The fencing token of the failed renewal or release.
    token: int | None
    #: In a call on multiple locks, the errors for the other locks.
    others: tuple[TicketError, ...] = ()
    #: If the error reports a lost lock, the reason. See `Ticket.loss_reason`.
    loss_reason: str | None = None

    def __init__(
        self, message: str, *, key: str | None = None, owner: int | None = None, token: int | None = None
    ) -> None:
        super().__init__(message)
        self.message = message
        self.key = key
        self.owner = owner
        self.token = token

    def __str__(self) -> str:
        return self.message

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        if "kind" in vars(cls) and cls.__module__.startswith("ticketing."):
            cls.transient = (cls.kind, True) in kinds()
            register_error(cls.kind, cls)

    def __reduce__(self) -> tuple[Any, ...]:
        state = {"others": self.others, "loss_reason": self.loss_reason}
        return _rebuild, (type(self), self.message, self.key, self.owner, self.token), state


def _rebuild(
    cls: type[TicketError], message: str, key: str | None, owner: int | None, token: int | None
) -> TicketError:
    return cls(message, key=key, owner=owner, token=token)


class TicketWarning(RuntimeWarning):
    """Warns of code that unintentionally runs without the lock or blocks an event loop.

    Python shows this warning by default. Test suites should turn it into an error:

    >>> import warnings
    >>> warnings.filterwarnings("error", category=TicketWarning)
    """


class TicketTimeout(TicketError, TimeoutError):
    """The wait timed out in the queue. The lock was not acquired.

    It is also a `TimeoutError`.
    """

    kind = "timeout"


class TicketBusy(TicketError):
    """The server is at a limit or is not the leader. The lock was not acquired, or not renewed."""

    kind = "busy"


class TicketNotConnected(TicketError):
    """No leader was reachable in time.

    An acquire may have been sent, but is safe to retry: a late grant is released or expires. A renewal is unconfirmed.
    """

    kind = "not_connected"


class TicketInsufficientLease(TicketError):
    """The lock was granted with too little of its lease left, and was released."""

    kind = "insufficient_lease"


class TicketNotHeld(TicketError):
    """The lock is not held with this token: the lease expired, or the lock was already released.

    Another client may have acquired the lock since. At the end of a block, its work may have committed.
    """

    kind = "not_held"


class TicketReleaseUnconfirmed(TicketError):
    """The release was not confirmed in time. At worst, the lock is held until its lease expires."""

    kind = "release_unconfirmed"


class TicketAuthError(TicketError):
    """The server rejected the credential, or denied access to the key."""

    kind = "auth"


class TicketTlsError(TicketError):
    """TLS setup failed, or the certificate is not trusted."""

    kind = "tls"


class TicketWrongDomain(TicketError):
    """The server's fencing domain differs from the expected one."""

    kind = "wrong_domain"


class TicketInvalidInput(TicketError, ValueError):
    """An argument is invalid. Nothing was sent."""

    kind = "invalid_input"


class TicketClientCapacity(TicketError):
    """The client has too many pending requests, or the process has no free thread or descriptor. Nothing was sent."""

    kind = "client_capacity"


class TicketClosed(TicketError):
    """The client is closed."""

    kind = "closed"


class TicketForked(TicketClosed, RuntimeError):
    """The ticket or pending call belongs to the parent process.

    Locks are not inherited across fork. Acquire the lock in the child, or pass it a `Grant` to adopt.
    """


class TicketUnsupported(TicketError):
    """The server lacks a required protocol extension, or the upgrade of its cluster is unfinished."""

    kind = "unsupported"


class Panic(TicketError, RuntimeError):
    """A bug in this library. If the call was an acquire, its outcome is unknown."""

    kind = "panic"


register_error("forked", TicketForked)
register_error("cancelled", concurrent.futures.CancelledError)
