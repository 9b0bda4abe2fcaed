"""Fencing on PostgreSQL with any driver, through a function that executes a statement."""

import inspect
import warnings
from asyncio import CancelledError
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Literal, cast

from .._errors import TicketWarning
from ._check import ABORT, SAVEPOINT_PROBE, TABLE, Check, Claims
from ._errors import FencingError

#: Without the key, so that each call site warns once.
_NESTED_GUARD = (
    "a guard was rejected in a savepoint, so the outer transaction can still commit: "
    "call the guard in the outermost transaction"
)


def guard_postgres(
    execute: Callable[[str, tuple[Any, ...]], Sequence[Any]],
    ticket: Claims,
    *,
    table: str = TABLE,
    placeholder: Literal["$1", "%s"] = "$1",
) -> None:
    """Like `guard`, for any PostgreSQL library.

    `execute(sql, values)` runs one statement in the open transaction, and returns the list of its rows, as sequences
    or mappings. `placeholder` is the library's parameter style. All values are strings.

    Raises the errors of `guard`, including `NoTransaction` if the statements do not share a transaction. An error
    aborts the transaction, so it cannot commit even if the error is caught. That requires an `execute` that works and
    uses the transaction. Guard in the outermost transaction, because a rollback to a savepoint undoes the abort.
    A rejection in a savepoint emits a `TicketWarning`.
    """
    _check_callable(execute)
    try:
        check = Check("postgresql", placeholder, ticket, table, None)
        for statement in check:
            check.record(_rows(execute(statement.sql, statement.values)))
    except Exception as error:
        abort(lambda sql: _rows(execute(sql, ())), isinstance(error, FencingError), stacklevel=3)
        raise


async def guard_postgres_async(
    execute: Callable[[str, tuple[Any, ...]], Awaitable[Sequence[Any]]],
    ticket: Claims,
    *,
    table: str = TABLE,
    placeholder: Literal["$1", "%s"] = "$1",
) -> None:
    """Like `guard_postgres`, for an async library. With asyncpg:

    >>> async def sell(broker, pool, buyer):
    ...     async with broker.hold("seat:12") as ticket, pool.acquire() as db, db.transaction():
    ...         await guard_postgres_async(lambda sql, values: db.fetch(sql, *values), ticket)
    ...         await db.execute("UPDATE seats SET buyer = $1 WHERE id = 12", buyer)
    """
    _check_callable(execute)
    try:
        check = Check("postgresql", placeholder, ticket, table, None)
        for statement in check:
            result = cast("object", execute(statement.sql, statement.values))
            if not inspect.isawaitable(result):
                raise TypeError("execute returned no awaitable: use guard_postgres with a blocking library")
            check.record(_rows(await result))
    except (Exception, CancelledError) as error:
        # The caller can catch its own timeout, and a cancellation does not always fail the statement.
        await abort_async(lambda sql: execute(sql, ()), isinstance(error, FencingError))
        raise


def abort(execute: Callable[[str], object], can_probe: bool, stacklevel: int) -> None:
    """Aborts the transaction, and warns if only a savepoint is affected. After a driver error, any probe would fail."""
    try:
        if can_probe:
            execute(SAVEPOINT_PROBE)
    except Exception:
        warnings.warn(_NESTED_GUARD, TicketWarning, stacklevel=stacklevel)
    finally:
        with suppress(Exception):
            execute(ABORT)


async def abort_async(execute: Callable[[str], Awaitable[object]], can_probe: bool) -> None:
    try:
        if can_probe:
            await execute(SAVEPOINT_PROBE)
    except Exception:
        warnings.warn(_NESTED_GUARD, TicketWarning, stacklevel=3)
    finally:
        with suppress(Exception):
            await execute(ABORT)


def _check_callable(execute: object) -> None:
    if not callable(execute):
        raise TypeError(f"execute must be a function of (sql, values), not {type(execute).__qualname__}")


def _rows(result: object) -> Sequence[Any]:
    """Every query returns one row. The fence would report any other result as a missing table."""
    kind = type(result).__qualname__
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("execute returned a coroutine: await it, and use guard_postgres_async")
    if isinstance(result, Sequence) and len(rows := cast("Sequence[object]", result)) == 1:
        return rows
    raise TypeError(f"execute must return the list of the statement's rows, but its {kind} is not such a list")
