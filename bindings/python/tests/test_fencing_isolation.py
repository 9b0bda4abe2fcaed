"""Which fencing patterns are safe at each isolation level, tested with a paused holder."""

import random
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import psycopg
import pymysql
import pytest
from fences import DOMAIN, Database, FakeTicket
from support import TIMEOUT, join, on_threads
from ticketing import fencing

#: A holder's write pattern. At each `yield`, the holder pauses until after its lease has expired.
WritePattern = Callable[[Any, FakeTicket, str], Iterator[None]]

LEVELS = {
    "postgresql": ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"],
    "mysql": ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"],
    # SQLite has a single writer. `implicit` is the default behaviour of Python's driver.
    "sqlite": ["implicit", "DEFERRED", "IMMEDIATE"],
}
#: The exceptions that the drivers raise on a conflict.
CONFLICTS = (psycopg.OperationalError, pymysql.OperationalError, sqlite3.OperationalError)
ALL = [(name, level) for name, levels in LEVELS.items() for level in levels]


def run(connection: Any, statement: str, *values: object) -> Any:
    placeholder = "%s" if hasattr(connection, "info") or hasattr(connection, "server_status") else "?"
    cursor = connection.cursor()
    cursor.execute(statement.replace("?", placeholder), values)
    return cursor


def begin(database: Database, level: str) -> Any:
    connection = database.connect()
    if database.name == "sqlite":
        run(connection, "PRAGMA journal_mode = WAL")
        if level != "implicit":
            run(connection, f"BEGIN {level}")
    elif database.name == "mysql":
        run(connection, f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
        run(connection, "SET SESSION innodb_lock_wait_timeout = 1")
        connection.begin()
    else:
        run(connection, f"SET TRANSACTION ISOLATION LEVEL {level}")
    return connection


def write(connection: Any, buyer: str) -> None:
    run(connection, "UPDATE seats SET buyer = ? WHERE id = 12", buyer)
    connection.commit()


def guarded(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    """The recommended pattern. The initial read makes the snapshot as old as possible."""
    run(connection, "SELECT buyer FROM seats").fetchall()
    yield
    fencing.guard(connection, ticket)
    write(connection, buyer)


def conditional(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    """A conditional update, with the fence stored in the row itself."""
    run(connection, "SELECT buyer FROM seats").fetchall()
    yield
    run(
        connection,
        "UPDATE seats SET buyer = ?, fence = ? WHERE id = 12 AND fence <= ?",
        buyer,
        ticket.token,
        ticket.token,
    )
    connection.commit()


def checked_then_written(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    """Unsafe: the mark is read without a lock and may change before the write."""
    (seen,) = run(connection, "SELECT token FROM ticketing_fence WHERE lock_key = 'seat:12'").fetchone()
    yield
    if int(seen) <= ticket.token:
        run(connection, "UPDATE ticketing_fence SET token = ? WHERE lock_key = 'seat:12'", f"{ticket.token:020}")
        write(connection, buyer)


def fenced_first(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    """Unsafe: the fence advances in a separate transaction."""
    fencing.guard(connection, ticket)
    connection.commit()
    yield
    write(connection, buyer)


def outcome(database: Database, level: str, pattern: WritePattern) -> str:
    """Returns whether a paused holder's write was `applied` over the next holder's, or `rejected`.

    Returns `waited` if the next holder could not write while the first was paused.
    """
    # The first holder has already written once.
    insert = f"INSERT INTO ticketing_fence VALUES ('seat:12', '{DOMAIN}', '{7:020}')"
    database.run("ALTER TABLE seats ADD fence bigint NOT NULL DEFAULT 7", insert)
    late = begin(database, level)
    paused = pattern(late, FakeTicket(7), "late")
    next(paused)
    if database.name == "sqlite" and level == "IMMEDIATE" and late.in_transaction:
        # The next holder would block for the entire timeout.
        return "waited"
    now = begin(database, level)
    try:
        for _ in pattern(now, FakeTicket(9), "now"):
            pass
    except CONFLICTS:
        return "waited"
    assert database.buyer() == "now"
    with suppress(fencing.StaleToken, *CONFLICTS):
        for _ in paused:
            pass
    return {"late": "applied", "now": "rejected"}[database.buyer()]


def levels(*chosen: tuple[str, str]) -> pytest.MarkDecorator:
    by_id = {f"{name}-{level}": (name, level) for name, level in chosen}
    return pytest.mark.parametrize(("bare", "level"), by_id.values(), ids=by_id, indirect=["bare"])


@levels(*ALL)
@pytest.mark.parametrize("pattern", [guarded, conditional])
def test_fence_holds_at_every_isolation_level(database: Database, level: str, pattern: WritePattern) -> None:
    # At these levels, reading the row is enough to block the next holder.
    locks = level == "IMMEDIATE" or (database.name, level) == ("mysql", "SERIALIZABLE")
    assert outcome(database, level, pattern) == ("waited" if locks else "rejected")


@levels(*ALL)
def test_fence_in_a_separate_transaction_fails_at_every_level(database: Database, level: str) -> None:
    assert outcome(database, level, fenced_first) == "applied"


@levels(
    ("postgresql", "READ COMMITTED"),
    ("mysql", "READ UNCOMMITTED"),
    ("mysql", "READ COMMITTED"),
    ("mysql", "REPEATABLE READ"),
    ("sqlite", "implicit"),
)
def test_unlocked_read_of_the_mark_is_unsafe(database: Database, level: str) -> None:
    assert outcome(database, level, checked_then_written) == "applied"


@levels(("postgresql", "REPEATABLE READ"), ("postgresql", "SERIALIZABLE"), ("sqlite", "DEFERRED"))
def test_snapshot_isolation_rejects_the_unlocked_read(database: Database, level: str) -> None:
    assert outcome(database, level, checked_then_written) == "rejected"


@levels(("mysql", "SERIALIZABLE"), ("sqlite", "IMMEDIATE"))
def test_locking_reads_block_the_next_holder(database: Database, level: str) -> None:
    assert outcome(database, level, checked_then_written) == "waited"


@pytest.mark.parametrize("lock", ["", " FOR UPDATE"])
@levels(("mysql", "REPEATABLE READ"))
def test_mysql_needs_a_locking_read(database: Database, level: str, lock: str) -> None:
    """A non-locking read would return the mark from the transaction's snapshot: its own token."""

    def upsert_then_read(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
        run(connection, "SELECT token FROM ticketing_fence").fetchall()
        yield
        upsert = (
            "INSERT INTO ticketing_fence VALUES ('seat:12', ?, ?)"
            " ON DUPLICATE KEY UPDATE token = GREATEST(token, CAST(? AS UNSIGNED))"
        )
        run(connection, upsert, DOMAIN, ticket.token, ticket.token)
        (seen,) = run(connection, f"SELECT token FROM ticketing_fence WHERE lock_key = 'seat:12'{lock}").fetchone()
        if seen == ticket.token:
            write(connection, buyer)

    database.run(f"INSERT INTO ticketing_fence VALUES ('seat:12', '{DOMAIN}', 7)")
    database.run("ALTER TABLE seats ADD fence bigint NOT NULL DEFAULT 5")
    late = begin(database, level)
    paused = upsert_then_read(late, FakeTicket(7), "late")
    next(paused)
    for _ in upsert_then_read(begin(database, level), FakeTicket(9), "now"):
        pass
    for _ in paused:
        pass
    assert database.buyer() == ("now" if lock else "late")


def test_concurrent_guards_are_serialized(database: Database) -> None:
    first, second = database.connect(), database.connect()
    fencing.guard(first, FakeTicket(7))
    entered = threading.Event()

    def next_holder(_: int) -> None:
        fencing.guard(second, FakeTicket(9))
        entered.set()
        write(second, "now")

    waiting = on_threads(1, next_holder)
    assert not entered.wait(0.3)
    write(first, "late")
    join(waiting)
    assert (database.buyer(), database.mark()) == ("now", 9)


HOLDERS = 4


def race(database: Database, pattern: WritePattern, enough: Callable[[int, int], bool]) -> tuple[int, int]:
    """Runs until `enough`. Returns the number of writes, and how many overwrote a higher token's.

    Holders receive increasing tokens and may pause at any point.
    """
    database.run("ALTER TABLE seats ADD writer varchar(20) NOT NULL DEFAULT '0'")
    writes: list[tuple[int, int]] = []
    granting = threading.Lock()
    granted = 0
    end = time.monotonic() + TIMEOUT

    def violations() -> int:
        return sum(before > token for before, token in writes)

    def holder(seed: int) -> None:
        nonlocal granted
        rng = random.Random(seed)
        connection = database.connect()
        while time.monotonic() < end and not enough(len(writes), violations()):
            with granting:
                granted += 1
                token = granted
            try:
                for _ in pattern(connection, FakeTicket(token), "x"):
                    time.sleep(rng.choice([0, 0, 0.001, 0.01]))
                # Lock the row first, so that the value read is the value overwritten.
                run(connection, "UPDATE seats SET buyer = 'y' WHERE id = 12")
                ((before,),) = run(connection, "SELECT writer FROM seats WHERE id = 12").fetchall()
                time.sleep(rng.choice([0, 0.001]))
                run(connection, "UPDATE seats SET writer = ? WHERE id = 12", str(token))
                connection.commit()
                writes.append((int(before), token))
            except (fencing.StaleToken, *CONFLICTS):
                connection.rollback()

    join(on_threads(HOLDERS, holder))
    return len(writes), violations()


def same_transaction(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    yield
    fencing.guard(connection, ticket)
    yield


def separate_transactions(connection: Any, ticket: FakeTicket, buyer: str) -> Iterator[None]:
    yield
    fencing.guard(connection, ticket)
    connection.commit()
    yield


def test_stale_write_never_overwrites_a_newer_one(database: Database) -> None:
    writes, violations = race(database, same_transaction, lambda writes, _: writes >= 30)
    assert writes >= 30 and violations == 0


def test_race_detects_a_fence_in_a_separate_transaction(database: Database) -> None:
    _, violations = race(database, separate_transactions, lambda _, violations: violations > 0)
    assert violations > 0
