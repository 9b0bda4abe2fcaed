"""The fencing helpers with each driver and library, against real databases."""

import asyncio
import copy
import json
import pickle
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from types import SimpleNamespace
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
from fences import DOMAIN, OTHER, Database, FakeTicket
from support import TIMEOUT, block, on_threads
from ticketing import fencing
from ticketing.fencing._check import Check

MAX_TOKEN = 2**64 - 1


def write(connection: Any, buyer: str) -> None:
    connection.cursor().execute(f"UPDATE seats SET buyer = '{buyer}' WHERE id = 12")


def sell(database: Database, ticket: fencing.Claims, buyer: str) -> None:
    connection = database.connect()
    fencing.guard(connection, ticket)
    write(connection, buyer)
    connection.commit()


def test_only_a_lower_token_is_rejected(database: Database) -> None:
    sell(database, FakeTicket(7), "a")
    sell(database, FakeTicket(7), "the same holder again")
    sell(database, FakeTicket(9), "b")
    connection = database.connect()
    with pytest.raises(fencing.StaleToken) as caught:
        fencing.guard(connection, FakeTicket(8))
    assert (caught.value.key, caught.value.token, caught.value.seen) == ("seat:12", 8, 9)
    assert (database.buyer(), database.mark()) == ("b", 9)
    # Each key has its own fence, even keys that a collation might treat as equal.
    for key in ("seat:13", "SEAT:12", "seat:12\x01", "sitz:12 é".replace(" ", "\xa0"), "k" * 128):
        fencing.guard(connection, FakeTicket(1, key))
    connection.commit()
    assert database.query("SELECT count(*) FROM ticketing_fence") == (6,)


def test_rejection_rolls_back_earlier_writes(database: Database) -> None:
    sell(database, FakeTicket(9), "b")
    connection = database.connect()
    write(connection, "too late")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(8))
    connection.commit()
    assert database.buyer() == "b"


@pytest.mark.parametrize("boundary", [2**53, 2**63 - 1, 2**63, MAX_TOKEN - 1])
def test_tokens_compare_exactly_over_64_bits(database: Database, boundary: int) -> None:
    sell(database, FakeTicket(boundary), "a")
    sell(database, FakeTicket(boundary + 1), "b")
    for stale_token in (0, 9, boundary - 1, boundary):
        with pytest.raises(fencing.StaleToken) as caught:
            sell(database, FakeTicket(stale_token), "too late")
        assert (caught.value.token, caught.value.seen) == (stale_token, boundary + 1)
    assert (database.buyer(), database.mark()) == ("b", boundary + 1)


@pytest.mark.parametrize("token", [1, MAX_TOKEN])
def test_foreign_domain_is_rejected_regardless_of_token(database: Database, token: int) -> None:
    sell(database, FakeTicket(9), "b")
    with pytest.raises(fencing.ForeignDomain) as caught:
        sell(database, FakeTicket(token, domain=OTHER), "foreign domain")
    assert (caught.value.domain, caught.value.seen_domain, caught.value.key) == (OTHER, DOMAIN, "seat:12")
    assert (database.buyer(), database.mark()) == ("b", 9)
    # Migrate the fence as documented. Tokens from the old domain are rejected afterwards.
    move = block("docs/concepts/fencing.md", "sql", "NEW DOMAIN")
    database.run(move.replace("NEW DOMAIN", OTHER).replace("OLD DOMAIN", DOMAIN))
    sell(database, FakeTicket(3, domain=OTHER), "c")
    with pytest.raises(fencing.ForeignDomain):
        sell(database, FakeTicket(10), "old domain")
    assert database.buyer() == "c"


def stored_tokens(database: Database) -> dict[str, int]:
    cursor = database.connect(autocommit=True).cursor()
    cursor.execute("SELECT lock_key, token FROM ticketing_fence")
    return {key.decode() if isinstance(key, bytes) else key: int(token) for key, token in cursor.fetchall()}


def test_multi_lock_fences_every_key(database: Database, broker: ticketing.TicketBroker) -> None:
    with broker.hold(["seat:13", "seat:12"]) as both:
        tokens, domain = both.tokens, both.domain
        sell(database, both, "a")
        assert stored_tokens(database) == tokens
        sell(database, FakeTicket(MAX_TOKEN, "seat:13", domain), "b")
        with pytest.raises(fencing.StaleToken) as caught:
            sell(database, both, "too late")
    assert (caught.value.key, caught.value.token, caught.value.seen) == ("seat:13", tokens["seat:13"], MAX_TOKEN)
    assert database.buyer() == "b"


