"""Writers, readers and permits that use one fence concurrently."""

import itertools
import os
import random
import threading
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any

import psycopg
import pytest
from fences import DOMAIN, Database, FakeTicket
from support import TIMEOUT, block, join, on_threads
from test_fencing_isolation import ALL, LEVELS, levels, run
from ticketing import fencing

SEED = int(os.environ.get("TICKETING_FENCING_SEED", "1"))
KEYS = ("a", "b")
#: The limit of each kind of holder.
WRITER, PERMIT, READER = 1, 3, 65_535


@dataclass(frozen=True)
class Holder:
    key: str
    token: int
    generation: int
    slot: int = 0
    limit: int = WRITER

    def claim(self) -> dict[str, Any]:
        fields = {"key": self.key, "token": self.token} if self.limit == WRITER else asdict(self)
        return fields | {"domain": DOMAIN}

    def supersedes(self, other: Holder) -> bool:
        """Whether this grant proves that the lease of `other` has expired."""
        took_slot = self.limit == other.limit == PERMIT and self.slot == other.slot and self.token > other.token
        return self.key == other.key and (self.generation > other.generation or took_slot)


class LockService:
    """Issues a seeded sequence of grants. It never waits: the leases of conflicting holders expire instead."""

    def __init__(self) -> None:
        self.granted = {token: Holder(key, token, token) for token, key in enumerate(KEYS)}
        self._rng = random.Random(SEED)
        self._mutex = threading.Lock()

    def acquire(self) -> list[Holder]:
        with self._mutex:
            limit = self._rng.choice([WRITER, READER, PERMIT, PERMIT, PERMIT])
            keys = self._rng.sample(KEYS, self._rng.randint(1, 2) if limit == WRITER else 1)
            return [self._grant(key, limit) for key in keys]

    def has_expired(self, holder: Holder) -> bool:
        with self._mutex:
            return any(other.supersedes(holder) for other in self.granted.values())

    def _grant(self, key: str, limit: int) -> Holder:
        token = len(self.granted)
        last = next(holder for holder in reversed(self.granted.values()) if holder.key == key)
        joins = WRITER not in (limit, last.limit) and self._rng.random() < 0.9
        self.granted[token] = Holder(key, token, last.generation if joins else token, self._rng.randrange(limit), limit)
        return self.granted[token]


def begin(database: Database, connection: Any, level: str) -> None:
    if database.name != "sqlite":
        run(connection, f"SET TRANSACTION ISOLATION LEVEL {level}")
    elif level != "implicit":
        run(connection, f"BEGIN {level}")


def guard_and_commit(database: Database, holder: Holder) -> None:
    connection = database.connect()
    fencing.guard(connection, holder.claim())
    connection.commit()


@levels(*ALL, ("postgresql", "mixed"))
def test_paused_holders_cause_no_stale_commit_missed_write_or_deadlock(database: Database, level: str) -> None:
    service = LockService()
    for key in KEYS:
        database.run(f"CREATE TABLE log_{key} (rows_seen integer, token integer)")
    lock_table = block("docs/reference/fence-table.md", "sql", "LOCK TABLE")
    rejected: list[Holder] = []

    def work(number: int) -> None:
        rng, connection = random.Random(f"{SEED} {number}"), database.connect()
        if database.name == "sqlite":
            run(connection, "PRAGMA synchronous = OFF")

        def append(holders: list[Holder], *, is_retry: bool) -> None:
            begin(database, connection, rng.choice(LEVELS[database.name]) if level == "mixed" else level)
            if is_retry:
                run(connection, lock_table)
            fencing.guard(connection, [holder.claim() for holder in holders])
            for holder in holders:
                ((rows_seen,),) = run(connection, f"SELECT count(*) FROM log_{holder.key}").fetchall()
                run(connection, f"INSERT INTO log_{holder.key} VALUES (?, ?)", rows_seen, holder.token)
            time.sleep(rng.choice([0, 0, 0.005]))
            connection.commit()

        def write(holders: list[Holder]) -> None:
            """A deadlock, a lock timeout or a second serialization failure fails the test."""
            try:
                append(holders, is_retry=False)
            except psycopg.errors.SerializationFailure:
                assert level != "READ COMMITTED"
                connection.rollback()
                append(holders, is_retry=True)

        grants: list[list[Holder]] = []
        try:
            for _ in range(12):
                grants.append(service.acquire())
                # The last is a holder that resumes after a long pause.
                for holders in (grants[-1], grants[-1], rng.choice(grants)):
                    time.sleep(rng.choice([0, 0, 0.01]))
                    try:
                        write(holders)
                    except fencing.StaleToken as error:
                        (stale,) = (holder for holder in holders if holder.key == error.key)
                        assert service.has_expired(stale), f"valid holder rejected: {error}"
                        rejected.append(stale)
        finally:
            connection.rollback()

    join(on_threads(6, work))
    committed: list[Holder] = []
    for key in KEYS:
        log = sorted(run(database.connect(), f"SELECT rows_seen, token FROM log_{key}").fetchall())
        assert [rows_seen for rows_seen, _ in log] == list(range(len(log))), "missed write"
        committed += (service.granted[token] for _, token in log)
    for earlier, later in itertools.combinations(committed, 2):
        assert not earlier.supersedes(later), "stale commit"
    for outcome in (committed, rejected):
        assert {holder.limit for holder in outcome} == {WRITER, PERMIT, READER}


