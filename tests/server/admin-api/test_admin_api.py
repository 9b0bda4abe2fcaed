"""Servers conform to docs/openapi.yaml, and every documented response can occur."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest
import requests
from client import Client
from document import API, DOCUMENT
from schemathesis import Case
from servers import BIN, KEY, ROOT, TIMEOUT, eventually, running

OPERATOR = {"ticketing-operator": "1"}

#: The `host` header of a DNS rebinding page.
FOREIGN_HOST = {"host": "locks.example"}

#: These need a server that is too busy to read its locks, which a test cannot arrange.
TIMED_OUT = {("GET", "/locks", 503), ("GET", "/locks/{key}", 503), ("DELETE", "/locks/{key}", 503)}

#: These need 256 mutations in flight. A unit test of the server covers that limit.
OVERLOADED = {("POST", path, 503) for path in ("/replace/{slot}", "/transfer", "/resize", "/abort-plan")}


@API.parametrize()
def test_generated_requests(case: Case[Any], standalone: str, cluster: list[str], session: requests.Session) -> None:
    """For valid and invalid requests, the status, content type and body match the document."""
    for server in (standalone, cluster[0]):
        case.call_and_validate(base_url=server, session=session)


def test_every_documented_response_occurs(standalone: str, in_grace: str, cluster: list[str], session: requests.Session, tmp_path: Path) -> None:
    client = Client(session)
    expect = client.expect

    def leaders() -> list[str]:
        return [node for node in cluster if expect(node, "GET", "/status", 200)["cluster"]["serving"]]

    eventually(lambda: len(leaders()) == 1, "a leader")
    [leader] = leaders()
    follower = next(node for node in cluster if node != leader)

    for path in ("/healthz", "/readyz", "/leaderz", "/status", "/metrics", "/"):
        expect(standalone, "GET", path, 200)
    expect(in_grace, "GET", "/readyz", 503)
    for node in (in_grace, follower):
        expect(node, "GET", "/leaderz", 503)
    expect(standalone, "GET", "/", 403, headers=FOREIGN_HOST)

    assert [lock["key"] for lock in expect(leader, "GET", "/locks", 200)["locks"]] == [KEY]
    expect(standalone, "GET", "/locks", 400, sort="size")
    expect(standalone, "GET", "/locks", 403, headers=FOREIGN_HOST)
    expect(follower, "GET", "/locks", 421)

    assert len(expect(leader, "GET", "/locks/{key}", 200, part=KEY)["queue"]) == 2
    expect(standalone, "GET", "/locks/{key}", 400, part="%ff")
    expect(standalone, "GET", "/locks/{key}", 403, part=KEY, headers=FOREIGN_HOST)
    expect(standalone, "GET", "/locks/{key}", 404, part="nobody")
    expect(follower, "GET", "/locks/{key}", 421, part=KEY)

    grant = {"token": expect(standalone, "GET", "/locks/{key}", 200, part=KEY)["token"], "reason": "a test"}
    expect(standalone, "DELETE", "/locks/{key}", 400, part=KEY, headers=OPERATOR)
    expect(standalone, "DELETE", "/locks/{key}", 403, part=KEY, **grant)
    expect(follower, "DELETE", "/locks/{key}", 421, part=KEY, headers=OPERATOR, **grant)
    expect(standalone, "DELETE", "/locks/{key}", 200, part=KEY, headers=OPERATOR, **grant)
    expect(standalone, "DELETE", "/locks/{key}", 404, part=KEY, headers=OPERATOR, **grant)
    assert [release["key"] for release in expect(standalone, "GET", "/forced-releases", 200)["forced_releases"]] == [KEY]
    expect(standalone, "GET", "/forced-releases", 403, headers=FOREIGN_HOST)

    # The second holder has waited.
    grant["token"] = expect(standalone, "GET", "/locks/{key}", 200, part=KEY)["token"]
    expect(standalone, "DELETE", "/locks/{key}", 200, part=KEY, headers=OPERATOR, **grant)
    assert [hold["end"] for hold in expect(standalone, "GET", "/history", 200, key=KEY)["holds"]] == ["forced", "forced"]
    assert [entry["key"] for entry in expect(standalone, "GET", "/contention", 200)["keys"]] == [KEY]
    for path, query in (("/history", {"key": KEY}), ("/contention", {})):
        expect(follower, "GET", path, 200, **query)
        expect(standalone, "GET", path, 400, limit="0", **query)
        expect(standalone, "GET", path, 403, headers=FOREIGN_HOST, **query)
        expect(in_grace, "GET", path, 409, **query)
    eventually(lambda: bool(expect(standalone, "GET", "/events", 200)["locks"]["most_waited"]), "the contended key")

    voters = expect(leader, "GET", "/status", 200)["cluster"]["voters"]
    # A client that holds `b` and waits for `c`.
    cli: list[str | Path] = [BIN / "ticketing", "--server", ",".join(voter["client"] for voter in voters)]
    with running(tmp_path, *cli, "hold", "c", "--", "sh", "-c", "echo holding; exec sleep 250") as find:
        find("holding")
        with running(tmp_path, *cli, "hold", "b", "--key", "c", "--wait", "250", "--", "true"):
            eventually(lambda: bool(expect(leader, "GET", "/events", 200)["oldest_wait"]), "the oldest waiter")
            assert [wait["key"] for wait in expect(leader, "GET", "/locks/{key}", 200, part="b")["holder_waits_for"]] == ["c"]

    unchanged = {"cluster": ",".join("{slot}={peer}@{client}".format(**voter) for voter in voters)}
    for path in ("/abort-plan", "/resize", "/replace/{slot}", "/transfer"):
        query = unchanged if path == "/resize" else {}
        expect(leader, "POST", path, 403, part="a", **query)
        expect(standalone, "POST", path, 409, part="a", headers=OPERATOR, **query)

        def is_done(path: str = path, query: dict[str, str] = query) -> bool:
            return client.send(leader, "POST", path, part="a", headers=OPERATOR, **query).status_code == 200

        # The members may not have exchanged enough information yet.
        eventually(is_done, path)
    expect(standalone, "POST", "/replace/{slot}", 400, part="%ff", headers=OPERATOR)
    expect(standalone, "POST", "/transfer", 400, headers=OPERATOR, towards="a")
    expect(standalone, "POST", "/resize", 400, headers=OPERATOR)
    assert "3 or 5" in expect(leader, "POST", "/resize", 409, headers=OPERATOR, cluster="")
    expect(leader, "POST", "/resize", 403, headers=OPERATOR | FOREIGN_HOST, **unchanged)
    expect(leader, "POST", "/abort-plan", 403, headers=OPERATOR | FOREIGN_HOST)
    assert expect(leader, "GET", "/status", 200)["cluster"]["plan"]["members"] == ["a"]

    for server in (standalone, leader):
        # Charts have data from the second event on.
        for seen in ("0", "1"):
            expect(server, "GET", "/events", 200, headers={"last-event-id": seen})
    # The server may repeat a recent snapshot.
    eventually(lambda: bool(expect(standalone, "GET", "/events", 200)["forced_releases"]), "the forced release")
    expect(standalone, "GET", "/events", 403, headers=FOREIGN_HOST)

    documented = {
        (method.upper(), path, int(status))
        for path, operations in DOCUMENT["paths"].items()
        for method, operation in operations.items()
        if method != "parameters"
        for status in operation["responses"]
    }
    assert documented - client.covered == TIMED_OUT | OVERLOADED
    # Learners have the schema of `voters`. The chaos tests check the strings in `degraded`, and the tests of
    # the manual those in `adding` and `removing`. `missing` needs a member that is down, as in the CLI's history tests.
    assert client.always_empty == {"learners", "degraded", "adding", "removing", "missing"}


def test_metrics_name_the_oldest_holder_only_to_a_caller_that_may_list_locks(session: requests.Session, tmp_path: Path) -> None:
    expect = Client(session).expect
    flags = ["--in-memory", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    with running(tmp_path, BIN / "ticketing-server", *flags) as find:
        address, admin = find(r"listening client=(\S+) admin=(\S+) ")
        server = f"http://{admin}"
        with running(tmp_path, BIN / "ticketing", "--server", address, "hold", KEY, "--", "sleep", "250", TICKETING_CLIENT_NAME="backup"):

            def metrics(**headers: str) -> str:
                # The wait outlasts an admin connection.
                return str(expect(server, "GET", "/metrics", 200, headers={"connection": "close", **headers}))

            eventually(lambda: 'ticketing_oldest_hold_info{holder="backup"} 1' in metrics(), "the holder's name")
            assert KEY not in metrics()
            assert 'ticketing_oldest_hold_info{holder=""} 1' in metrics(**FOREIGN_HOST)
            hold = expect(server, "GET", "/events", 200)["oldest_hold"]
            assert (hold["key"], hold["client_name"]) == (KEY, "backup")


def test_metrics_name_the_oldest_holder_only_with_the_password(session: requests.Session, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("k3Jt9xQ2mZ7wP4vL")
    cli = [BIN / "ticketing", "--secret-file", str(secret)]
    password = subprocess.run([*cli, "admin-password"], check=True, capture_output=True, text=True).stdout.strip()
    flags = ["--in-memory", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--client-secret-file", str(secret)]
    with running(tmp_path, BIN / "ticketing-server", *flags) as find:
        address, admin = find(r"listening client=(\S+) admin=(\S+) ")
        with running(tmp_path, *cli, "--server", address, "hold", KEY, "--", "sleep", "250", TICKETING_CLIENT_NAME="backup"):

            def get(path: str, password: str | None, **headers: str) -> requests.Response:
                auth = None if password is None else ("any", password)
                return session.get(f"http://{admin}{path}", auth=auth, headers={"connection": "close", **headers}, timeout=TIMEOUT)

            eventually(lambda: 'ticketing_oldest_hold_info{holder="backup"} 1' in get("/metrics", password).text, "the holder's name")
            for given, headers in [(None, {}), ("wrong", {}), (secret.read_text(), {}), (password, FOREIGN_HOST)]:
                assert not get("/", given, **headers).ok
                metrics = get("/metrics", given, **headers).text
                # The alert for a stuck job needs this series, with or without a name.
                assert 'ticketing_oldest_hold_info{holder=""} 1' in metrics
                assert "backup" not in metrics + get("/status", given, **headers).text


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
