"""The guard for any PostgreSQL library, and the errors that point to it."""

import asyncio
import contextlib
import doctest
import warnings
from collections.abc import Callable
from typing import Any

import asyncpg  # type: ignore[import-untyped, unused-ignore]
import psycopg
import pytest
import ticketing
from fences import OTHER, Database, FakeTicket
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from ticketing import fencing
from ticketing.fencing import sqlalchemy as orm

pytestmark = pytest.mark.parametrize("bare", ["postgresql"], indirect=True)

REJECTIONS = [(FakeTicket(1), fencing.StaleToken), (FakeTicket(1, domain=OTHER), fencing.ForeignDomain), (FakeTicket(-1), ValueError)]


def test_blocking_library(database: Database) -> None:
    def guard(db: Any, ticket: FakeTicket) -> None:
        fencing.guard_postgres(lambda sql, values: db.execute(sql, values).fetchall(), ticket, placeholder="%s")

    db = database.connect()
    guard(db, FakeTicket(9))
    db.commit()
    for ticket, error in REJECTIONS:
        db.execute("UPDATE seats SET buyer = 'too late'")
        with pytest.raises(error):
            guard(db, ticket)
        db.commit()
    with pytest.raises(fencing.NoTransaction):
        guard(database.connect(autocommit=True), FakeTicket(9))
    assert (database.buyer(), database.mark()) == ("nobody", 9)


def test_asyncpg(database: Database, broker: ticketing.TicketBroker) -> None:
    recipe = dict(vars(fencing))
    (example,) = doctest.DocTestParser().get_examples(fencing.guard_postgres_async.__doc__ or "")
    exec(example.source, recipe)

    async def guard(db: Any, ticket: FakeTicket) -> None:
        await fencing.guard_postgres_async(lambda sql, values: db.fetch(sql, *values), ticket)

    async def main() -> None:
        async with asyncpg.create_pool(database.url, min_size=1) as pool:
            await recipe["sell"](broker, pool, "Ada")
            await pool.execute("UPDATE ticketing_fence SET domain = $1", FakeTicket(1).domain)
            for ticket, error in REJECTIONS:
                async with pool.acquire() as db, db.transaction():
                    await db.execute("UPDATE seats SET buyer = 'too late'")
                    with pytest.raises(error):
                        await guard(db, ticket)
            with pytest.raises(fencing.NoTransaction):
                await guard(pool, FakeTicket(1))
            with pytest.raises(TypeError, match="guard_postgres_async"):
                fencing.guard_postgres(lambda sql, values: pool.fetch(sql, *values), FakeTicket(1))
            with pytest.raises(TypeError, match="list of the statement's rows"):
                await fencing.guard_postgres_async(lambda sql, values: pool.fetchrow(sql, *values), FakeTicket(1))

    asyncio.run(main())
    assert database.buyer() == "Ada"


def test_cancelled_guard_aborts_the_transaction(database: Database) -> None:
    async def main() -> None:
        async with asyncpg.create_pool(database.url, min_size=1) as pool, pool.acquire() as db, db.transaction():

            async def execute(sql: str, values: tuple[Any, ...]) -> Any:
                rows = await db.fetch(sql, *values)
                # Like a timeout that expires too late for the driver to cancel the statement.
                guard.cancel()
                await asyncio.sleep(0)
                return rows

            await db.execute("UPDATE seats SET buyer = 'unfenced'")
            guard: asyncio.Task[None] = asyncio.create_task(fencing.guard_postgres_async(execute, FakeTicket(1)))
            with pytest.raises(asyncio.CancelledError):
                await guard

    asyncio.run(main())
    assert database.buyer() == "nobody"


def test_each_wrong_guard_names_the_others(database: Database) -> None:
    async def main() -> None:
        guards: list[Callable[..., Any]] = [fencing.guard, fencing.guard_async, orm.guard, orm.guard_async]
        engine = create_async_engine(database.sqlalchemy)
        async with (
            asyncpg.create_pool(database.url, min_size=1) as pool,
            pool.acquire() as other,
            await psycopg.AsyncConnection.connect(database.url) as async_psycopg,
            engine.connect() as async_connection,
        ):
            for connection, right in [
                (database.connect(), guards[0]),
                (async_psycopg, guards[1]),
                (Session(), guards[2]),
                (AsyncSession(), guards[3]),
                (async_connection, guards[3]),
                *((it, None) for it in (other, pool, engine, create_engine("sqlite://"), database.connect().cursor(), None)),
            ]:
                for guard in guards:
                    if guard is not right:
                        with pytest.raises(TypeError, match="guard_postgres"):
                            await guard(connection, FakeTicket(1))
        await engine.dispose()

    asyncio.run(main())


@pytest.mark.parametrize("action", ["always", "error"])
@pytest.mark.parametrize("name", ["guard", "guard_async", "guard_postgres", "guard_postgres_async"])
def test_rejection_in_a_savepoint_warns(database: Database, name: str, action: Any) -> None:
    async def main() -> None:
        async with contextlib.AsyncExitStack() as stack:
            db: Any
            if is_async := name.endswith("async"):
                db = await stack.enter_async_context(await psycopg.AsyncConnection.connect(database.url))
            else:
                db = database.connect()

            async def fetch(sql: str, values: Any) -> Any:
                return await (await db.execute(sql, values)).fetchall()

            execute = fetch if is_async else lambda sql, values: db.execute(sql, values).fetchall()
            target, options = (execute, {"placeholder": "%s"}) if "postgres" in name else (db, {})
            with warnings.catch_warnings(record=True) as caught, pytest.raises(psycopg.errors.InFailedSqlTransaction):
                warnings.simplefilter(action)
                async with contextlib.AsyncExitStack() as nested:
                    for _ in range(2):
                        await nested.enter_async_context(db.transaction()) if is_async else nested.enter_context(db.transaction())
                    with pytest.raises(fencing.StaleToken if action == "always" else ticketing.TicketWarning):
                        await getattr(fencing, name)(target, FakeTicket(1), **options)
                    await db.execute("UPDATE seats SET buyer = 'too late'")
            if action == "always":
                assert [(it.filename, "savepoint" in str(it.message)) for it in caught] == [(__file__, True)]

    with database.connect() as newer:
        fencing.guard(newer, FakeTicket(9))
    asyncio.run(main())