def test_list_is_fenced_in_key_order_and_rolled_back_as_a_whole(database: Database) -> None:
    sell(database, [FakeTicket(9, "c"), FakeTicket(9, "b"), FakeTicket(9, "b")], "a")
    for stale in ([("c", 8), ("b", 8), ("a", 8)], [("a", 10), ("b", 10), ("b", 11)]):
        with pytest.raises(fencing.StaleToken) as caught:
            sell(database, [FakeTicket(token, key) for key, token in stale], "too late")
        assert caught.value.key == "b"
    assert (database.buyer(), stored_tokens(database)) == ("a", {"b": 9, "c": 9})


def test_grant_is_accepted_as_json(database: Database) -> None:
    def grant(key: str) -> dict[str, object]:
        return {"key": key, "token": str(MAX_TOKEN), "owner": "1", "domain": DOMAIN, "remaining": 9.5}

    sell(database, grant("a"), "parsed")
    sell(database, json.dumps(grant("b")), "text")
    sell(database, json.dumps([grant("c"), grant("d")]).encode(), "array")
    sell(database, (grant("e"), json.dumps(grant("f")), FakeTicket(MAX_TOKEN, "g")), "mixed")
    assert stored_tokens(database) == dict.fromkeys("abcdefg", MAX_TOKEN)
    with pytest.raises(fencing.StaleToken):
        sell(database, grant("a") | {"token": str(MAX_TOKEN - 1)}, "too late")


@pytest.mark.parametrize("form", [lambda ticket: ticket, ticketing.Ticket.detach], ids=["ticket", "grant"])
def test_share_is_fenced_by_generation_and_slot(
    database: Database, broker: ticketing.TicketBroker, form: Callable[[ticketing.Ticket], fencing.Held]
) -> None:
    first, second = (broker.acquire_sync("seat:12", limit=2) for _ in range(2))
    stale, current = form(first), form(second)
    # In descending token order, which would fail if they were fenced by token.
    sell(database, current, "second permit")
    sell(database, stale, "first permit")
    broker.release_sync("seat:12", stale.token)
    with broker.hold("seat:12", limit=2) as successor:
        sell(database, successor, "next holder of the first slot")
    with pytest.raises(fencing.StaleToken):
        sell(database, stale, "too late")
    sell(database, current, "second permit again")
    broker.release_sync("seat:12", current.token)
    with broker.hold("seat:12") as writer:
        sell(database, writer, "writer")
    with pytest.raises(fencing.StaleToken):
        sell(database, current, "too late")
    assert database.buyer() == "writer"
    for ticket in (first, second):
        with suppress(ticketing.TicketNotHeld):
            ticket.detach()


def test_adopted_multi_lock_keeps_its_shares(database: Database, broker: ticketing.TicketBroker) -> None:
    with broker.hold("a", limit=2) as first:
        with broker.adopt_sync([broker.acquire_sync(key, limit=2).detach() for key in "ab"]) as both:
            sell(database, both, "second permit")
        sell(database, first, "first permit")


def test_leadership_is_fenced_by_its_token(database: Database, broker: ticketing.TicketBroker) -> None:
    with broker.campaign("seat:12", "a") as leadership:
        sell(database, leadership, "a")
        assert stored_tokens(database) == {"seat:12": leadership.token}


def test_unrelated_attributes_do_not_make_a_share(database: Database) -> None:
    booking: Any = SimpleNamespace(key="seat:12", token=9, domain=DOMAIN, generation=1, slot=3, limit=5)
    sell(database, booking, "a")
    assert stored_tokens(database) == {"seat:12": 9}


def test_missing_table_error_includes_the_schema(bare: Database) -> None:
    connection = bare.connect()
    with pytest.raises(fencing.UnusableFence, match="fence table ticketing_fence does not exist") as caught:
        fencing.guard(connection, FakeTicket(1))
    ddl = str(caught.value).partition("\n")[2]
    assert ddl == fencing.schema(bare.name)
    bare.run(ddl)
    fencing.guard(connection, FakeTicket(1))
    connection.commit()
    assert bare.mark() == 1


