"""Fencing for DB-API drivers and async psycopg."""

from __future__ import annotations

import inspect
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, Protocol

from ._check import ABORT, TABLE, Check, Claims, unsupported
from ._errors import FencingError
from ._postgres import abort, abort_async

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


#: The dialect and the placeholder style of each driver.
_DRIVERS = {
    "sqlite3": ("sqlite", "?"),
    "psycopg": ("postgresql", "%s"),
    "psycopg2": ("postgresql", "%s"),
    "pymysql": ("mysql", "%s"),
}

#: Marks a psycopg2 transaction that is empty, and aborted only to reject unfenced writes.
_REJECTED = "SAVEPOINT ticketing_rejected"


def guard(connection: Connection, ticket: Claims, *, table: str = TABLE) -> None:
    """Checks a ticket against its lock's fence, in the transaction that will write.

    Call this first in the transaction, then write and commit. The comparison with the highest
    token seen, the update of that token and the write are then atomic.

    `ticket` can also be a multi-lock, a grant, the JSON of a grant (text or parsed), or a list of
    those. Every key is fenced, in key order. A share is fenced by its generation, so concurrent
    holders pass. A permit of a semaphore is also fenced against earlier holders of its slot.

    The connection must be from sqlite3, psycopg, psycopg2 or PyMySQL, and must not autocommit
    each statement.

    Raises `StaleToken` if the fence has seen a higher token, `ForeignDomain` if the fence belongs
    to another fencing domain, `UnusableFence` if the table is missing or cannot store every token
    or if the transaction's snapshot is outdated, and `NoTransaction`. In each case the transaction is
    rolled back. Driver errors, such as a deadlock, propagate unchanged.
    An invalid ticket raises `ValueError`.

    If you catch a rejection and continue, a later write runs unfenced in a new transaction, even inside sqlite3's
    `with connection`. The guard prevents that write only in psycopg's `transaction()`, and in psycopg2's `with connection`
    or its `BEGIN` in autocommit mode, until the next guard, commit or rollback. A rollback to a savepoint removes that
    protection, so guard in the outermost transaction.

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
    ticketing.fencing.StaleToken: lock "seat:12": stale fencing token 7: the fence has seen 8. ...
    >>> connection.close()
    """
    driver = _driver_of(connection)
    check = Check(*_DRIVERS[driver], ticket, table, _in_transaction(connection, driver))
    try:
        with closing(connection.cursor()) as cursor:
            _use_tuple_rows(cursor, driver)
            if driver == "psycopg2":
                _resume_psycopg2_block(connection)
            for statement in check:
                try:
                    cursor.execute(statement.sql, statement.values)
                    # Fetch all rows: unbuffered cursors would leave the rest unread on the connection.
                    check.record(cursor.fetchall() if statement.returns_row else ())
                except Exception as error:
                    check.fail(error)
    except FencingError:
        _roll_back(connection, driver)
        raise


async def guard_async(connection: psycopg.AsyncConnection[Any], ticket: Claims, *, table: str = TABLE) -> None:
    """Like `guard`, for a psycopg `AsyncConnection`."""
    # By attributes, because tracing libraries wrap connections.
    is_blocking = hasattr(connection, "__enter__") and not hasattr(connection, "__aenter__")
    if is_blocking or not (hasattr(connection, "cursor") and hasattr(connection, "info")):
        raise unsupported(connection, "a psycopg AsyncConnection")
    from psycopg import ProgrammingError

    check = Check(*_DRIVERS["psycopg"], ticket, table, _in_transaction(connection, "psycopg"))
    try:
        cursor: Any
        async with connection.cursor() as cursor:
            _use_tuple_rows(cursor, "psycopg")
            for statement in check:
                try:
                    await cursor.execute(statement.sql, statement.values)
                    check.record(await cursor.fetchall() if statement.returns_row else ())
                except Exception as error:
                    check.fail(error)
    except FencingError:
        try:
            await connection.rollback()
        except ProgrammingError:
            await abort_async(lambda sql: connection.execute(sql.encode()), not _has_failed(connection))
        raise


