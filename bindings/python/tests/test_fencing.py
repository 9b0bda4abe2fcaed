"""The fence, in front of each driver and library, on real databases."""

from __future__ import annotations

import copy
import pickle
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import psycopg
import psycopg.rows
import psycopg2
import psycopg2.extras
import pymysql
import pymysql.cursors
import pytest
import sqlalchemy
import sqlalchemy.orm
import ticketing.fencing.sqlalchemy
from fences import DOMAIN, OTHER, Database, Shown
from support import PATIENCE, block, on_threads
from ticketing import fencing
from ticketing.fencing._dialects import POSTGRESQL
from ticketing.fencing._rule import steps

MOST = 2**64 - 1


def write(connection: Any, buyer: str) -> None:
    connection.cursor().execute(f"UPDATE seats SET buyer = '{buyer}' WHERE id = 12")


def sell(database: Database, shown: Shown, buyer: str) -> None:
    connection = database.connect()
    fencing.guard(connection, shown)
    write(connection, buyer)
    connection.commit()


def test_only_a_lesser_token_is_refused(database: Database) -> None:
    sell(database, Shown(7), "a")
    sell(database, Shown(7), "the same holder again")
    sell(database, Shown(9), "b")
    connection = database.connect()
    with pytest.raises(fencing.StaleToken) as caught:
        fencing.guard(connection, Shown(8))
    assert (caught.value.key, caught.value.token, caught.value.seen) == ("seat:12", 8, 9)
    assert (database.buyer(), database.mark()) == ("b", 9)
    # Another lock has a fence of its own, whatever its name.
    for key in ("seat:13", "SEAT:12", "seat:12\x01", "sitz:12 é".replace(" ", "\xa0"), "k" * 128):
        fencing.guard(connection, Shown(1, key))
    connection.commit()
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (6,)


def test_what_was_written_before_the_guard_is_rolled_back_too(database: Database) -> None:
    sell(database, Shown(9), "b")
    connection = database.connect()
    write(connection, "too late")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, Shown(8))
    connection.commit()
    assert database.buyer() == "b"


@pytest.mark.parametrize("edge", [2**53, 2**63 - 1, 2**63, MOST - 1])
def test_every_number_of_64_bits_counts(database: Database, edge: int) -> None:
    sell(database, Shown(edge), "a")
    sell(database, Shown(edge + 1), "b")
    for late in (0, 9, edge - 1, edge):
        with pytest.raises(fencing.StaleToken) as caught:
            sell(database, Shown(late), "too late")
        assert (caught.value.token, caught.value.seen) == (late, edge + 1)
    assert (database.buyer(), database.mark()) == ("b", edge + 1)


@pytest.mark.parametrize("token", [1, MOST])
def test_another_domain_is_refused_and_not_compared(database: Database, token: int) -> None:
    sell(database, Shown(9), "b")
    with pytest.raises(fencing.ForeignDomain, match="docs/fencing.md") as caught:
        sell(database, Shown(token, domain=OTHER), "of elsewhere")
    assert (caught.value.domain, caught.value.seen_domain, caught.value.key) == (OTHER, DOMAIN, "seat:12")
    assert (database.buyer(), database.mark()) == ("b", 9)
    # As the page says that a fence moves; tokens of the old domain are refused from then on.
    move = block("docs/fencing.md", "sql", "NEW DOMAIN")
    database.run(move.replace("NEW DOMAIN", OTHER).replace("OLD DOMAIN", DOMAIN))
    sell(database, Shown(3, domain=OTHER), "c")
    with pytest.raises(fencing.ForeignDomain):
        sell(database, Shown(10), "of the past")
    assert database.buyer() == "c"


def test_a_table_that_is_missing_is_told_with_the_cure(bare: Database) -> None:
    connection = bare.connect()
    with pytest.raises(fencing.UnusableFence, match="there is no fence table") as caught:
        fencing.guard(connection, Shown(1))
    cure = str(caught.value).partition("\n")[2]
    assert cure == fencing.schema(bare.name)
    bare.run(cure)
    fencing.guard(connection, Shown(1))
    connection.commit()
    assert bare.mark() == 1


