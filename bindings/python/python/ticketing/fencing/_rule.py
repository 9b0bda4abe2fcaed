"""The fencing rule without I/O: a generator that yields statements and receives their results."""

from __future__ import annotations

import re
from collections.abc import Generator, Sequence
from typing import Any, NamedTuple, Protocol, Union, cast

from ._dialects import Dialect, with_table
from ._errors import FencingError, ForeignDomain, NoTransaction, StaleToken, UnusableFence

Row = Sequence[Any]


class Held(Protocol):
    """The input to a fence check: a `Ticket`, a `Grant`, or any object with these three attributes."""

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


class Statement(NamedTuple):
    """A SQL statement and its parameters."""

    #: `:name` is a parameter.
    sql: str
    values: dict[str, str | bytes]
    #: Whether the statement returns exactly one row.
    returns_row: bool


_PARAMETER = re.compile(r":([a-z]+)")

#: A statement's result: a row, `None`, or whether a transaction is open, if the driver knows.
Response = Union[Row, bool, None]

Steps = Generator[Statement, Response, None]


def to_positional(statement: Statement, placeholder: str) -> tuple[str, tuple[str | bytes, ...]]:
    """Converts a statement for drivers that support only positional parameters."""
    names: list[str] = _PARAMETER.findall(statement.sql)
    return _PARAMETER.sub(placeholder, statement.sql), tuple(statement.values[name] for name in names)


def steps(dialect: Dialect, held: Held, table: str, transaction: bool | None) -> Steps:
    """Advances the lock's stored token to the ticket's, or raises a `FencingError`.

    `transaction` is whether a transaction is open or starts with the first statement. If it is
    `None`, the driver does not know, and the database is queried instead.
    """
    key, token, domain = _parse(held, dialect)
    shape = Statement(with_table(dialect.shape, table), {"table": table}, True)
    values = {
        "key": key.encode() if dialect.name == "mysql" else key,
        "domain": domain,
        # Zero-padded, so that string order matches numeric order.
        "token": f"{token:020}",
    }

    def no_transaction(cause: str) -> NoTransaction:
        message = (
            f"lock {key!r}: {cause}, so the fence check and the write would not be atomic."
            " Run both in one transaction"
        )
        return NoTransaction(message, key=key, token=token)

    def check_table(storage: str | None, columns: str | None) -> None:
        if columns is None or storage is None:
            message = f"fence table {table} does not exist; create it with:\n{with_table(dialect.create, table)}"
            raise UnusableFence(message, key=key, token=token)
        if storage != dialect.storage or columns not in dialect.columns:
            message = f"fence table {table} has columns ({columns}) and storage {storage}, which cannot durably store"
            message = f"{message} every key and token. Expected schema:\n{with_table(dialect.create, table)}"
            raise UnusableFence(message, key=key, token=token)

    def raise_and_look() -> Generator[Statement, Response, Row]:
        *updates, query = dialect.raise_and_look
        for sql in updates:
            if (yield Statement(with_table(sql, table), values, False)) is False:
                raise no_transaction("the connection is in autocommit mode")
        return cast("Row", (yield Statement(with_table(query, table), values, True)))

    if transaction is False:
        raise no_transaction("no transaction is open")
    if dialect.shape_first:
        storage, columns, first_tx = cast("Row", (yield shape))
        check_table(storage, columns)
        seen_domain, seen, current_tx = yield from raise_and_look()
        if first_tx != current_tx:
            raise no_transaction("the connection is in autocommit mode")
    else:
        stored: Row | Exception
        try:
            stored = yield from raise_and_look()
        except FencingError:
            raise
        except Exception as error:
            # Check the table first: if it is the cause, `UnusableFence` is more helpful than this error.
            stored = error
        try:
            storage, columns, _ = cast("Row", (yield shape))
        except Exception as error:
            raise stored if isinstance(stored, Exception) else error from None
        check_table(storage, columns)
        if isinstance(stored, Exception):
            raise stored
        seen_domain, seen, _ = stored
    if seen_domain != domain:
        raise ForeignDomain(key=key, token=token, domain=domain, seen_domain=seen_domain)
    if int(seen) != token:
        raise StaleToken(key=key, token=token, seen=int(seen))


def next_statement(check: Steps, response: Response | Exception) -> Statement | None:
    """Passes in the last result and returns the next statement, or `None` if the write may proceed."""
    try:
        return check.throw(response) if isinstance(response, Exception) else check.send(response)
    except StopIteration:
        return None


def _parse(held: Any, dialect: Dialect) -> tuple[str, int, str]:
    key, token, domain = held.key, held.token, held.domain
    # bool is an int.
    if isinstance(token, bool) or not isinstance(token, int) or not 0 <= token < 2**64:
        raise ValueError(f"invalid fencing token {token!r}: expected 0 to 2^64 - 1")
    if not isinstance(key, str) or not 1 <= len(key.encode()) <= 128:
        raise ValueError(f"invalid key {key!r}: expected 1 to 128 bytes of UTF-8")
    if dialect.name == "postgresql" and "\0" in key:
        raise ValueError(f"invalid key {key!r}: PostgreSQL text cannot contain NUL")
    if domain is None:
        raise ValueError(f"lock {key!r}: the server reported no fencing domain, so its tokens cannot be compared")
    if not isinstance(domain, str) or re.fullmatch("[0-9a-f]{32}", domain) is None:
        raise ValueError(f"invalid fencing domain {domain!r}: expected 32 hexadecimal digits")
    return key, token, domain