BAD_SCHEMAS = {
    "postgresql": {
        "signed": "lock_key text PRIMARY KEY, domain text NOT NULL, token bigint NOT NULL",
        "float": "lock_key text PRIMARY KEY, domain text NOT NULL, token double precision NOT NULL",
        "short": "lock_key text PRIMARY KEY, domain text NOT NULL, token numeric(19, 0) NOT NULL",
        "keyless": "lock_key text NOT NULL, domain text NOT NULL, token numeric(20, 0) NOT NULL",
        "wide key": "lock_key text, domain text, token numeric(20, 0), PRIMARY KEY (lock_key, domain)",
        "incomplete": "lock_key text PRIMARY KEY, token numeric(20, 0) NOT NULL",
        "other key": "lock_key text UNIQUE, domain text PRIMARY KEY, token numeric(20, 0)",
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
    ("bare", "defect"),
    [(name, defect) for name, defects in BAD_SCHEMAS.items() for defect in defects],
    indirect=["bare"],
)
def test_table_with_wrong_schema_is_rejected(bare: Database, defect: str) -> None:
    bare.run(f"CREATE TABLE ticketing_fence ({BAD_SCHEMAS[bare.name][defect]})")
    assert_table_rejected(bare)


@pytest.mark.parametrize("bare", ["postgresql", "mysql"], indirect=True)
def test_non_durable_table_is_rejected(bare: Database) -> None:
    create = fencing.schema(bare.name)
    unlogged = create.replace("CREATE TABLE", "CREATE UNLOGGED TABLE")
    bare.run(unlogged if bare.name == "postgresql" else create.replace("InnoDB", "MyISAM"))
    # MyISAM cannot roll back, so this ticket's high-water mark remains. The mark is still valid.
    assert_table_rejected(bare, marks=0 if bare.name == "postgresql" else 1)


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
def test_unlogged_partition_is_rejected(bare: Database) -> None:
    bare.run(
        f"{fencing.schema(bare.name)} PARTITION BY LIST (lock_key)",
        "CREATE TABLE others PARTITION OF ticketing_fence DEFAULT PARTITION BY LIST (lock_key)",
        "CREATE TABLE durable PARTITION OF others DEFAULT",
    )
    with bare.connect() as connection:
        fencing.guard(connection, FakeTicket(1))
    bare.run("CREATE UNLOGGED TABLE volatile PARTITION OF others FOR VALUES IN ('seat:13')")
    assert_table_rejected(bare, marks=1)


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
def test_temporary_table_is_rejected(bare: Database) -> None:
    connection = bare.connect()
    connection.execute(fencing.schema(bare.name).replace("CREATE TABLE", "CREATE TEMPORARY TABLE"))
    with pytest.raises(fencing.UnusableFence, match="storage t"):
        fencing.guard(connection, FakeTicket(1))


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
@pytest.mark.parametrize(
    "change",
    [
        "ADD note text",
        "DROP domain, ADD domain text DEFAULT '" + DOMAIN + "'",
        'ALTER domain TYPE text COLLATE "C"',
        'ALTER lock_key TYPE text COLLATE "C"',
    ],
)
def test_harmless_change_of_the_table_is_accepted(database: Database, change: str) -> None:
    connection = database.connect()
    # psycopg prepares a statement after five runs.
    for _ in range(7):
        fencing.guard(connection, FakeTicket(7))
        connection.commit()
    database.run(f"ALTER TABLE ticketing_fence {change}")
    fencing.guard(connection, FakeTicket(7))
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(6))


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
@pytest.mark.parametrize("keys", [["a"], ["a", "b"]])
def test_key_that_the_database_changes_is_rejected(database: Database, keys: list[str]) -> None:
    database.run(
        "CREATE FUNCTION fold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.lock_key = upper(NEW.lock_key); RETURN NEW; END'",
        "CREATE TRIGGER fold BEFORE INSERT ON ticketing_fence FOR EACH ROW EXECUTE FUNCTION fold()",
    )
    with pytest.raises(fencing.UnusableFence):
        fencing.guard(database.connect(), [FakeTicket(1, key) for key in keys])


