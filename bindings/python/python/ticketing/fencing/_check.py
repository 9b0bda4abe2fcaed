"""Converts between Python values and the core's fence, which defines the SQL and the decision rule."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, cast

from .._grant import Grant
from .._ticket import Ticket, Tickets
from .._ticketing import Fence
from ._errors import ForeignDomain, NoTransaction, StaleToken, UnusableFence

#: The default name of the fence table.
TABLE: str = Fence.default_table()

#: Always fails, which makes PostgreSQL reject every later statement in the transaction.
ABORT: str = Fence.abort_statement()

#: Fails within a PostgreSQL savepoint.
SAVEPOINT_PROBE: str = Fence.savepoint_probe()

#: The attributes of a shared ticket or grant that the core needs, which are also its JSON fields.
_SHARE_FIELDS = ("key", "token", "domain", "generation", "slot", "limit")


class Held(Protocol):
    """One lock to check: a `Ticket`, a `Grant`, or any object with these three attributes.

    Any other object is fenced as an exclusive lock, so pass a share as its ticket, grant or JSON.
    """

    @property
    def key(self) -> str:
        """The key of the lock."""
        ...

    @property
    def token(self) -> int:
        """The fencing token."""
        ...

    @property
    def domain(self) -> str | None:
        """The fencing domain, 32 hexadecimal digits."""
        ...


class _MultiLock(Protocol):
    @property
    def tokens(self) -> Mapping[str, int]: ...

    @property
    def domain(self) -> str | None: ...


_Claim = Held | _MultiLock | Mapping[str, Any] | str | bytes

#: The locks that protect a write: a ticket, a multi-lock, a grant, its JSON (text or parsed), or a list of those.
type Claims = _Claim | Sequence[_Claim]


class Statement(NamedTuple):
    """A SQL statement for a driver."""

    sql: str
    #: A name and a value for each placeholder.
    parameters: list[tuple[str, str | bytes]]
    returns_row: bool

    @property
    def values(self) -> tuple[str | bytes, ...]:
        """The parameters for a positional placeholder style."""
        return tuple(value for _, value in self.parameters)


class Check:
    """Yields the statements of one fence check. Call `record` or `fail` after executing each.

    The iteration completes only if the write may proceed, and raises otherwise. `in_transaction` is
    whether a transaction is open or starts with the first statement, or `None` if the driver cannot tell.
    """

    def __init__(self, dialect: str, placeholder: str, ticket: Claims, table: str, in_transaction: bool | None) -> None:
        self._fence = Fence(dialect, placeholder, table, *_split(ticket), in_transaction)
        self._failures: list[Exception] = []

    def __iter__(self) -> Iterator[Statement]:
        while (statement := self._fence.statement()) is not None:
            sql, parameters, returns_row = statement
            values = [(name, value.encode() if binary else value) for name, value, binary in parameters]
            yield Statement(sql, values, returns_row)
        if (rejection := self._fence.rejection()) is not None:
            reason, message, key, token, seen, domains = rejection
            if seen is not None:
                raise StaleToken(key=key, token=token, seen=seen, message=message)
            if domains is not None:
                raise ForeignDomain(key=key, token=token, domain=domains[0], seen_domain=domains[1], message=message)
            raise (NoTransaction if reason == "no_transaction" else UnusableFence)(message, key=key, token=token)
        if not self._fence.is_accepted():
            raise self._failures[0]

    def record(self, rows: Sequence[Any]) -> None:
        """Records the rows of the statement, from any row factory."""
        row: Any = rows[0] if rows else ()
        values = cast("Mapping[str, Any]", row).values() if isinstance(row, Mapping) else row
        self._fence.record([_text(value) for value in values])

    def fail(self, error: Exception) -> None:
        """Records a driver error. It is raised unless the fence finds its cause."""
        self._failures.append(error)
        self._fence.fail(str(error))


def schema(dialect: str, *, table: str = TABLE) -> str:
    """Returns the statement that creates the fence table, for `postgresql`, `mysql`, `mariadb` or `sqlite`.

    Use it in a migration, for example. One table serves all keys and any number of applications.
    Here and in the guards, `table` can have the form `schema.name`.

    >>> print(schema("postgresql"))
    CREATE TABLE ticketing_fence (
        lock_key text PRIMARY KEY,
        domain   text NOT NULL,
        token    numeric(20, 0) NOT NULL
    )
    """
    return Fence.schema(dialect, table)


def unsupported(connection: object, expected: str) -> TypeError:
    """Returns the error for an object that needs another guard."""
    kind = type(connection)
    return TypeError(
        f"{kind.__module__}.{kind.__qualname__} is not {expected}. Use ticketing.fencing.guard for a blocking driver, "
        "guard_async for async psycopg, the same names in ticketing.fencing.sqlalchemy for SQLAlchemy, "
        "ticketing.fencing.django.guard for Django, and ticketing.fencing.guard_postgres or guard_postgres_async "
        "for any other PostgreSQL library"
    )


def first_lock(ticket: Claims) -> tuple[str, int]:
    """Returns a key and its token, for an error that concerns all the locks of an accepted guard."""
    locks, grants = _split(ticket)
    if locks:
        return locks[0][0], int(locks[0][1])
    parsed = json.loads(grants[0])
    grant = cast("Mapping[str, Any]", parsed[0] if isinstance(parsed, list) else parsed)
    return grant["key"], int(grant["token"])


def _text(value: object) -> str | None:
    if isinstance(value, (bytes, bytearray)):
        return value.decode()
    return None if value is None else str(value)


def _split(ticket: Any) -> tuple[list[tuple[str, str, str | None]], list[str]]:
    """Returns the locks that are given as attributes, and those that are given as JSON."""
    locks: list[tuple[str, str, str | None]] = []
    grants: list[str] = []
    # A named tuple with a token is one lock.
    is_list = isinstance(ticket, (list, tuple)) and not hasattr(cast("object", ticket), "token")
    for claim in cast("Sequence[Any]", ticket if is_list else [ticket]):
        if _is_share(claim):
            grants.append(json.dumps({name: getattr(claim, name) for name in _SHARE_FIELDS}))
        elif isinstance(claim, Tickets):
            # Adopted locks can be shares, which `tokens` does not describe.
            grants += claim._grants_json()
        elif hasattr(claim, "token"):
            locks.append(_lock(claim.key, claim.token, claim.domain))
        elif hasattr(claim, "tokens"):
            locks += (_lock(key, token, claim.domain) for key, token in claim.tokens.items())
        elif isinstance(claim, (str, bytes)):
            grants.append(claim if isinstance(claim, str) else claim.decode())
        elif isinstance(claim, Mapping):
            grants.append(json.dumps(dict(cast("Mapping[str, Any]", claim))))
        else:
            expected = "a ticket, a multi-lock, a grant, its JSON, or a list of those"
            raise TypeError(f"ticket must be {expected}, not {type(claim).__name__}")
    return locks, grants


def _is_share(claim: object) -> bool:
    # By type, because an application's own object can have an unrelated `limit` or `slot`.
    return isinstance(claim, (Ticket, Grant)) and claim.limit > 1


def _lock(key: object, token: object, domain: object) -> tuple[str, str, str | None]:
    if not isinstance(key, str):
        raise ValueError(f"invalid key {key!r}: expected a str")
    if not isinstance(token, int) or isinstance(token, bool):
        raise ValueError(f"invalid fencing token {token!r}: expected an int")
    if not (domain is None or isinstance(domain, str)):
        raise ValueError(f"invalid fencing domain {domain!r}: expected a str")
    return key, f"{token:d}", domain