def wait_for_blocked(database: Database, count: int) -> None:
    """Waits until `count` transactions are waiting for a lock."""
    query = {
        "postgresql": "pg_stat_activity WHERE datname = current_database() AND pg_blocking_pids(pid) <> '{}'",
        "mysql": "information_schema.innodb_trx JOIN information_schema.processlist ON id = trx_mysql_thread_id"
        " WHERE db = DATABASE() AND trx_state = 'LOCK WAIT'",
    }[database.name]
    connection, deadline = database.connect(autocommit=True), time.monotonic() + TIMEOUT
    while True:
        # InnoDB refreshes its table only after 100 ms without a query.
        time.sleep(0.11 if database.name == "mysql" else 0.01)
        if run(connection, f"SELECT count(*) FROM {query}").fetchone()[0] == count:
            return
        assert time.monotonic() < deadline, f"expected {count} blocked transactions"


@pytest.mark.parametrize("bare", ["postgresql", "mysql"], indirect=True)
def test_busy_shares_starve_neither_each_other_nor_a_writer(database: Database) -> None:
    """Each share guards again as soon as it has committed, and must then queue behind all other holders."""
    holders = [Holder("a", 10 + slot, 10, slot, PERMIT if slot < PERMIT else READER) for slot in range(6)]
    holders.append(Holder("a", 20, 20))
    first = database.connect()
    fencing.guard(first, holders[0].claim())
    first.commit()
    fencing.guard(first, holders[0].claim())
    order: list[Holder] = []

    def work(holder: Holder) -> Callable[[int], None]:
        def guard_twice(_: int) -> None:
            connection = database.connect()
            fencing.guard(connection, holder.claim())
            order.append(holder)
            connection.commit()
            if holder.limit != WRITER:
                with pytest.raises(fencing.StaleToken):
                    fencing.guard(connection, holder.claim())
                    connection.commit()

        return guard_twice

    calls: list[Any] = []
    for holder in holders[1:]:
        calls += on_threads(1, work(holder))
        wait_for_blocked(database, len(calls))
    first.commit()
    join(calls)
    assert order == holders[1:]


@pytest.mark.parametrize("is_new_key", [True, False])
@pytest.mark.parametrize("waiters", [("b", "b", "b"), ("b", "d"), ("ab", "cd")], ids="-".join)
@levels(("postgresql", "READ COMMITTED"), ("mysql", "READ COMMITTED"), ("mysql", "REPEATABLE READ"))
def test_waiters_pass_after_a_rollback(
    database: Database, level: str, waiters: tuple[str, ...], is_new_key: bool
) -> None:
    """In InnoDB, the waiters for rolled-back rows inherit locks on one gap, even if their keys differ."""

    def guard(keys: str, slot: int) -> Any:
        connection = database.connect()
        begin(database, connection, level)
        fencing.guard(connection, [Holder(key, 10 + slot, 10, slot, PERMIT).claim() for key in keys])
        return connection

    if not is_new_key:
        guard("bd", 0).commit()
    first = guard("bd", 0)
    waiting = on_threads(len(waiters), lambda slot: guard(waiters[slot], slot).commit())
    wait_for_blocked(database, len(waiters))
    first.rollback()
    join(waiting)
    for key in "".join(waiters):
        assert database.query(f"SELECT token FROM ticketing_fence WHERE lock_key = '{key}'") == (10,)