@pytest.mark.parametrize("bare", ["postgresql", "sqlite"], indirect=True)
def test_case_insensitive_key_is_rejected(bare: Database) -> None:
    if bare.name == "postgresql":
        bare.run("CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false)")
    exact = '"C"' if bare.name == "postgresql" else "binary"
    bare.run(fencing.schema(bare.name, table="exact").replace("PRIMARY KEY", f"COLLATE {exact} PRIMARY KEY"))
    with bare.connect() as connection:
        fencing.guard(connection, FakeTicket(1), table="exact")
    bare.run(fencing.schema(bare.name).replace("PRIMARY KEY", "COLLATE nocase PRIMARY KEY"))
    assert_table_rejected(bare)


def test_fencing_errors_are_ticket_errors_that_are_not_transient() -> None:
    about: dict[str, Any] = {"key": "seat:12", "token": 7}
    errors = {
        "stale_token": fencing.StaleToken(seen=9, **about),
        "foreign_domain": fencing.ForeignDomain(domain=DOMAIN, seen_domain=OTHER, **about),
        "unusable_fence": fencing.UnusableFence("", **about),
        "no_transaction": fencing.NoTransaction("", **about),
    }
    for kind, error in errors.items():
        assert isinstance(error, ticketing.TicketError)
        assert (error.kind, error.transient, error.owner, error.others) == (kind, False, None, ())


def assert_table_rejected(database: Database, marks: int = 0) -> None:
    connection = database.connect()
    write(connection, "unfenced")
    with pytest.raises(fencing.UnusableFence, match="Expected schema"):
        fencing.guard(connection, FakeTicket(1))
    connection.commit()
    assert database.buyer() == "nobody"
    assert database.query("SELECT count(*) FROM ticketing_fence") == (marks,)


class MySql8Cursor(pymysql.cursors.Cursor):
    """Emulates MySQL 8 on MariaDB: querying `information_schema` there reads InnoDB tables."""

    def execute(self, query: str, args: Any = None) -> int:
        if "information_schema" in query:
            super().execute("SELECT * FROM seats")
            self.fetchall()
        return super().execute(query, args)


def test_next_holder_sees_the_previous_write(database: Database) -> None:
    first, second = database.connect(), database.connect()
    if database.name == "mysql":
        second.cursorclass = MySql8Cursor
    fencing.guard(first, FakeTicket(7))
    write(first, "previous holder")
    begun = threading.Event()

    def next_holder(_: int) -> str:
        begun.set()
        fencing.guard(second, FakeTicket(9))
        cursor = second.cursor()
        cursor.execute("SELECT buyer FROM seats WHERE id = 12")
        return str(cursor.fetchone()[0])

    [seen] = on_threads(1, next_holder)
    begun.wait()
    # The result must be the same whether or not the thread is already blocked.
    time.sleep(0.3)
    assert not seen.done()
    first.commit()
    assert seen.result(TIMEOUT) == "previous holder"


def test_driver_error_propagates(database: Database) -> None:
    first, second = database.connect(), database.connect()
    fencing.guard(first, FakeTicket(7))
    short_timeout = {
        "postgresql": "SET lock_timeout = 100",
        "mysql": "SET innodb_lock_wait_timeout = 1",
        "sqlite": "PRAGMA busy_timeout = 100",
    }
    second.cursor().execute(short_timeout[database.name])
    with pytest.raises((psycopg.errors.LockNotAvailable, pymysql.OperationalError, sqlite3.OperationalError)):
        fencing.guard(second, FakeTicket(7))


def test_guard_requires_a_transaction(database: Database) -> None:
    connection = database.connect(autocommit=True)
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, FakeTicket(1))
    assert database.query("SELECT count(*) FROM ticketing_fence") == (0,)
    connection.cursor().execute("BEGIN")
    fencing.guard(connection, FakeTicket(2))
    write(connection, "a")
    connection.cursor().execute("ROLLBACK")
    assert database.query("SELECT count(*) FROM ticketing_fence") == (0,)
    assert database.buyer() == "nobody"


def test_read_only_transaction_is_reported(database: Database) -> None:
    connection = database.connect()
    connection.cursor().execute("PRAGMA query_only = ON" if database.name == "sqlite" else "SET TRANSACTION READ ONLY")
    with pytest.raises(fencing.UnusableFence, match="the transaction is read-only"):
        fencing.guard(connection, FakeTicket(1))


