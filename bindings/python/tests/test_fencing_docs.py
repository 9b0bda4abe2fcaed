"""docs/fencing.md says what the helpers do, word for word; and its fences for one row and for Redis hold."""

from __future__ import annotations

import socket

import pytest
from fences import DOMAIN, OTHER, Database, port
from support import block, blocks
from ticketing.fencing import _dialects


@pytest.mark.parametrize("dialect", dict.fromkeys(_dialects.DIALECTS.values()), ids=lambda dialect: dialect.name)
def test_the_page_has_each_statement(dialect: _dialects.Dialect) -> None:
    said = [text.strip() for text in blocks("docs/fencing.md", "sql")]
    for statement in (dialect.create, *dialect.raise_and_look):
        assert statement in said


def test_the_statement_for_one_row(bare: Database) -> None:
    statement = block("docs/fencing.md", "sql", "UPDATE seats").replace(":seat", "12")
    bare.run("ALTER TABLE seats ADD fence bigint NOT NULL DEFAULT 0")
    for token, buyer, stands in ((7, "a", "a"), (7, "again", "again"), (9, "b", "b"), (8, "too late", "b")):
        bare.run(statement.replace(":buyer", f"'{buyer}'").replace(":token", str(token)))
        assert bare.buyer() == stands


class Redis:
    """As much of its protocol as it takes."""

    def __init__(self) -> None:
        self._line = socket.create_connection(("127.0.0.1", port("redis")))
        self._read = self._line.makefile("rb")

    def ask(self, *words: str) -> object:
        said = [word.encode() for word in words]
        self._line.sendall(b"*%d\r\n" % len(said) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in said))
        return self._answer()

    def _answer(self) -> object:
        kind, rest = (line := self._read.readline().decode().strip())[:1], line[1:]
        if kind == "$":
            return None if rest == "-1" else self._read.read(int(rest) + 2).decode()[:-2]
        return [self._answer() for _ in range(int(rest))] if kind == "*" else f"{kind}{rest}"

    def close(self) -> None:
        self._read.close()
        self._line.close()


def test_the_script_for_redis() -> None:
    (script,) = blocks("docs/fencing.md", "lua")
    redis = Redis()
    redis.ask("FLUSHALL")

    def write(token: int, value: str, domain: str = DOMAIN) -> object:
        return redis.ask("EVAL", script, "2", "{seat:12}fence", "{seat:12}", domain, f"{token:020}", value)

    for low, high in ((8, 9), (2**53, 2**53 + 1), (2**63 - 1, 2**63), (2**64 - 2, 2**64 - 1)):
        assert write(high, str(high)) == write(high, str(high)) == ["written"]
        assert write(low, "too late") == ["stale", f"{high:020}"]
        assert redis.ask("GET", "{seat:12}") == str(high)
    assert write(2**64 - 1, "of elsewhere", OTHER) == ["foreign", DOMAIN]
    refused = redis.ask("EVAL", script, "2", "f", "d", DOMAIN, "7", "short")
    assert "20 digits" in str(refused)
    assert redis.ask("GET", "{seat:12}") == str(2**64 - 1)
    redis.close()
