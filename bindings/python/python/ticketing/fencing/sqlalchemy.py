"""Fencing in a SQLAlchemy transaction. Requires SQLAlchemy 2.0.43 or newer.

>>> from sqlalchemy import Engine
>>> from sqlalchemy.orm import Session
>>> from ticketing import Ticket
>>> def sell(engine: "Engine", ticket: "Ticket") -> None:
...     with Session(engine) as session, session.begin():
...         guard(session, ticket)
...         # … write with the session …
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sqlalchemy import Connection, text
from sqlalchemy.orm import Session, scoped_session

from ._check import TABLE, Check, Claims
from ._dbapi import in_sqlite_transaction
from ._errors import FencingError

if TYPE_CHECKING:
    # This import requires greenlet, which synchronous applications may not have.
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session

__all__ = ["guard", "guard_async"]


def guard(session: Session | scoped_session[Any] | Connection, ticket: Claims, *, table: str = TABLE) -> None:
    """Like `ticketing.fencing.guard`, for a session or connection on PostgreSQL, MySQL, MariaDB or SQLite.

    A `scoped_session`, such as Flask-SQLAlchemy's `db.session`, stands for its current session.
    Raises the same errors, and rolls back the session on a `FencingError`.
    """
    connection = session.connection() if isinstance(session, (Session, scoped_session)) else session
    check = Check(connection.dialect.name, ":name", ticket, table, _in_transaction(connection))
    try:
        for statement in check:
            try:
                result = connection.execute(text(statement.sql), dict(statement.parameters))
                check.record(result.all() if statement.returns_row else ())
            except Exception as error:
                check.fail(error)
    except FencingError:
        session.rollback()
        raise


def _in_transaction(connection: Connection) -> bool:
    """Returns whether a transaction is open or starts with the next write.

    Inspects the driver's connection, because its state can differ from the engine's configuration,
    and SQLite applications may begin transactions themselves.
    """
    pooled = connection.connection
    if connection.dialect.name == "sqlite":
        return in_sqlite_transaction(pooled.driver_connection)
    driver = pooled.dbapi_connection
    return driver is not None and not connection.dialect.detect_autocommit_setting(driver)


async def guard_async(
    session: AsyncSession | async_scoped_session[Any] | AsyncConnection, ticket: Claims, *, table: str = TABLE
) -> None:
    """Like `guard`, for an `AsyncSession`, `async_scoped_session` or `AsyncConnection`."""
    from sqlalchemy.ext.asyncio import async_scoped_session

    # A scoped session does not proxy `run_sync`.
    current: AsyncSession | AsyncConnection = session() if isinstance(session, async_scoped_session) else session
    await current.run_sync(lambda inner: guard(inner, ticket, table=table))
