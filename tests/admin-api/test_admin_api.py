"""Servers answer what docs/openapi.yaml says, and it says nothing that they do not answer."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import jsonschema_rs
import pytest
import requests
from client import Client
from document import API, DOCUMENT
from schemathesis import Case
from servers import KEY, ROOT, eventually

OPERATOR = {"ticketing-operator": "1"}

#: A page whose name leads to the server all of a sudden.
ELSEWHERE = {"host": "locks.example"}

#: What no test can bring about: a server that is too busy to look at its locks.
OVERDUE = {("GET", "/locks", 503), ("GET", "/locks/{key}", 503), ("DELETE", "/locks/{key}", 503)}

#: These need 256 mutations in flight. A unit test of the server covers that limit.
OVERLOADED = {("POST", path, 503) for path in ("/replace/{slot}", "/transfer", "/finish-upgrade")}


@API.parametrize()
def test_generated_requests(case: Case[Any], alone: str, cluster: list[str], session: requests.Session) -> None:
    """Good ones and bad ones: the document knows the status, the type and the body of each answer."""
    for server in (alone, cluster[0]):
        case.call_and_validate(base_url=server, session=session)


def test_every_answer_comes(alone: str, in_grace: str, cluster: list[str], session: requests.Session) -> None:
    client = Client(session)
    ask = client.ask

    def leaders() -> list[str]:
        return [node for node in cluster if ask(node, "GET", "/status", 200)["cluster"]["serving"]]

    eventually(lambda: len(leaders()) == 1, "a leader")
    [leader] = leaders()
    follower = next(node for node in cluster if node != leader)

    for path in ("/healthz", "/readyz", "/status", "/metrics", "/"):
        ask(alone, "GET", path, 200)
    ask(in_grace, "GET", "/readyz", 503)
    ask(alone, "GET", "/", 403, headers=ELSEWHERE)

    assert [lock["key"] for lock in ask(leader, "GET", "/locks", 200)["locks"]] == [KEY]
    ask(alone, "GET", "/locks", 400, sort="size")
    ask(alone, "GET", "/locks", 403, headers=ELSEWHERE)
    ask(follower, "GET", "/locks", 421)

    assert len(ask(leader, "GET", "/locks/{key}", 200, part=KEY)["queue"]) == 2
    ask(alone, "GET", "/locks/{key}", 400, part="%ff")
    ask(alone, "GET", "/locks/{key}", 403, part=KEY, headers=ELSEWHERE)
    ask(alone, "GET", "/locks/{key}", 404, part="nobody")
    ask(follower, "GET", "/locks/{key}", 421, part=KEY)

    grant = {"token": ask(alone, "GET", "/locks/{key}", 200, part=KEY)["token"], "reason": "a test"}
    ask(alone, "DELETE", "/locks/{key}", 400, part=KEY, headers=OPERATOR)
    ask(alone, "DELETE", "/locks/{key}", 403, part=KEY, **grant)
    ask(follower, "DELETE", "/locks/{key}", 421, part=KEY, headers=OPERATOR, **grant)
    ask(alone, "DELETE", "/locks/{key}", 200, part=KEY, headers=OPERATOR, **grant)
    ask(alone, "DELETE", "/locks/{key}", 404, part=KEY, headers=OPERATOR, **grant)
    assert [freed["key"] for freed in ask(alone, "GET", "/forced-releases", 200)["forced_releases"]] == [KEY]
    ask(alone, "GET", "/forced-releases", 403, headers=ELSEWHERE)

    for path in ("/replace/{slot}", "/finish-upgrade", "/transfer"):
        ask(leader, "POST", path, 403, part="a")
        ask(alone, "POST", path, 409, part="a", headers=OPERATOR)

        def is_done(path: str = path) -> bool:
            return client.send(leader, "POST", path, part="a", headers=OPERATOR).status_code == 200

        # At first the nodes may not know enough of each other.
        eventually(is_done, path)
    ask(alone, "POST", "/replace/{slot}", 400, part="%ff", headers=OPERATOR)
    ask(alone, "POST", "/transfer", 400, headers=OPERATOR, towards="a")

    for server in (alone, leader):
        # A chart begins with the second event.
        for seen in ("0", "1"):
            ask(server, "GET", "/events", 200, headers={"last-event-id": seen})
    # What was asked for a moment ago is told again.
    eventually(lambda: bool(ask(alone, "GET", "/events", 200)["forced_releases"]), "the forced release")
    ask(alone, "GET", "/events", 403, headers=ELSEWHERE)

    documented = {
        (method.upper(), path, int(status))
        for path, operations in DOCUMENT["paths"].items()
        for method, operation in operations.items()
        if method != "parameters"
        for status in operation["responses"]
    }
    assert documented - client.met == OVERDUE | OVERLOADED
    # Learners have the schema of `voters`. The chaos tests check the strings in `degraded`.
    assert client.always_empty == {"learners", "degraded"}


def test_every_route_is_in_the_document() -> None:
    sources = (ROOT / "server" / "src" / "admin").rglob("*.rs")
    routes = {route for source in sources for route in re.findall(r'\.route\(\s*"([^"]+)"', source.read_text())}
    assert {route.replace("{*", "{") for route in routes} == set(DOCUMENT["paths"])


def examples(node: Any) -> Iterator[tuple[Any, Any]]:
    """Each example of the document with its schema."""
    if isinstance(node, dict):
        if "schema" in node and "example" in node:
            yield node["schema"], node["example"]
        for part in node.values():
            yield from examples(part)


@pytest.mark.parametrize(("schema", "example"), list(examples(DOCUMENT)))
def test_examples_obey_their_schemas(schema: dict[str, Any], example: Any) -> None:
    jsonschema_rs.validate({**schema, "components": DOCUMENT["components"]}, example)