def test_schema_qualified_table(database: Database) -> None:
    connection = database.connect()
    schema = "other" if database.name == "sqlite" else f"{database.location}_other"
    table = f"{schema}.ticketing_fence"

    def execute(statement: str) -> None:
        connection.cursor().execute(statement)
        connection.commit()

    execute("ATTACH ':memory:' AS other" if database.name == "sqlite" else f"CREATE SCHEMA {schema}")
    # The default schema has a valid table of the same name, which must be neither inspected nor used.
    with pytest.raises(fencing.UnusableFence, match=f"{table} does not exist"):
        fencing.guard(connection, FakeTicket(2), table=table)
    execute(f"CREATE TABLE {table} ({BAD_SCHEMAS[database.name]['signed']})")
    with pytest.raises(fencing.UnusableFence, match="Expected schema"):
        fencing.guard(connection, FakeTicket(2), table=table)
    execute(f"DROP TABLE {table}")
    execute(fencing.schema(database.name, table=table))
    fencing.guard(connection, FakeTicket(2), table=table)
    connection.commit()
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(1), table=table)
    assert stored_tokens(database) == {}


def test_custom_table_name(bare: Database) -> None:
    bare.run(fencing.schema(bare.name, table="fences"))
    connection = bare.connect()
    fencing.guard(connection, FakeTicket(2), table="fences")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(1), table="fences")
    with pytest.raises(ValueError, match="invalid fence table name"):
        fencing.guard(connection, FakeTicket(1), table="fences; DROP TABLE seats")


@pytest.mark.parametrize(
    "ticket",
    [
        FakeTicket(-1),
        FakeTicket(2**64),
        FakeTicket(True),
        FakeTicket("7"),  # type: ignore[arg-type]
        FakeTicket(7.0),  # type: ignore[arg-type]
        FakeTicket(7, ""),
        FakeTicket(7, "k" * 129),
        FakeTicket(7, "é" * 65),
        FakeTicket(7, domain=None),
        FakeTicket(7, domain=""),
        FakeTicket(7, domain="F" * 32),
        FakeTicket(7, domain=b"0" * 32),  # type: ignore[arg-type]
    ],
    ids=repr,
)
def test_invalid_ticket_is_rejected(new_database: Callable[[str], Database], ticket: FakeTicket) -> None:
    with pytest.raises(ValueError):
        fencing.guard(new_database("sqlite").connect(), ticket)


