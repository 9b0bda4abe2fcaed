"""Real databases for the fencing tests: always SQLite, and the others if they are running."""

import json
import os
import sqlite3
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pymysql
import pytest
from ticketing import fencing

#: The ports that `tests/support/databases.py` reported, by database.
DATABASES: dict[str, int] = json.loads(os.environ.get("TICKETING_DATABASES", "{}"))
NAMES = ["postgresql", "mysql", "sqlite"]
DOMAIN = "0123456789abcdef" * 2
OTHER = "f" * 32


@dataclass(frozen=True)
class FakeTicket:
    """The ticket fields that a holder presents to a fence."""

    token: int
    key: str = "seat:12"
    domain: str | None = DOMAIN


def port(name: str) -> int:
    if name not in DATABASES:
        pytest.skip("database not in TICKETING_DATABASES: run `cargo xtask test fencing`")
    return DATABASES[name]


@dataclass
class Database:
    """A fresh database and the connections that a test has opened to it."""

    name: str
    #: The file path (SQLite) or the database name.
    location: str
    connections: list[Any]
    #: The server of the `mysql` dialect.
    server: str = "mariadb"

    def connect(self, *, autocommit: bool = False) -> Any:
        connection: Any
        if self.name == "postgresql":
            connection = psycopg.connect(self.url, autocommit=autocommit)
        elif self.name == "mysql":
            connection = pymysql.connect(
                host="127.0.0.1", port=port(self.server), user="root", database=self.location, autocommit=autocommit
            )
        else:
            connection = sqlite3.connect(self.location, timeout=60, check_same_thread=False)
            if autocommit:
                connection.isolation_level = None
        self.connections.append(connection)
        return connection

    @property
    def url(self) -> str:
        return f"postgresql://test@127.0.0.1:{port('postgresql')}/{self.location}"

    @property
    def sqlalchemy(self) -> str:
        return {
            "postgresql": lambda: self.url.replace("postgresql:", "postgresql+psycopg:"),
            "mysql": lambda: f"mysql+pymysql://root@127.0.0.1:{port(self.server)}/{self.location}",
            "sqlite": lambda: f"sqlite:///{self.location}",
        }[self.name]()

    def run(self, *statements: str) -> None:
        """Executes each statement in its own transaction."""
        connection = self.connect(autocommit=True)
        for statement in statements:
            connection.cursor().execute(statement)

    def query(self, statement: str) -> tuple[Any, ...]:
        """Returns one row of committed data."""
        cursor = self.connect(autocommit=True).cursor()
        cursor.execute(statement)
        return tuple(cursor.fetchone())

    def buyer(self) -> str:
        return str(self.query("SELECT buyer FROM seats WHERE id = 12")[0])

    def mark(self) -> int:
        return int(self.query("SELECT token FROM ticketing_fence WHERE lock_key = 'seat:12'")[0])


@pytest.fixture
def new_database(tmp_path: Path) -> Iterator[Callable[[str], Database]]:
    """A factory for empty databases of a given kind. `mysql` runs on MariaDB, and `mysql-server` on MySQL."""
    created: list[Database] = []

    def new(name: str) -> Database:
        location = f"test_{uuid.uuid4().hex}"
        name, server = ("mysql", "mysql") if name == "mysql-server" else (name, "mariadb")
        if name == "postgresql":
            url = f"postgresql://test@127.0.0.1:{port(name)}/postgres"
            with psycopg.connect(url, autocommit=True) as connection:
                # A database name cannot be a bind parameter.
                connection.execute(f"CREATE DATABASE {location}".encode())
        elif name == "mysql":
            with pymysql.connect(host="127.0.0.1", port=port(server), user="root") as admin:
                admin.cursor().execute(f"CREATE DATABASE {location}")
        else:
            location = str(tmp_path / location)
        created.append(Database(name, location, [], server))
        return created[-1]

    yield new
    for database in created:
        for connection in database.connections:
            connection.close()


@pytest.fixture(params=NAMES)
def bare(request: pytest.FixtureRequest, new_database: Callable[[str], Database]) -> Database:
    """A database with a `seats` table and no fence table."""
    database = new_database(request.param)
    engine = " ENGINE = InnoDB" if database.name == "mysql" else ""
    database.run(f"CREATE TABLE seats (id integer PRIMARY KEY, buyer varchar(40)){engine}")
    database.run("INSERT INTO seats VALUES (12, 'nobody')")
    return database


@pytest.fixture
def database(bare: Database) -> Database:
    bare.run(fencing.schema(bare.name))
    return bare