WRONG = {
    "postgresql": {
        "signed": "lock_key text PRIMARY KEY, domain text NOT NULL, token bigint NOT NULL",
        "float": "lock_key text PRIMARY KEY, domain text NOT NULL, token double precision NOT NULL",
        "short": "lock_key text PRIMARY KEY, domain text NOT NULL, token numeric(19, 0) NOT NULL",
        "keyless": "lock_key text NOT NULL, domain text NOT NULL, token numeric(20, 0) NOT NULL",
        "wide key": "lock_key text, domain text, token numeric(20, 0), PRIMARY KEY (lock_key, domain)",
        "incomplete": "lock_key text PRIMARY KEY, token numeric(20, 0) NOT NULL",
    },
    "mysql": {
        "signed": "lock_key varbinary(128) PRIMARY KEY, domain char(32), token bigint NOT NULL",
        "float": "lock_key varbinary(128) PRIMARY KEY, domain char(32), token double NOT NULL",
        "folding": "lock_key varchar(128) PRIMARY KEY, domain char(32), token bigint unsigned NOT NULL",
        "short": "lock_key varbinary(64) PRIMARY KEY, domain char(32), token bigint unsigned NOT NULL",
        "keyless": "lock_key varbinary(128), domain char(32), token bigint unsigned NOT NULL",
        "wide key": "lock_key varbinary(128), domain char(32), token bigint unsigned, PRIMARY KEY (lock_key, domain)",
        "incomplete": "lock_key varbinary(128) PRIMARY KEY, token bigint unsigned NOT NULL",
    },
    "sqlite": {
        "signed": "lock_key TEXT PRIMARY KEY, domain TEXT, token INTEGER NOT NULL",
        "float": "lock_key TEXT PRIMARY KEY, domain TEXT, token REAL NOT NULL",
        "keyless": "lock_key TEXT, domain TEXT, token TEXT NOT NULL",
        "wide key": "lock_key TEXT, domain TEXT, token TEXT, PRIMARY KEY (lock_key, domain)",
        "incomplete": "lock_key TEXT PRIMARY KEY, token TEXT NOT NULL",
    },
}


@pytest.mark.parametrize(
    ("bare", "wrong"), [(name, wrong) for name, wrongs in WRONG.items() for wrong in wrongs], indirect=["bare"]
)
def test_a_table_that_cannot_hold_every_token_is_refused(bare: Database, wrong: str) -> None:
    bare.run(f"CREATE TABLE ticketing_fence ({WRONG[bare.name][wrong]})")
    refuses_the_table(bare)


@pytest.mark.parametrize("bare", ["postgresql", "mysql"], indirect=True)
def test_a_table_that_a_crash_empties_is_refused(bare: Database) -> None:
    create = fencing.schema(bare.name)
    unlogged = create.replace("CREATE TABLE", "CREATE UNLOGGED TABLE")
    bare.run(unlogged if bare.name == "postgresql" else create.replace("InnoDB", "MyISAM"))
    # MyISAM has no transactions, so the mark of this ticket stays. It is a true one.
    refuses_the_table(bare, marks=0 if bare.name == "postgresql" else 1)


def refuses_the_table(database: Database, marks: int = 0) -> None:
    connection = database.connect()
    write(connection, "unfenced")
    with pytest.raises(fencing.UnusableFence, match="must be as this makes it"):
        fencing.guard(connection, Shown(1))
    connection.commit()
    assert database.buyer() == "nobody"
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (marks,)


class AsMySql8(pymysql.cursors.Cursor):
    """Makes MariaDB read a table of InnoDB where MySQL 8 does: it keeps what it knows of tables in such ones."""

    def execute(self, query: str, args: Any = None) -> int:
        if "information_schema" in query:
            super().execute("SELECT * FROM seats")
            self.fetchall()
        return super().execute(query, args)


