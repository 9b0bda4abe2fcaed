"""Fencing for DB-API drivers and async psycopg."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast

from ._dialects import MYSQL, POSTGRESQL, SQLITE, TABLE, Dialect
from ._errors import FencingError
from ._rule import Held, Response, Row, next_statement, steps, to_positional

if TYPE_CHECKING:
    import psycopg


class Connection(Protocol):
    """The connection methods that all supported drivers provide."""

    def cursor(self) -> Any:
        """Returns a new cursor."""
        ...

    def rollback(self) -> Any:
        """Rolls back the transaction."""
        ...


class _Driver(NamedTuple):
    name: str
    dialect: Dialect
    #: The parameter placeholder.
    placeholder: str


_DRIVERS = {
    driver.name: driver
    for driver in (
        _Driver("sqlite3", SQLITE, "?"),
        _Driver("psycopg", POSTGRESQL, "%s"),
        _Driver("psycopg2", POSTGRESQL, "%s"),
        _Driver("pymysql", MYSQL, "%s"),
    )
}

#: Always fails, which makes PostgreSQL reject every later statement in the transaction.
_POISON = "DO $$ BEGIN RAISE 'ticketing: transaction rejected by the fence'; END $$"


def guard(connection: Connection, ticket: Held, *, table: str = TABLE) -> None:
    """Checks a ticket against its lock's fence, in the transaction that will write.

    Call this first in the transaction, then write and commit. The comparison with the highest
    token seen, the update of that token and the write are then atomic.

    The connection must be from sqlite3, psycopg, psycopg2 or PyMySQL, and must not autocommit
    each statement.

    Raises `StaleToken` if the fence has seen a higher token, `ForeignDomain` if the fence belongs
    to another fencing domain, `UnusableFence` if the table is missing or cannot store every token,
    and `NoTransaction`. In each case the transaction is rolled back. Driver errors, such as a
    deadlock, propagate unchanged. An invalid ticket raises `ValueError`.

    >>> import sqlite3
    >>> from ticketing import Grant
    >>> connection = sqlite3.connect(":memory:")
    >>> _ = connection.execute(schema("sqlite"))
    >>> stale, current = (Grant("seat:12", token, 1, "0" * 32, 9.5) for token in (7, 8))
    >>> with connection:
    ...     guard(connection, current)
    ...     # … write …
    >>> guard(connection, stale)
    Traceback (most recent call last):
    ...
    ticketing.fencing.StaleToken: lock 'seat:12': stale fencing token 7: the fence has seen 8. ...
    """
    driver = _driver_of(connection)
    check = steps(driver.dialect, ticket, table, _in_transaction(connection, driver))
    response: Response | Exception = None
    try:
        with closing(connection.cursor()) as cursor:
            _use_tuple_rows(cursor, driver)
            while (statement := next_statement(check, response)) is not None:
                try:
                    cursor.execute(*to_positional(statement, driver.placeholder))
                    # Fetch all rows: unbuffered cursors would leave the rest unread on the connection.
                    response = normalize_row(*cursor.fetchall()) if statement.returns_row else None
                except Exception as error:
                    response = error
    except FencingError:
        _roll_back(connection, driver)
        raise


async def guard_async(connection: psycopg.AsyncConnection[Any], ticket: Held, *, table: str = TABLE) -> None:
    """Like `guard`, for a psycopg `AsyncConnection`."""
    from psycopg import Error, ProgrammingError

    driver = _DRIVERS["psycopg"]
    check = steps(driver.dialect, ticket, table, _in_transaction(connection, driver))
    response: Response | Exception = None
    try:
        cursor: Any
        async with connection.cursor() as cursor:
            _use_tuple_rows(cursor, driver)
            while (statement := next_statement(check, response)) is not None:
                try:
                    await cursor.execute(*to_positional(statement, driver.placeholder))
                    response = normalize_row(*await cursor.fetchall()) if statement.returns_row else None
                except Exception as error:
                    response = error
    except FencingError:
        try:
            await connection.rollback()
        except ProgrammingError:
            with suppress(Error):
                await connection.execute(_POISON)
        raise


def normalize_row(row: Any) -> Row:
    """Converts a row of any row factory to a tuple, and decodes bytes to `str`."""
    values: Iterable[Any] = cast("Mapping[str, Any]", row).values() if isinstance(row, Mapping) else row
    return tuple(value.decode() if isinstance(value, (bytes, bytearray)) else value for value in values)


def _driver_of(connection: Any) -> _Driver:
    # The application may have subclassed the driver's connection.
    for cls in type(connection).__mro__:
        driver = _DRIVERS.get(cls.__module__.partition(".")[0])
        if driver is not None:
            return driver
    supported = ", ".join(_DRIVERS)
    raise TypeError(f"{type(connection).__qualname__} is not a connection from a supported driver: {supported}")


def _use_tuple_rows(cursor: Any, driver: _Driver) -> None:
    """Overrides the application's row factory, if the driver allows that."""
    if driver.name == "sqlite3":
        cursor.row_factory = None
    elif driver.name == "psycopg":
        from psycopg.rows import tuple_row

        cursor.row_factory = tuple_row


def _in_transaction(connection: Any, driver: _Driver) -> bool | None:
    """Returns whether a transaction is open or starts with the next statement; `None` if unknown."""
    if driver.name == "sqlite3":
        return in_sqlite_transaction(connection)
    if driver.dialect is POSTGRESQL:
        idle = connection.info.transaction_status == 0
        return False if connection.autocommit and idle else None
    # An explicit transaction can be open on an autocommit connection.
    in_transaction, autocommit = 1, 2  # MySQL server status flags.
    return bool(connection.server_status & in_transaction) or not connection.server_status & autocommit


def in_sqlite_transaction(connection: Any) -> bool:
    """Returns whether a transaction is open or starts with the next write."""
    if connection.in_transaction:
        return True
    # Added in Python 3.12. -1 selects legacy transaction control.
    autocommit = getattr(connection, "autocommit", -1)
    return connection.isolation_level is not None if autocommit == -1 else not autocommit


def _roll_back(connection: Any, driver: _Driver) -> None:
    """Rolls back the transaction, or aborts it if the driver forbids a rollback."""
    if driver.name != "psycopg":
        connection.rollback()
        return
    from psycopg import Error, ProgrammingError

    try:
        connection.rollback()
    except ProgrammingError:
        # Inside a `transaction()` block, which rolls back when the exception leaves it. Abort the
        # transaction so that no write succeeds if the application catches the exception in the block.
        with suppress(Error):
            connection.execute(_POISON)