@pytest.mark.parametrize(
    "statement",
    ["DO 0", "SET sql_mode = ORACLE", "INSERT INTO without_savepoints VALUES (1)"],
    ids=["plain", "oracle", "aria"],
)
@pytest.mark.parametrize("bare", ["mysql"], indirect=True)
def test_waiter_keeps_its_earlier_work_after_a_rollback(database: Database, statement: str) -> None:
    database.run("CREATE TABLE without_savepoints (id integer) ENGINE = Aria")
    first, second = database.connect(), database.connect()
    fencing.guard(first, FakeTicket(7, "z"))
    run(second, "SET innodb_lock_wait_timeout = 77")
    fencing.guard(second, FakeTicket(9))
    run(second, "UPDATE seats SET buyer = 'between the guards'")
    run(second, statement)
    waiting = on_threads(1, lambda _: fencing.guard(second, FakeTicket(8, "z")))
    wait_for_blocked(database, 1)
    first.rollback()
    join(waiting)
    second.commit()
    assert (database.buyer(), database.mark()) == ("between the guards", 9)
    assert run(second, "SELECT @@innodb_lock_wait_timeout").fetchone() == (77,)


@levels(("postgresql", "REPEATABLE READ"), ("postgresql", "SERIALIZABLE"))
def test_upsert_without_the_advisory_lock_notices_the_commit_of_a_share(database: Database, level: str) -> None:
    """Earlier releases and hand-written SQL use such an upsert."""
    share, writer = database.connect(), database.connect()
    permit = Holder("a", 10, 10, 0, PERMIT).claim()
    fencing.guard(share, permit)
    share.commit()
    fencing.guard(share, permit)
    begin(database, writer, level)
    upsert = "INSERT INTO ticketing_fence VALUES ('a', ?, 11) ON CONFLICT (lock_key) DO UPDATE SET token = 11"
    waiting = on_threads(1, lambda _: run(writer, upsert, DOMAIN))
    wait_for_blocked(database, 1)
    share.commit()
    with pytest.raises(psycopg.errors.SerializationFailure):
        join(waiting)
    writer.rollback()
    run(writer, upsert, DOMAIN)
    writer.commit()
    with pytest.raises(fencing.StaleToken):
        fencing.guard(share, permit)


def test_bare_share_token_admits_later_holders_of_its_generation(database: Database) -> None:
    connection = database.connect()
    fencing.guard(connection, FakeTicket(11, "a"))
    for token in (12, 11):
        fencing.guard(connection, Holder("a", token, 10, token - 10, PERMIT).claim())
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, Holder("a", 10, 10, 0, PERMIT).claim())


def test_documented_readers_overlap_and_detect_a_writer(database: Database) -> None:
    example: dict[str, Any] = {}
    exec(block("docs/concepts/fencing.md", "python", "def read_fenced"), example)
    all_reading = threading.Barrier(3, timeout=TIMEOUT)

    def read(slot: int, meanwhile: Callable[[], object]) -> None:
        def query(connection: Any) -> Any:
            ((buyer,),) = run(connection, "SELECT buyer FROM seats").fetchall()
            meanwhile()
            return buyer

        reader = Holder("a", 10 + slot, 10, slot, READER)
        assert example["read_fenced"](database.connect(), reader.claim(), query) == "nobody"

    def write() -> None:
        connection = database.connect()
        fencing.guard(connection, FakeTicket(20, "a"))
        connection.commit()

    join(on_threads(3, lambda slot: read(slot, all_reading.wait)))
    with pytest.raises(fencing.StaleToken):
        read(0, write)
