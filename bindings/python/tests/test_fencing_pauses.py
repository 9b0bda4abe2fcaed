"""On PostgreSQL, a guard terminates a paused transaction that it supersedes, and no other."""

import time
import uuid
from collections.abc import Iterator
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

GRACE_SECS = 10
#: Both halves of this token are negative as PostgreSQL integers, and its successor changes the upper half.
LARGE = 2**63 + 2**32 - 1


@contextmanager
def background(database: Database) -> Iterator[ThreadPoolExecutor]:
    """Runs guards concurrently, so that their 10 s overlap. A guard that still waits at the end is terminated."""
    with ThreadPoolExecutor(20) as pool:
        try:
            yield pool
        finally:
            others = "datname = current_database() AND pid <> pg_backend_pid()"
            database.run(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")


def guard(connection: Any, claims: Any) -> Any:
    fencing.guard(connection, claims)
    return connection


def assert_terminated(connection: Any) -> None:
    with pytest.raises(psycopg.Error):
        connection.commit()
    assert connection.broken


def test_successor_terminates_a_paused_holder(database: Database) -> None:
    cases = [
        (FakeTicket(7, "idle"), FakeTicket(8, "idle")),
        (FakeTicket(7, "unread"), FakeTicket(8, "unread")),
        (FakeTicket(LARGE, "large"), FakeTicket(LARGE + 1, "large")),
        ([FakeTicket(7, "m 1"), FakeTicket(99, "m 2")], [FakeTicket(9, "m 0"), FakeTicket(9, "m 1")]),
        (Holder("readers", 11, 10, 1, READER).claim(), FakeTicket(12, "readers")),
        (Holder("permits", 11, 10, 1, PERMIT).claim(), Holder("permits", 12, 10, 1, PERMIT).claim()),
    ]
    paused = [guard(database.connect(), claims) for claims, _ in cases]
    # The backend blocks while it sends this, so it is never idle.
    paused[1].pgconn.send_query(b"SELECT repeat('x', 1000) FROM generate_series(1, 1000000)")

    def succeed(claims: Any) -> float:
        connection, start = database.connect(), time.monotonic()
        connection.execute("SET lock_timeout = '1s'")
        guard(connection, claims)
        assert connection.execute("SHOW lock_timeout").fetchone() == ("1s",)
        connection.commit()
        return time.monotonic() - start

    with background(database) as pool:
        assert min(pool.map(succeed, [claims for _, claims in cases], timeout=TIMEOUT)) >= GRACE_SECS
        for connection in paused[:1] + paused[2:]:
            assert_terminated(connection)


def test_slow_transaction_that_is_not_superseded_survives(database: Database) -> None:
    cases = [
        (FakeTicket(7, "same"), FakeTicket(7, "same")),
        (FakeTicket(8, "stale"), FakeTicket(7, "stale")),
        (FakeTicket(LARGE + 1, "large"), FakeTicket(LARGE, "large")),
        ([FakeTicket(3, "m 1"), FakeTicket(9, "m 2")], FakeTicket(8, "m 2")),
        (Holder("readers", 10, 10, 0, READER).claim(), Holder("readers", 11, 10, 1, READER).claim()),
        (Holder("permits", 10, 10, 0, PERMIT).claim(), Holder("permits", 11, 10, 1, PERMIT).claim()),
        (Holder("bare", 12, 10, 2, READER).claim(), FakeTicket(11, "bare")),
        (FakeTicket(9, "twice"), FakeTicket(8, "twice")),
    ]
    slow = [database.connect() for _ in cases]
    guard(slow[-1], FakeTicket(7, "twice"))
    for connection, (claims, _) in zip(slow, cases, strict=True):
        guard(connection, claims)

    with background(database) as pool:
        waiters = [pool.submit(guard, database.connect(), claims) for _, claims in cases]
        wait_for_blocked(database, len(cases))
        # This termination shows that the other guards have waited long enough.
        guard(database.connect(), FakeTicket(1, "clock"))
        pool.submit(guard, database.connect(), FakeTicket(2, "clock")).result(TIMEOUT)
        assert not any(waiter.done() for waiter in waiters)
        for connection in slow:
            connection.commit()
        assert [isinstance(it.exception(TIMEOUT), fencing.StaleToken) for it in waiters] == [0, 1, 1, 1, 0, 0, 0, 1]
        assert all(waiters[index].result() for index in (0, 4, 5, 6))


@pytest.mark.parametrize(("setting", "limit_secs"), [("0", 50), ("1s", 1)])
def test_wait_behind_a_paused_share_is_bounded(database: Database, setting: str, limit_secs: int) -> None:
    paused, peer = guard(database.connect(), Holder("readers", 10, 10, 0, READER).claim()), database.connect()
    peer.execute(f"SET lock_timeout = '{setting}'")
    with background(database) as pool:
        start = time.monotonic()
        waiter = pool.submit(guard, peer, Holder("readers", 11, 10, 1, READER).claim())
        with pytest.raises(psycopg.errors.LockNotAvailable, match=f"process {paused.info.backend_pid},"):
            waiter.result(limit_secs + TIMEOUT)
        assert time.monotonic() - start >= limit_secs
        paused.commit()


def test_guard_that_cannot_terminate_names_the_process(database: Database) -> None:
    role = f"shop_{uuid.uuid4().hex}"
    database.run(f"CREATE ROLE {role}", f"GRANT ALL ON ticketing_fence TO {role}")
    superuser, foreign = guard(database.connect(), FakeTicket(7, "a")), guard(database.connect(), FakeTicket(7, "b", OTHER))
    by_hand = database.connect()
    upsert = block("docs/reference/fence-table.md", "sql", "pg_advisory_xact_lock")
    by_hand.execute(upsert.replace(":key", "'c'").replace(":domain", f"'{DOMAIN}'").replace(":token", "7"))

    def succeed(key: str) -> None:
        connection = database.connect()
        if key == "a":
            connection.execute(f"SET ROLE {role}")
        fencing.guard_postgres(lambda sql, values: connection.execute(sql, values).fetchall(), FakeTicket(8, key), placeholder="%s")

    with background(database) as pool:
        waiters = [pool.submit(succeed, key) for key in "abc"]
        for waiter, holder, remedy in zip(waiters, (superuser, foreign, by_hand), ("pg_signal_backend", "unknown", "unknown"), strict=True):
            with pytest.raises(psycopg.errors.LockNotAvailable, match=f"process {holder.info.backend_pid} .*{remedy}"):
                waiter.result(TIMEOUT)
            holder.commit()


def test_pgbouncer_sees_no_session_state(database: Database) -> None:
    def connect() -> Any:
        url = f"postgresql://test@127.0.0.1:{port('pgbouncer')}/{database.location}"
        database.connections.append(psycopg.connect(url, prepare_threshold=None))
        return database.connections[-1]

    paused, bystander = guard(connect(), FakeTicket(7)), guard(connect(), FakeTicket(1, "other"))
    with background(database) as pool:
        pool.submit(guard, connect(), FakeTicket(8)).result(TIMEOUT).commit()
        assert_terminated(paused)
        bystander.commit()
        # These transactions are open together, so they cover both server connections.
        for connection in (connect(), connect()):
            state = "SELECT current_setting('lock_timeout'), coalesce(current_setting('ticketing.claims', true), '')"
            assert connection.execute(state).fetchone() == ("0", "")
        assert database.query("SELECT count(*) FROM pg_locks JOIN pg_database ON database = oid WHERE locktype = 'advisory' AND datname = current_database()") == (0,)


@pytest.mark.parametrize("keys", [1, 256])
def test_only_contention_adds_statements(database: Database, keys: int) -> None:
    def count_statements(connection: Any, token: int) -> int:
        statements = []

        def execute(sql: str, values: Any) -> Any:
            statements.append(sql)
            return connection.execute(sql, values).fetchall()

        fencing.guard_postgres(execute, [FakeTicket(token, f"seat:{it}") for it in range(keys)], placeholder="%s")
        return len(statements)

    first = database.connect()
    assert count_statements(first, 7) == 2
    with background(database) as pool:
        waiter = pool.submit(count_statements, database.connect(), 8)
        wait_for_blocked(database, 1)
        first.commit()
        # One of them is the probe that follows `fetchall` on a statement without a result.
        assert waiter.result(TIMEOUT) == 5


def test_successive_holders_pass_in_arrival_order(database: Database) -> None:
    first = guard(database.connect(), FakeTicket(1))
    with background(database) as pool:
        waiters = []
        for token in range(2, 7):
            waiters.append(pool.submit(lambda it: guard(database.connect(), FakeTicket(it)).commit(), token))
            wait_for_blocked(database, len(waiters))
        first.commit()
        # In any other order, one of them would be stale.
        assert [waiter.exception(TIMEOUT) for waiter in waiters] == [None] * 5
