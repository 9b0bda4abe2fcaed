"""docs/reference/fence-table.md has working SQL, and so do the manual's fencing recipes."""

import itertools
import socket
from collections.abc import Callable
from typing import Any
from unittest import mock

import fastapi
import fastapi.testclient
import pytest
import ticketing
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.runtime.environment import EnvironmentContext
from fences import DOMAIN, OTHER, Database, FakeTicket, port
from sqlalchemy import MetaData, create_engine
from support import block, blocks, is_free
from ticketing import fencing


def test_documented_statements_share_the_fence_with_the_helpers(database: Database) -> None:
    page = "docs/reference/fence-table.md"
    documented = [text.strip() for text in blocks(page, "sql")]
    # Each database's statements follow its schema.
    following = documented[documented.index(fencing.schema(database.name)) + 1 :]
    statements = [it for it in itertools.takewhile(lambda it: "CREATE TABLE" not in it, following) if ":key" in it]
    connection = database.connect()

    def present(token: int) -> int:
        cursor = connection.cursor()
        for statement in statements:
            cursor.execute(statement.replace(":key", "'seat:12'").replace(":domain", f"'{DOMAIN}'").replace(":token", f"'{token:020}'"))
        ((domain, stored, *_),) = cursor.fetchall()
        assert domain == DOMAIN
        return int(stored)

    assert present(7) == 7
    with pytest.raises(fencing.StaleToken):
        fencing.guard(connection, FakeTicket(6))
    fencing.guard(connection, FakeTicket(9))
    assert (present(8), present(10)) == (9, 10)


def test_alembic_keeps_the_fence_table(database: Database) -> None:
    engine, models = create_engine(database.sqlalchemy), MetaData()
    with engine.connect() as connection:
        context = EnvironmentContext(Config(), mock.Mock())
        names = {"context": context, "connection": connection, "target_metadata": models}
        exec(block("docs/reference/fence-table.md", "python", "context.configure"), names)
        changes: Any = compare_metadata(context.get_context(), models)
    engine.dispose()
    assert [(kind, table.name) for kind, table in changes] == [("remove_table", "seats")]


def test_single_row_fence(bare: Database) -> None:
    statement = block("docs/concepts/fencing.md", "sql", "UPDATE seats").replace(":seat", "12")
    bare.run("ALTER TABLE seats ADD fence bigint NOT NULL DEFAULT 0")
    for token, buyer, expected in ((7, "a", "a"), (7, "again", "again"), (9, "b", "b"), (8, "too late", "b")):
        bare.run(statement.replace(":buyer", f"'{buyer}'").replace(":token", str(token)))
        assert bare.buyer() == expected


def test_fastapi_dependency_commits_and_releases_before_the_response(
    broker: ticketing.TicketBroker, new_database: Callable[[str], Database], monkeypatch: pytest.MonkeyPatch
) -> None:
    database = new_database("postgresql")
    database.run(fencing.schema("postgresql"), "CREATE TABLE accounts AS SELECT 0 AS balance")
    monkeypatch.setenv("DATABASE_URL", database.url)
    recipe: dict[str, Any] = {}
    exec(block("docs/sdks/python-frameworks.md", "python", "# wallet.py"), recipe)
    app, seen = fastapi.FastAPI(), []
    app.state.broker = broker

    def deposit(db: Any, tasks: fastapi.BackgroundTasks, lose: bool = False) -> None:
        db.execute("UPDATE accounts SET balance = balance + 1")
        tasks.add_task(lambda: seen.append((*database.query("SELECT balance FROM accounts"), is_free(broker, "account:7"))))
        if lose:
            broker.release_sync("account:7", int(db.execute("SELECT token FROM ticketing_fence").fetchone()[0]))

    deposit.__annotations__["db"] = recipe["LockedAccount"]
    app.post("/{account_id}")(deposit)
    client = fastapi.testclient.TestClient(app, raise_server_exceptions=False)
    assert client.post("/7").status_code == 200
    assert seen == [(1, True)]
    assert client.post("/7?lose=true").status_code == 500


class Redis:
    """A minimal Redis client."""

    def __init__(self) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port("redis")))
        self._reader = self._socket.makefile("rb")

    def command(self, *args: str) -> object:
        encoded = [arg.encode() for arg in args]
        self._socket.sendall(
            b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%s\r\n" % (len(arg), arg) for arg in encoded)
        )
        return self._read_reply()

    def _read_reply(self) -> object:
        kind, rest = (line := self._reader.readline().decode().strip())[:1], line[1:]
        if kind == "$":
            return None if rest == "-1" else self._reader.read(int(rest) + 2).decode()[:-2]
        return [self._read_reply() for _ in range(int(rest))] if kind == "*" else f"{kind}{rest}"

    def close(self) -> None:
        self._reader.close()
        self._socket.close()


def test_redis_script() -> None:
    (script,) = blocks("docs/reference/fence-table.md", "lua")
    redis = Redis()
    redis.command("DEL", "{seat:12}fence", "{seat:12}")

    def write(token: int, value: str, domain: str = DOMAIN) -> object:
        return redis.command("EVAL", script, "2", "{seat:12}fence", "{seat:12}", domain, f"{token:020}", value)

    for low, high in ((8, 9), (2**53, 2**53 + 1), (2**63 - 1, 2**63), (2**64 - 2, 2**64 - 1)):
        assert write(high, str(high)) == write(high, str(high)) == ["written"]
        assert write(low, "too late") == ["stale", f"{high:020}"]
        assert redis.command("GET", "{seat:12}") == str(high)
    assert write(2**64 - 1, "foreign domain", OTHER) == ["foreign", DOMAIN]
    error = redis.command("EVAL", script, "2", "f", "d", DOMAIN, "7", "short")
    assert "20 digits" in str(error)
    assert redis.command("GET", "{seat:12}") == str(2**64 - 1)
    redis.close()


def test_redis_script_fences_readers_by_generation(broker: ticketing.TicketBroker) -> None:
    (script,) = blocks("docs/reference/fence-table.md", "lua")
    redis = Redis()
    redis.command("DEL", "{catalog}fence")

    def write(ticket: ticketing.Ticket) -> object:
        generation = f"{ticket.generation:020}"
        return redis.command("EVAL", script, "2", "{catalog}fence", "{catalog}", DOMAIN, generation, "x")

    with broker.hold("catalog", shared=True) as first, broker.hold("catalog", shared=True) as second:
        assert write(second) == write(first) == ["written"]
    with broker.hold("catalog") as writer:
        assert write(writer) == ["written"]
        assert write(second) == ["stale", f"{writer.token:020}"]
    redis.close()