def test_the_next_holder_sees_what_the_last_one_wrote(database: Database) -> None:
    first, second = database.connect(), database.connect()
    if database.name == "mysql":
        second.cursorclass = AsMySql8
    fencing.guard(first, Shown(7))
    write(first, "the last one")
    begun = threading.Event()

    def next_holder(_: int) -> str:
        begun.set()
        fencing.guard(second, Shown(9))
        cursor = second.cursor()
        cursor.execute("SELECT buyer FROM seats WHERE id = 12")
        return str(cursor.fetchone()[0])

    [seen] = on_threads(1, next_holder)
    begun.wait()
    # Whether it waits already or not: it must see the same.
    time.sleep(0.3)
    assert not seen.done()
    first.commit()
    assert seen.result(PATIENCE) == "the last one"


def test_an_error_of_the_driver_is_passed_on(database: Database) -> None:
    first, second = database.connect(), database.connect()
    fencing.guard(first, Shown(7))
    impatient = {
        "postgresql": "SET lock_timeout = 100",
        "mysql": "SET innodb_lock_wait_timeout = 1",
        "sqlite": "PRAGMA busy_timeout = 100",
    }
    second.cursor().execute(impatient[database.name])
    with pytest.raises((psycopg.errors.LockNotAvailable, pymysql.OperationalError, sqlite3.OperationalError)):
        fencing.guard(second, Shown(9))


def test_without_a_transaction_nothing_is_fenced(database: Database) -> None:
    connection = database.connect(autocommit=True)
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, Shown(1))
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (0,)
    connection.cursor().execute("BEGIN")
    fencing.guard(connection, Shown(2))
    write(connection, "a")
    connection.cursor().execute("ROLLBACK")
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (0,)
    assert database.buyer() == "nobody"


def test_the_table_may_have_another_name(bare: Database) -> None:
    bare.run(fencing.schema(bare.name, table="fences"))
    connection = bare.connect()
    fencing.guard(connection, Shown(2), table="fences")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, Shown(1), table="fences")
    with pytest.raises(ValueError, match="named"):
        fencing.guard(connection, Shown(1), table="fences; DROP TABLE seats")


@pytest.mark.parametrize(
    "shown",
    [
        Shown(-1), Shown(2**64), Shown(True), Shown("7"), Shown(7.0), Shown(7, ""), Shown(7, "k" * 129),  # type: ignore[arg-type]
        Shown(7, "é" * 65), Shown(7, domain=None), Shown(7, domain=""), Shown(7, domain="F" * 32), Shown(7, domain=b"0" * 32),  # type: ignore[arg-type]
    ],
    ids=repr,
)
def test_what_is_no_ticket_is_refused(new_database: Callable[[str], Database], shown: Shown) -> None:
    with pytest.raises(ValueError):
        fencing.guard(new_database("sqlite").connect(), shown)


def test_a_stranger_is_no_connection() -> None:
    with pytest.raises(TypeError, match="sqlite3, psycopg"):
        fencing.guard(object(), Shown(1))  # type: ignore[arg-type]


def test_rows_may_come_in_any_form(database: Database) -> None:
    connection = database.connect()
    if database.name == "postgresql":
        factories: list[Any] = [psycopg.rows.dict_row, psycopg.rows.scalar_row, psycopg.rows.namedtuple_row]
    elif database.name == "mysql":
        factories = [pymysql.cursors.DictCursor, pymysql.cursors.SSDictCursor]
    else:
        connection.text_factory = bytes
        factories = [sqlite3.Row, lambda cursor, row: {column[0]: value for column, value in zip(cursor.description, row)}]
    for token, factory in enumerate(factories, 5):
        setattr(connection, "cursorclass" if database.name == "mysql" else "row_factory", factory)
        fencing.guard(connection, Shown(token))
        with pytest.raises(fencing.StaleToken, match=f"{token} was here"):
            connection.commit()
            fencing.guard(connection, Shown(1))