def _driver_of(connection: Any) -> str:
    if inspect.iscoroutinefunction(getattr(connection, "rollback", None)):
        raise unsupported(connection, "a blocking connection")
    # The application may have subclassed the driver's connection.
    for cls in type(connection).__mro__:
        if (driver := cls.__module__.partition(".")[0]) in _DRIVERS and hasattr(connection, "cursor"):
            return driver
    supported = ", ".join(_DRIVERS)
    raise unsupported(connection, f"a connection from a supported driver: {supported}")


def _use_tuple_rows(cursor: Any, driver: str) -> None:
    """Overrides the application's row factory, if the driver allows that."""
    if driver == "sqlite3":
        cursor.row_factory = None
    elif driver == "psycopg":
        from psycopg.rows import tuple_row

        cursor.row_factory = tuple_row


def _in_transaction(connection: Any, driver: str) -> bool | None:
    """Returns whether a transaction is open or starts with the next statement; `None` if unknown."""
    if driver == "sqlite3":
        return in_sqlite_transaction(connection)
    if driver in ("psycopg", "psycopg2"):
        idle = connection.info.transaction_status == 0
        return False if connection.autocommit and idle else None
    # PyMySQL does not update its status after an error, which can have ended the transaction. The fence verifies `True`.
    in_transaction, autocommit = 1, 2  # MySQL server status flags.
    return bool(connection.server_status & in_transaction) or not connection.server_status & autocommit


def in_sqlite_transaction(connection: Any) -> bool:
    """Returns whether a transaction is open or starts with the next write."""
    if connection.in_transaction:
        return True
    # -1 selects legacy transaction control, and only that mode begins a transaction on a write.
    # aiosqlite does not expose the attribute.
    autocommit = getattr(connection, "autocommit", -1)
    return connection.isolation_level is not None and autocommit == -1


def _in_psycopg2_block(connection: Any) -> bool:
    """Returns whether an idle connection is inside `with connection`, which cannot be entered twice."""
    with suppress(connection.ProgrammingError), connection:
        return False
    return True


def _has_failed(connection: Any) -> bool:
    in_error = 3  # A libpq transaction status.
    return bool(connection.info.transaction_status == in_error)


def _resume_psycopg2_block(connection: Any) -> None:
    """Lets a block that has caught a rejection guard again, for example with the next ticket of a loop."""
    if _has_failed(connection):
        with suppress(connection.Error), connection.cursor() as cursor:
            cursor.execute(f"ROLLBACK TO {_REJECTED}")
            # The savepoint proves that the transaction is empty. Its snapshot predates the new ticket.
            connection.rollback()


def _roll_back(connection: Any, driver: str) -> None:
    """Rolls back the transaction, or aborts it if the driver forbids a rollback."""
    if driver == "sqlite3" and getattr(connection, "autocommit", None) is False and not connection.in_transaction:
        # An error has ended the transaction that this mode keeps open, so `rollback()` would fail.
        connection.execute("BEGIN")
        return
    if driver != "psycopg":
        connection.rollback()
        # In autocommit mode, these two drivers ignore `rollback()` after an explicit BEGIN. The application
        # ends such a transaction with its own statement, so one must stay open.
        if driver == "psycopg2" and connection.info.transaction_status != 0:
            with suppress(connection.Error), connection.cursor() as cursor:
                cursor.execute(ABORT)
        elif driver == "psycopg2" and _in_psycopg2_block(connection):
            with suppress(connection.Error), connection.cursor() as cursor:
                cursor.execute(f"{_REJECTED}; {ABORT}")
        elif driver == "sqlite3" and getattr(connection, "autocommit", None) is True and connection.in_transaction:
            connection.execute("ROLLBACK")
            connection.execute("BEGIN")
        return
    from psycopg import ProgrammingError

    try:
        connection.rollback()
    except ProgrammingError:
        # Inside a `transaction()` block, which rolls back when the exception leaves it. Abort the
        # transaction so that no write succeeds if the application catches the exception in the block.
        abort(connection.execute, not _has_failed(connection), stacklevel=4)