@pytest.mark.parametrize(
    ("ticket", "error", "message"),
    [
        ([], ValueError, "at least one lock"),
        ("[]", ValueError, "at least one lock"),
        ("seat:12", ValueError, "not valid JSON"),
        ({"key": "k", "token": "x", "domain": DOMAIN}, ValueError, "`token` must be"),
        ({"key": "k", "token": "7"}, ValueError, "no fencing domain"),
        ([FakeTicket(7), FakeTicket(-1)], ValueError, "invalid fencing token -1"),
        (None, TypeError, "ticket must be"),
        ([[FakeTicket(7)]], TypeError, "ticket must be"),
    ],
)
def test_invalid_list_or_json_is_rejected(
    new_database: Callable[[str], Database], ticket: Any, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        fencing.guard(new_database("sqlite").connect(), ticket)


def test_unsupported_connection_type_is_rejected() -> None:
    with pytest.raises(TypeError, match="sqlite3, psycopg"):
        fencing.guard(object(), FakeTicket(1))  # type: ignore[arg-type]


def test_any_row_factory_is_supported(database: Database) -> None:
    connection = database.connect()
    if database.name == "postgresql":
        factories: list[Any] = [psycopg.rows.dict_row, psycopg.rows.scalar_row, psycopg.rows.namedtuple_row]
    elif database.name == "mysql":
        factories = [pymysql.cursors.DictCursor, pymysql.cursors.SSDictCursor]
    else:
        connection.text_factory = bytes
        factories = [
            sqlite3.Row,
            lambda cursor, row: {column[0]: value for column, value in zip(cursor.description, row)},
        ]
    for token, factory in enumerate(factories, 5):
        setattr(connection, "cursorclass" if database.name == "mysql" else "row_factory", factory)
        fencing.guard(connection, FakeTicket(token))
        with pytest.raises(fencing.StaleToken, match=f"the fence has seen {token}"):
            connection.commit()
            fencing.guard(connection, FakeTicket(1))


def test_rejection_aborts_a_psycopg_transaction_block(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"), "CREATE TABLE seats (id integer, buyer text)")
    sell(database, FakeTicket(9), "b")
    connection = database.connect(autocommit=True)
    with suppress(psycopg.errors.InFailedSqlTransaction), connection.transaction():
        with pytest.raises(fencing.StaleToken):
            fencing.guard(connection, FakeTicket(8))
        connection.execute("INSERT INTO seats VALUES (12, 'swallowed the error')")
    assert database.query("SELECT count(*) FROM seats") == (0,)
    with pytest.raises(fencing.StaleToken), connection.transaction():
        fencing.guard(connection, FakeTicket(8))
    with connection.transaction():
        fencing.guard(connection, FakeTicket(10))
    assert database.mark() == 10


def test_psycopg2(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"))
    connection = psycopg2.connect(database.url, cursor_factory=psycopg2.extras.RealDictCursor)
    fencing.guard(connection, FakeTicket(MAX_TOKEN))
    connection.commit()
    with pytest.raises(fencing.StaleToken) as caught, connection:
        fencing.guard(connection, FakeTicket(MAX_TOKEN - 1))
    assert caught.value.seen == MAX_TOKEN
    connection.autocommit = True
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, FakeTicket(MAX_TOKEN))
    connection.close()


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
def test_rejection_aborts_a_psycopg2_block_until_the_next_guard(database: Database, level: str) -> None:
    sell(database, FakeTicket(9), "b")
    connection = psycopg2.connect(database.url)
    connection.set_session(isolation_level=level)
    database.connections.append(connection)
    for guards_again in (False, True):
        with connection:
            with pytest.raises(fencing.StaleToken):
                fencing.guard(connection, FakeTicket(8))
            with pytest.raises(psycopg2.InternalError):
                write(connection, "swallowed the error")
            if guards_again:
                sell(database, FakeTicket(9), "committed after the rejection")
                fencing.guard(connection, FakeTicket(10))
                write(connection, "c")
        assert database.buyer() == ("c" if guards_again else "b")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(8))
    write(connection, "reusable outside a block")


@pytest.mark.filterwarnings("ignore:transaction already deassociated")
@pytest.mark.parametrize("scope", ["engine", "bound session", "savepoint", "connection of a session"])
def test_sqlalchemy_block_commits_nothing_after_a_caught_rejection(database: Database, scope: str) -> None:
    sell(database, FakeTicket(9), "b")
    engine = sqlalchemy.create_engine(database.sqlalchemy)
    factory: Any = engine if scope in ("engine", "bound session") else sqlalchemy.orm.sessionmaker(engine)
    with pytest.raises(sqlalchemy.exc.InvalidRequestError), factory.begin() as owner:
        guarded = owner
        if scope == "bound session":
            guarded = sqlalchemy.orm.Session(owner)
        elif scope == "connection of a session":
            guarded = owner.connection()
        with pytest.raises(fencing.StaleToken), owner.begin_nested() if scope == "savepoint" else nullcontext():
            ticketing.fencing.sqlalchemy.guard(guarded, FakeTicket(8))
        owner.execute(sqlalchemy.text("UPDATE seats SET buyer = 'swallowed the error'"))
    assert database.buyer() == "b"
    engine.dispose()


def test_transaction_id_is_checked_if_the_driver_cannot_report_it() -> None:
    """Simulates a pooler that routes each statement to a different connection."""
    check = Check("postgresql", "%s", FakeTicket(7), fencing.TABLE, None)
    rows = [(None, None, "1000"), ("p", "domain text, lock_key text PRIMARY KEY, token numeric(20,0)", None), (DOMAIN, "7", "1001")]
    with pytest.raises(fencing.NoTransaction, match="autocommit mode"):
        for _ in check:
            check.record([rows.pop(0)])


async def test_psycopg_with_asyncio(new_database: Callable[[str], Database]) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"), "CREATE TABLE seats (id integer, buyer text)")
    async with await psycopg.AsyncConnection.connect(database.url) as connection:
        await fencing.guard_async(connection, FakeTicket(9))
        await connection.execute("INSERT INTO seats VALUES (12, 'b')")
        await connection.commit()
        with pytest.raises(fencing.StaleToken) as caught:
            await fencing.guard_async(connection, FakeTicket(MAX_TOKEN - 1, "other"))
            await fencing.guard_async(connection, FakeTicket(8))
        assert caught.value.seen == 9
        with pytest.raises(fencing.StaleToken):
            async with connection.transaction():
                await fencing.guard_async(connection, FakeTicket(8))
        assert connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        await connection.set_autocommit(True)
        with pytest.raises(fencing.NoTransaction):
            await fencing.guard_async(connection, FakeTicket(10))
    assert database.query("SELECT count(*) FROM ticketing_fence") == (1,)


def test_sqlalchemy(database: Database) -> None:
    engine = sqlalchemy.create_engine(database.sqlalchemy)
    update = sqlalchemy.text("UPDATE seats SET buyer = :buyer WHERE id = 12")
    guard = ticketing.fencing.sqlalchemy.guard
    with sqlalchemy.orm.Session(engine) as session, session.begin():
        guard(session, FakeTicket(2**63))
        session.execute(update, {"buyer": "b"})
    assert (database.buyer(), database.mark()) == ("b", 2**63)
    with pytest.raises(fencing.StaleToken) as caught, sqlalchemy.orm.Session(engine) as session, session.begin():
        session.execute(update, {"buyer": "too late"})
        guard(session, FakeTicket(2**63 - 1))
    assert caught.value.seen == 2**63
    with sqlalchemy.orm.Session(engine) as session, pytest.raises(sqlalchemy.exc.InvalidRequestError), session.begin():
        with pytest.raises(fencing.ForeignDomain):
            guard(session, FakeTicket(MAX_TOKEN, domain=OTHER))
        session.execute(update, {"buyer": "swallowed the error"})
    with engine.begin() as connection:
        guard(connection, FakeTicket(MAX_TOKEN))
        connection.execute(update, {"buyer": "c"})
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        with pytest.raises(fencing.NoTransaction):
            guard(connection, FakeTicket(MAX_TOKEN))
    assert (database.buyer(), database.mark()) == ("c", MAX_TOKEN)
    engine.dispose()


def test_sqlalchemy_scoped_session(database: Database) -> None:
    engine = sqlalchemy.create_engine(database.sqlalchemy)
    session = sqlalchemy.orm.scoped_session(sqlalchemy.orm.sessionmaker(engine))
    ticketing.fencing.sqlalchemy.guard(session, FakeTicket(9))
    session.commit()
    session.execute(sqlalchemy.text("UPDATE seats SET buyer = 'too late'"))
    # The savepoint must not hide the cause.
    with pytest.raises(fencing.StaleToken), session.begin_nested():
        ticketing.fencing.sqlalchemy.guard(session, FakeTicket(8))
    session.commit()
    assert (database.buyer(), database.mark()) == ("nobody", 9)
    session.remove()
    engine.dispose()


def test_sqlalchemy_fences_a_multi_lock(database: Database, broker: ticketing.TicketBroker) -> None:
    engine = sqlalchemy.create_engine(database.sqlalchemy)
    with broker.hold(["seat:13", "seat:12"]) as both:
        with sqlalchemy.orm.Session(engine) as session, session.begin():
            ticketing.fencing.sqlalchemy.guard(session, both)
        assert stored_tokens(database) == both.tokens
    engine.dispose()


@pytest.mark.parametrize("begun_by", ["driver", "application", "none"])
def test_sqlalchemy_sqlite_transaction_modes(new_database: Callable[[str], Database], begun_by: str) -> None:
    database = new_database("sqlite")
    database.run(fencing.schema("sqlite"), "CREATE TABLE seats (id integer, buyer text)")
    engine = sqlalchemy.create_engine(database.sqlalchemy)

    @sqlalchemy.event.listens_for(engine, "connect")
    def connected(connection: sqlite3.Connection, _: object) -> None:
        if begun_by != "driver":
            connection.isolation_level = None

    @sqlalchemy.event.listens_for(engine, "begin")
    def begun(connection: sqlalchemy.Connection) -> None:
        if begun_by == "application":
            connection.exec_driver_sql("BEGIN IMMEDIATE")

    guard = ticketing.fencing.sqlalchemy.guard
    if begun_by == "none":
        with pytest.raises(fencing.NoTransaction), engine.begin() as connection:
            guard(connection, FakeTicket(9))
        assert database.query("SELECT count(*) FROM ticketing_fence") == (0,)
    else:
        with pytest.raises(ZeroDivisionError), engine.begin() as connection:
            guard(connection, FakeTicket(9))
            raise ZeroDivisionError
        assert database.query("SELECT count(*) FROM ticketing_fence") == (0,)
        with engine.begin() as connection:
            guard(connection, FakeTicket(9))
        assert database.mark() == 9
    engine.dispose()


def test_sqlalchemy_rejects_an_autocommit_connection(new_database: Callable[[str], Database]) -> None:
    database = new_database("sqlite")
    database.run(fencing.schema("sqlite"))
    engine = sqlalchemy.create_engine(database.sqlalchemy, connect_args={"autocommit": True})
    with pytest.raises(fencing.NoTransaction), engine.begin() as connection:
        ticketing.fencing.sqlalchemy.guard(connection, FakeTicket(9))
    assert database.query("SELECT count(*) FROM ticketing_fence") == (0,)
    engine.dispose()


async def test_sqlalchemy_with_asyncio(new_database: Callable[[str], Database]) -> None:
    from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine

    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"))
    engine = create_async_engine(database.sqlalchemy)
    async with AsyncSession(engine) as session, session.begin():
        await ticketing.fencing.sqlalchemy.guard_async(session, FakeTicket(9))
    with pytest.raises(fencing.StaleToken):
        async with AsyncSession(engine) as session, session.begin():
            await ticketing.fencing.sqlalchemy.guard_async(session, FakeTicket(8))
    scoped = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
    await ticketing.fencing.sqlalchemy.guard_async(scoped, FakeTicket(10))
    await scoped.commit()
    await scoped.remove()
    assert database.mark() == 10
    await engine.dispose()


def test_sqlite_autocommit_attribute(tmp_path: Any) -> None:
    connect: Any = sqlite3.connect
    connection = connect(tmp_path / "seats", autocommit=True)
    connection.execute(fencing.schema("sqlite"))
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, FakeTicket(1))
    connection.autocommit = False
    fencing.guard(connection, FakeTicket(1))
    connection.close()


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("bare", ["postgresql", "sqlite"], indirect=True)
def test_rejection_discards_writes_if_the_driver_ignores_rollback(database: Database, end: str) -> None:
    database.run(f"INSERT INTO ticketing_fence VALUES ('seat:12', '{DOMAIN}', '{9:020}')")
    connection: Any = database.connect() if database.name == "sqlite" else psycopg2.connect(database.url)
    connection.autocommit = True
    cursor = connection.cursor()
    cursor.execute("BEGIN")
    cursor.execute("UPDATE seats SET buyer = 'before the guard'")
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(8))
    if database.name == "postgresql":
        with pytest.raises(connection.InternalError):
            cursor.execute("UPDATE seats SET buyer = 'swallowed the error'")
    cursor.execute(end)
    cursor.execute("SELECT buyer FROM seats")
    assert cursor.fetchall() == [("nobody",)]
    connection.close()


@pytest.mark.parametrize("bare", ["sqlite"], indirect=True)
def test_rejection_reopens_the_transaction_that_an_error_has_ended(database: Database) -> None:
    connection: Any = database.connect()
    connection.autocommit = False
    with pytest.raises(sqlite3.IntegrityError):
        connection.execute("INSERT OR ROLLBACK INTO ticketing_fence VALUES (NULL, NULL, NULL)")
    with pytest.raises(fencing.NoTransaction):
        fencing.guard(connection, FakeTicket(7))
    assert connection.in_transaction


def test_errors_can_be_pickled_and_copied() -> None:
    stale = fencing.StaleToken(key="k", token=MAX_TOKEN - 1, seen=MAX_TOKEN)
    foreign = fencing.ForeignDomain(key="k", token=1, domain=DOMAIN, seen_domain=OTHER)
    plain = fencing.NoTransaction("none", key="k", token=1)
    for error in (stale, foreign, plain):
        for other in (pickle.loads(pickle.dumps(error)), copy.copy(error)):
            assert (type(other), vars(other), str(other)) == (type(error), vars(error), str(error))
