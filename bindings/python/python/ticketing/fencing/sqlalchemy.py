"""Fencing in a SQLAlchemy transaction. Requires SQLAlchemy 2.1 or newer.

>>> from sqlalchemy import Engine
>>> from sqlalchemy.orm import Session
>>> from ticketing import Ticket
>>> def sell(engine: "Engine", ticket: "Ticket") -> None:
...     with Session(engine) as session, session.begin():
...         guard(session, ticket)
...         # … write with the session …
"""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING, Any

from sqlalchemy import Connection, text
from sqlalchemy.orm import Session, scoped_session

from .._errors import TicketWarning
from ._check import TABLE, Check, Claims, first_lock, unsupported
from ._dbapi import in_sqlite_transaction
from ._errors import FencingError, UnusableFence
from ._reload import Findings, Reloader

if TYPE_CHECKING:
    # This import requires greenlet, which synchronous applications may not have.
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session

__all__ = ["guard", "guard_async"]

_REMEDY = "start a new session inside the lock, and call the guard before you read or change objects"


def guard(session: Session | scoped_session[Any] | Connection, ticket: Claims, *, table: str = TABLE) -> None:
    """Like `ticketing.fencing.guard`, for a session or connection on PostgreSQL, MySQL, MariaDB or SQLite.

    A `scoped_session`, such as Flask-SQLAlchemy's `db.session`, stands for its current session.
    Raises the same errors, and rolls back the session on a `FencingError`.

    A session caches the objects that it has loaded, so an order that you loaded before the grant can still look unpaid
    after the previous holder has paid it. **Start a new session inside each lock**, which avoids all the following cases.

    The first guard with a token reloads the cached columns of the session's unmodified objects, so check conditions and
    compute new values after it. It flushes and expires nothing. An object that you add or merge after the guard is not
    reloaded, and causes no warning, so query it again instead. A change that the session has flushed before the guard,
    also through autoflush, has already overwritten the row, and the guard cannot detect that.

    The guard only compares the data that it cannot reload safely, and raises `UnusableFence` if that differs from the
    database: a loaded collection or reference, a mutable value such as JSON, a version counter, a column of a modified
    object, or the deleted row of an unmodified one. It cannot distinguish another holder's write from your own edit in
    place, or from a collection that was loaded with a filter, so those raise too.

    A modified object causes a `TicketWarning`, and so does data that the guard cannot compare:

    - SQL expressions such as a `column_property`, and objects that have an `identity_token`.
    - Every object of a session in which a query had another `schema_translate_map` than the guarded connection. Set the map
      on the engine or the connection instead. The guard detects this only if this module was imported before that query,
      and not lazily.

    To reload and compare nothing, pass `session.connection()`. Do that if you compare a version column yourself, or load
    objects from outside their mapped table, as with `from_statement`. The guard cannot detect either, so it logs each
    attribute that it changes, once.
    """
    _warn(_guard(session() if isinstance(session, scoped_session) else session, ticket, table))


def _guard(session: Session | Connection, ticket: Claims, table: str) -> set[str]:
    """Returns descriptions of the data that can still be stale."""
    connection = session.connection() if isinstance(session, Session) else session
    if hasattr(connection, "run_sync") or not (hasattr(connection, "dialect") and hasattr(connection, "execute")):
        raise unsupported(session, "a blocking SQLAlchemy session or connection")
    check = Check(connection.dialect.name, ":name", ticket, table, _in_transaction(connection))
    # Equal for two guards of the same tokens against the same table.
    claims: set[object] = {table}
    try:
        for statement in check:
            if statement.parameters:
                claims.add(statement.values)
            try:
                result = connection.execute(text(statement.sql), dict(statement.parameters))
                check.record(result.all() if statement.returns_row else ())
            except Exception as error:
                check.fail(error)
        findings = Reloader.of(session).reload(session, claims) if isinstance(session, Session) else Findings()
        if findings.stale:
            key, token = first_lock(ticket)
            cause = f"this session has data that differs from the database: {', '.join(sorted(findings.stale))}"
            raise UnusableFence(f"lock {key!r}: {cause}; {_REMEDY}", key=key, token=token)
    except FencingError:
        session.rollback()
        raise
    return findings.doubtful


def _warn(stale: set[str]) -> None:
    if stale:
        # Without keys or IDs, so that each call site warns once.
        cause = f"the guard cannot reload {', '.join(sorted(stale))}, which can lack the previous holder's writes"
        warnings.warn(f"{cause}: {_REMEDY}", TicketWarning, stacklevel=3)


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
    if not hasattr(current, "run_sync"):
        raise unsupported(current, "an async SQLAlchemy session or connection")
    _warn(await current.run_sync(lambda inner: _guard(inner, ticket, table)))
