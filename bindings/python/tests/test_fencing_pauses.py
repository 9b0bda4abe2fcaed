"""On PostgreSQL, a guard waits in arrival order and for a bounded time, and ends no other transaction."""

import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import psycopg
import pytest
from fences import DOMAIN, OTHER, Database, FakeTicket, port
from support import TIMEOUT, block
from test_fencing_shares import PERMIT, READER, Holder, wait_for_blocked
from ticketing import fencing

pytestmark = pytest.mark.parametrize("bare", ["postgresql"], indirect=True)

PAGE = "docs/reference/fence-table.md"


@contextmanager
def background(database: Database) -> Iterator[ThreadPoolExecutor]:
    """Runs guards concurrently. A guard that still waits at the end is terminated, so that a failed test does not hang."""
    with ThreadPoolExecutor(20) as pool:
        try:
            yield pool
        finally:
            others = "datname = current_database() AND pid <> pg_backend_pid()"
            database.run(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")


def connect(database: Database, lock_timeout: str) -> Any:
    connection = database.connect()
    connection.execute(f"SET lock_timeout = '{lock_timeout}'")
    connection.commit()
    return connection


def guard(connection: Any, claims: Any, table: str = "ticketing_fence") -> Any:
    fencing.guard(connection, claims, table=table)
    return connection


def guard_by_hand(connection: Any, ticket: FakeTicket, table: str = "ticketing_fence") -> Any:
    upsert = block(PAGE, "sql", "pg_advisory_xact_lock").replace("ticketing_fence", table)
    upsert = upsert.replace(":key", f"'{ticket.key}'").replace(":domain", f"'{ticket.domain}'")
    if int(connection.execute(upsert.replace(":token", str(ticket.token))).fetchone()[1]) != ticket.token:
        raise ValueError("stale token")
    return connection


@pytest.mark.parametrize(("setting", "limit_secs"), [("0", 50), ("1s", 1)])
def test_every_wait_times_out_and_ends_no_transaction(database: Database, setting: str, limit_secs: int) -> None:
    successor = FakeTicket(20)
    cases: list[tuple[Callable[[Any, str], object], object]] = [
        (lambda db, table: guard(db, FakeTicket(7), table), successor),
        (lambda db, table: guard(db, FakeTicket(7), table), [FakeTicket(20, "free"), successor]),
        (lambda db, table: guard(db, FakeTicket(7), table), FakeTicket(20, domain=OTHER)),
        (lambda db, table: guard(db, Holder("a", 10, 10, 0, READER).claim(), table), Holder("a", 11, 10, 1, READER).claim()),
        (lambda db, table: guard(db, Holder("a", 11, 10, 1, PERMIT).claim(), table), Holder("a", 12, 10, 1, PERMIT).claim()),
        (lambda db, table: guard_by_hand(db, FakeTicket(7), table), successor),
        # Like a guard of 0.8.0, these do not take the advisory lock.
        (lambda db, table: db.execute(f"UPDATE {table} SET token = 7"), successor),
        (lambda db, table: db.execute(f"UPDATE {table} SET token = 7"), [FakeTicket(20, "free"), successor]),
        (lambda db, table: db.execute(f"DELETE FROM {table}"), successor),
        (lambda db, table: db.execute(f"LOCK TABLE {table} IN EXCLUSIVE MODE"), successor),
        (lambda db, table: db.execute(f"LOCK TABLE {table}"), successor),
    ]
    holders = {f"fence_{index}": database.connect() for index in range(len(cases))}
    for (table, holder), (hold, _) in zip(holders.items(), cases, strict=True):
        database.run(fencing.schema("postgresql", table=table), f"INSERT INTO {table} VALUES ('seat:12', '{DOMAIN}', 1)")
        hold(holder, table)

    def wait(table: str, claims: object) -> float:
        connection, start = connect(database, setting), time.monotonic()
        # A guard that ignored the setting would fail with another error.
        connection.execute(f"SET statement_timeout = '{limit_secs + 40}s'")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            guard(connection, claims, table)
        return time.monotonic() - start

    with background(database) as pool:
        assert min(pool.map(wait, holders, [claims for _, claims in cases], timeout=limit_secs + TIMEOUT)) >= limit_secs
        for holder in holders.values():
            assert holder.execute("SELECT 1").fetchone() == (1,)


@pytest.mark.parametrize(
    ("statement", "inside", "after"),
    [("SELECT", "0", "0"), ("SET LOCAL lock_timeout = '3s'", "3s", "0"), ("SET lock_timeout = '50s'", "50s", "50s")],
)
def test_settings_are_left_as_they_were(database: Database, statement: str, inside: str, after: str) -> None:
    connection, settings = database.connect(), "SELECT name, setting FROM pg_settings"
    # PostgreSQL switches to a generic plan once psycopg has prepared a statement and run it five times.
    for _ in range(12):
        connection.execute(statement)
        before = connection.execute(settings).fetchall()
        for keys in ("a", "bc"):
            guard(connection, [FakeTicket(1, key) for key in keys])
            assert connection.execute(settings).fetchall() == before
        assert connection.execute("SHOW lock_timeout").fetchone() == (inside,)
        connection.commit()
        assert connection.execute("SHOW lock_timeout").fetchone() == (after,)


def test_successive_holders_pass_in_arrival_order(database: Database) -> None:
    guards = [guard, guard_by_hand, lambda db, ticket: guard(db, ticket, "public.ticketing_fence")]
    guard(database.connect(), FakeTicket(1)).commit()
    first = guard(database.connect(), FakeTicket(1))
    with background(database) as pool:
        waiters = []
        for token in range(2, 14):
            waiters.append(pool.submit(lambda it: guards[it % 3](database.connect(), FakeTicket(it)).commit(), token))
            wait_for_blocked(database, len(waiters))
        assert database.query("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'") == (12,)
        first.commit()
        # In any other order, one of them would be stale.
        assert [waiter.exception(TIMEOUT) for waiter in waiters] == [None] * 12


@pytest.mark.parametrize("statement", ["DELETE FROM ticketing_fence", "LOCK TABLE ticketing_fence IN EXCLUSIVE MODE", None])
def test_documented_query_finds_the_blocker(database: Database, statement: str | None) -> None:
    guard(database.connect(), FakeTicket(7)).commit()
    database.connect().execute("SELECT FROM ticketing_fence")
    blocker, waiter = database.connect(), database.connect()
    if statement is None:
        guard(blocker, FakeTicket(7))
    else:
        blocker.execute(statement)
    with background(database) as pool:
        pool.submit(guard, waiter, FakeTicket(8))
        wait_for_blocked(database, 1)
        rows = database.connect().execute(block(PAGE, "sql", "pg_blocking_pids")).fetchall()
        assert [row[:2] for row in rows] == [(blocker.info.backend_pid, []), (waiter.info.backend_pid, [blocker.info.backend_pid])]


def test_two_tables_do_not_block_each_other(database: Database) -> None:
    database.run("CREATE SCHEMA tenant", *(fencing.schema("postgresql", table=it) for it in ("other", "tenant.ticketing_fence")))
    connection = connect(database, "1ms")
    # The prepared statement must follow the search path.
    for _ in range(12):
        guard(connection, FakeTicket(1)).commit()
    guard(database.connect(), FakeTicket(1))
    guard(connection, FakeTicket(1), "other")
    connection.execute("SET LOCAL search_path = tenant")
    guard(connection, FakeTicket(1)).commit()
    with pytest.raises(psycopg.errors.LockNotAvailable):
        guard(connection, FakeTicket(1))


def test_keys_with_an_equal_short_hash_do_not_block_each_other(database: Database) -> None:
    keys = "SELECT 'order:' || n FROM generate_series(1, 400000) n"
    pair = database.query(f"SELECT min(key), max(key) FROM ({keys}) AS keys (key) GROUP BY hashtext(key) HAVING count(*) > 1")
    holder = guard(database.connect(), FakeTicket(7, pair[0]))
    guard(connect(database, "1ms"), FakeTicket(8, pair[1])).commit()
    holder.commit()
    assert database.query("SELECT count(*) FROM ticketing_fence") == (2,)


def test_pgbouncer_sees_no_session_state(database: Database) -> None:
    def pooled() -> Any:
        url = f"postgresql://test@127.0.0.1:{port('pgbouncer')}/{database.location}"
        database.connections.append(psycopg.connect(url, prepare_threshold=None))
        return database.connections[-1]

    holder = guard(pooled(), FakeTicket(7))
    with background(database) as pool:
        waiter = pool.submit(guard, pooled(), FakeTicket(8))
        wait_for_blocked(database, 1)
        holder.commit()
        waiter.result(TIMEOUT).commit()
        # These transactions are open together, so they cover both server connections.
        for connection in (pooled(), pooled()):
            assert connection.execute("SHOW lock_timeout").fetchone() == ("0",)
        assert database.query("SELECT count(*) FROM pg_locks JOIN pg_database ON database = oid WHERE locktype = 'advisory' AND datname = current_database()") == (0,)


@pytest.mark.parametrize(("first_keys", "later_keys"), [(1, 1), (2, 256)])
def test_guard_needs_two_constant_statements(database: Database, first_keys: int, later_keys: int) -> None:
    def statements(connection: Any, token: int, keys: int) -> list[str]:
        executed = []

        def execute(sql: str, values: Any) -> Any:
            executed.append(sql)
            return connection.execute(sql, values).fetchall()

        fencing.guard_postgres(execute, [FakeTicket(token, f"seat:{it}") for it in range(keys)], placeholder="%s")
        return executed

    first = database.connect()
    uncontended = statements(first, 7, first_keys)
    assert len(uncontended) == 2
    with background(database) as pool:
        waiter = pool.submit(statements, database.connect(), 8, later_keys)
        wait_for_blocked(database, 1)
        first.commit()
        assert waiter.result(TIMEOUT) == uncontended


def test_guard_needs_neither_plpgsql_nor_a_privilege(database: Database) -> None:
    role = f"shop_{uuid.uuid4().hex}"
    database.run("DROP EXTENSION plpgsql", f"CREATE ROLE {role}", f"GRANT SELECT, INSERT, UPDATE ON ticketing_fence TO {role}")
    holder, connection = guard(database.connect(), FakeTicket(8)), database.connect()
    connection.execute(f"SET ROLE {role}")

    def execute(sql: str, values: Any) -> Any:
        return connection.execute(sql, values).fetchall()

    with background(database) as pool:
        stale = pool.submit(fencing.guard_postgres, execute, FakeTicket(7), placeholder="%s")
        wait_for_blocked(database, 1)
        holder.commit()
        assert isinstance(stale.exception(TIMEOUT), fencing.StaleToken)
        assert connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR
