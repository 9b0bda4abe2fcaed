"""On MariaDB and MySQL, a guard rejects an outdated snapshot, and a transaction that has ended."""

from typing import Any

import pymysql
import pytest
from fences import OTHER, Database, FakeTicket
from support import join, on_threads
from test_fencing_isolation import LEVELS, run, write
from test_fencing_shares import PERMIT, READER, Holder, wait_for_blocked
from ticketing import fencing

servers = pytest.mark.parametrize("bare", ["mysql", "mysql-server"], ids=["mariadb", "mysql"], indirect=True)


def sell(database: Database, claims: Any, buyer: str) -> None:
    connection = database.connect()
    fencing.guard(connection, claims)
    write(connection, buyer)


def read(connection: Any) -> str:
    return str(run(connection, "SELECT buyer FROM seats").fetchone()[0])


@servers
@pytest.mark.parametrize("has_row", [False, True])
@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (FakeTicket(10), FakeTicket(11)),
        (FakeTicket(10), FakeTicket(10)),
        (FakeTicket(10), [FakeTicket(11, "a"), FakeTicket(11), FakeTicket(11, "z")]),
        (Holder("a", 10, 10, 0, READER).claim(), Holder("a", 11, 10, 1, READER).claim()),
        (Holder("a", 10, 10, 0, PERMIT).claim(), Holder("a", 11, 10, 1, PERMIT).claim()),
    ],
    ids=["successor", "same token", "several keys", "readers", "permits"],
)
def test_snapshot_before_a_guarded_commit_is_rejected(database: Database, earlier: Any, later: Any, has_row: bool) -> None:
    if has_row:
        sell(database, earlier, "nobody")
    connection = database.connect()
    assert read(connection) == "nobody"
    sell(database, earlier, "Alice")
    with pytest.raises(fencing.UnusableFence, match="before the first read"):
        fencing.guard(connection, later)
    fencing.guard(connection, later)
    assert read(connection) == "Alice"


@servers
@pytest.mark.parametrize(("ticket", "error"), [(FakeTicket(7), fencing.StaleToken), (FakeTicket(9, domain=OTHER), fencing.ForeignDomain)])
def test_invalid_token_is_reported_before_an_outdated_snapshot(database: Database, ticket: FakeTicket, error: Any) -> None:
    connection = database.connect()
    read(connection)
    sell(database, FakeTicket(8), "Alice")
    with pytest.raises(error):
        fencing.guard(connection, ticket)
    assert database.mark() == 8


@servers
def test_snapshot_that_misses_no_guarded_commit_of_its_keys_passes(database: Database) -> None:
    sell(database, FakeTicket(7), "Alice")
    connection, rolled_back = database.connect(), database.connect()
    read(connection)
    sell(database, FakeTicket(8, "other"), "Bob")
    fencing.guard(rolled_back, FakeTicket(9))
    rolled_back.rollback()
    for _ in range(2):
        fencing.guard(connection, FakeTicket(10))


@servers
@pytest.mark.parametrize("level", LEVELS["mysql"])
@pytest.mark.parametrize("isolation", ["OFF", "ON"])
def test_guard_that_starts_its_transaction_sees_the_commit_that_it_waited_for(database: Database, level: str, isolation: str) -> None:
    first, second = database.connect(), database.connect()
    # Only MariaDB executes the comment. Its default is ON since 11.6.
    run(second, f"SET @unused = 0 /*M! , innodb_snapshot_isolation = {isolation} */")
    fencing.guard(first, FakeTicket(7))
    run(second, f"SET TRANSACTION ISOLATION LEVEL {level}")
    waiting = on_threads(1, lambda _: fencing.guard(second, [FakeTicket(8, "a"), FakeTicket(8)]))
    wait_for_blocked(database, 1)
    write(first, "Alice")
    join(waiting)
    assert read(second) == "Alice"


@servers
def test_later_guard_of_a_transaction_never_misses_a_commit(database: Database) -> None:
    connection = database.connect()
    fencing.guard(connection, FakeTicket(7, "a"))
    for key in "bc":
        sell(database, FakeTicket(8, key), key)
        if database.server == "mysql":
            # MySQL cannot check a snapshot without establishing one.
            with pytest.raises(fencing.UnusableFence, match="one guard for all"):
                fencing.guard(connection, FakeTicket(9, key))
        fencing.guard(connection, FakeTicket(9, key))
    assert read(connection) == "c"


@servers
def test_guard_does_not_pass_after_a_deadlock_has_ended_the_transaction(database: Database) -> None:
    database.run("INSERT INTO seats (id) VALUES " + ", ".join(f"({it})" for it in range(100, 200)))
    victim, survivor = database.connect(autocommit=True), database.connect()
    victim.begin()
    fencing.guard(victim, FakeTicket(7, "a"))
    # InnoDB rolls back the smaller transaction.
    run(survivor, "UPDATE seats SET buyer = 'survivor'")

    def survive(_: object) -> None:
        fencing.guard(survivor, FakeTicket(7, "a"))
        survivor.commit()

    waiting = on_threads(1, survive)
    wait_for_blocked(database, 1)
    with pytest.raises(pymysql.OperationalError, match="Deadlock"):
        run(victim, "UPDATE seats SET buyer = 'victim'")
    join(waiting)
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(victim, FakeTicket(7, "a"))