def test_in_a_block_of_psycopg_nothing_can_be_written_after_a_refusal(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"), "CREATE TABLE seats (id integer, buyer text)")
    sell(database, Shown(9), "b")
    connection = database.connect(autocommit=True)
    with suppress(psycopg.errors.InFailedSqlTransaction), connection.transaction():
        with pytest.raises(fencing.StaleToken):
            fencing.guard(connection, Shown(8))
        connection.execute("INSERT INTO seats VALUES (12, 'kept the error')")
    assert database.ask("SELECT count(*) FROM seats") == (0,)
    with pytest.raises(fencing.StaleToken), connection.transaction():
        fencing.guard(connection, Shown(8))
    with connection.transaction():
        fencing.guard(connection, Shown(10))
    assert database.mark() == 10


def test_psycopg2(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"))
    connection = psycopg2.connect(database.url, cursor_factory=psycopg2.extras.RealDictCursor)
    fencing.guard(connection, Shown(MOST))
    connection.commit()
    with pytest.raises(fencing.StaleToken) as caught, connection:
        fencing.guard(connection, Shown(MOST - 1))
    assert caught.value.seen == MOST
    connection.autocommit = True
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, Shown(MOST))
    connection.close()


def test_a_database_whose_driver_cannot_tell_is_asked_for_the_transaction() -> None:
    """As behind a pooler that hands each statement to another connection."""
    asking = steps(POSTGRESQL, Shown(7), fencing.TABLE, None)
    next(asking)
    asking.send((POSTGRESQL.storage, POSTGRESQL.columns[0], "1000"))
    with pytest.raises(fencing.NoTransaction, match="of its own"):
        asking.send((DOMAIN, f"{7:020}", "1001"))


async def test_psycopg_with_asyncio(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"), "CREATE TABLE seats (id integer, buyer text)")
    async with await psycopg.AsyncConnection.connect(database.url) as connection:
        await fencing.guard_async(connection, Shown(9))
        await connection.execute("INSERT INTO seats VALUES (12, 'b')")
        await connection.commit()
        with pytest.raises(fencing.StaleToken) as caught:
            await fencing.guard_async(connection, Shown(MOST - 1, "other"))
            await fencing.guard_async(connection, Shown(8))
        assert caught.value.seen == 9
        with pytest.raises(fencing.StaleToken):
            async with connection.transaction():
                await fencing.guard_async(connection, Shown(8))
        assert connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        await connection.set_autocommit(True)
        with pytest.raises(fencing.NoTransaction):
            await fencing.guard_async(connection, Shown(10))
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (1,)


def test_sqlalchemy(database: Database) -> None:
    engine = sqlalchemy.create_engine(database.sqlalchemy)
    update = sqlalchemy.text("UPDATE seats SET buyer = :buyer WHERE id = 12")
    guard = ticketing.fencing.sqlalchemy.guard
    with sqlalchemy.orm.Session(engine) as session, session.begin():
        guard(session, Shown(2**63))
        session.execute(update, {"buyer": "b"})
    assert (database.buyer(), database.mark()) == ("b", 2**63)
    with pytest.raises(fencing.StaleToken) as caught, sqlalchemy.orm.Session(engine) as session, session.begin():
        session.execute(update, {"buyer": "too late"})
        guard(session, Shown(2**63 - 1))
    assert caught.value.seen == 2**63
    with sqlalchemy.orm.Session(engine) as session, pytest.raises(sqlalchemy.exc.InvalidRequestError), session.begin():
        with pytest.raises(fencing.ForeignDomain):
            guard(session, Shown(MOST, domain=OTHER))
        session.execute(update, {"buyer": "kept the error"})
    with engine.begin() as connection:
        guard(connection, Shown(MOST))
        connection.execute(update, {"buyer": "c"})
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        with pytest.raises(fencing.NoTransaction):
            guard(connection, Shown(MOST))
    assert (database.buyer(), database.mark()) == ("c", MOST)
    engine.dispose()


@pytest.mark.parametrize("begins", ["the driver", "the program", "nobody"])
def test_who_begins_the_transactions_of_sqlite_under_sqlalchemy(
    new_database: Callable[[str], Database], begins: str
) -> None:
    database = new_database("sqlite")
    database.run(fencing.schema("sqlite"), "CREATE TABLE seats (id integer, buyer text)")
    engine = sqlalchemy.create_engine(database.sqlalchemy)

    @sqlalchemy.event.listens_for(engine, "connect")
    def connected(connection: sqlite3.Connection, _: object) -> None:
        if begins != "the driver":
            connection.isolation_level = None

    @sqlalchemy.event.listens_for(engine, "begin")
    def begun(connection: sqlalchemy.Connection) -> None:
        if begins == "the program":
            connection.exec_driver_sql("BEGIN IMMEDIATE")

    guard = ticketing.fencing.sqlalchemy.guard
    if begins == "nobody":
        with pytest.raises(fencing.NoTransaction), engine.begin() as connection:
            guard(connection, Shown(9))
        assert database.ask("SELECT count(*) FROM ticketing_fence") == (0,)
    else:
        with pytest.raises(ZeroDivisionError), engine.begin() as connection:
            guard(connection, Shown(9))
            raise ZeroDivisionError
        assert database.ask("SELECT count(*) FROM ticketing_fence") == (0,)
        with engine.begin() as connection:
            guard(connection, Shown(9))
        assert database.mark() == 9
    engine.dispose()


@pytest.mark.skipif(sys.version_info < (3, 12), reason="of Python 3.12")
def test_sqlalchemy_with_a_connection_that_commits_by_itself(new_database: Callable[[str], Database]) -> None:
    database = new_database("sqlite")
    database.run(fencing.schema("sqlite"))
    engine = sqlalchemy.create_engine(database.sqlalchemy, connect_args={"autocommit": True})
    with pytest.raises(fencing.NoTransaction), engine.begin() as connection:
        ticketing.fencing.sqlalchemy.guard(connection, Shown(9))
    assert database.ask("SELECT count(*) FROM ticketing_fence") == (0,)
    engine.dispose()


async def test_sqlalchemy_with_asyncio(new_database: Callable[[str], Database]) -> None:
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"))
    engine = create_async_engine(database.sqlalchemy)
    async with AsyncSession(engine) as session, session.begin():
        await ticketing.fencing.sqlalchemy.guard_async(session, Shown(9))
    with pytest.raises(fencing.StaleToken):
        async with AsyncSession(engine) as session, session.begin():
            await ticketing.fencing.sqlalchemy.guard_async(session, Shown(8))
    await engine.dispose()


@pytest.mark.skipif(sys.version_info < (3, 12), reason="of Python 3.12")
def test_sqlite_with_the_transactions_of_python_3_12(tmp_path: Any) -> None:
    connect: Any = sqlite3.connect
    connection = connect(tmp_path / "seats", autocommit=True)
    connection.execute(fencing.schema("sqlite"))
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, Shown(1))
    connection.autocommit = False
    fencing.guard(connection, Shown(1))
    connection.close()


def test_errors_cross_processes() -> None:
    stale = fencing.StaleToken(key="k", token=MOST - 1, seen=MOST)
    foreign = fencing.ForeignDomain(key="k", token=1, domain=DOMAIN, seen_domain=OTHER)
    plain = fencing.NoTransaction("none", key="k", token=1)
    for error in (stale, foreign, plain):
        for other in (pickle.loads(pickle.dumps(error)), copy.copy(error)):
            assert (type(other), vars(other), str(other)) == (type(error), vars(error), str(error))
    assert not issubclass(fencing.StaleToken, ticketing.TicketError)
