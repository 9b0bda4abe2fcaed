"""The Python and Node.js checkouts share a database, and sell each seat once through retries, crashes and pauses.

Every test ends with an audit, which compares the database with the charges of the payment provider.
"""

import itertools
import json
import os
import signal
import socket
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import psycopg
import pytest
import ticketing
from conftest import BLOCKED, ROOT, Example, Machine
from support import BIN, TIMEOUT, Process, eventually

SOURCE = ROOT / "examples/checkout"
sys.path += [str(SOURCE), str(ROOT / "tests/support")]

from databases import free_port  # noqa: E402
from provider import Handler, Provider, Response  # noqa: E402

EXAMPLE = ("checkout", "postgresql")
COMMANDS = {"python": ["python", "service.py"], "node": ["node", "service.mjs"]}
PROGRAMS = {"python": "checkout.py", "node": "checkout.mjs"}
POOL_SIZE = 10
CONNECTIONS = "FROM pg_stat_activity WHERE datname = current_database() AND application_name = %s"
VALID = {"card": "valid"}


class Reply(NamedTuple):
    status: int
    #: The reservation's state, or the error.
    text: str


RESERVED, SOLD, CANCELLED = (Reply(200, state) for state in ("reserved", "sold", "cancelled"))
NOT_CONFIRMED = Reply(503, "not confirmed: repeat the request")
REFUND = {Reply(409, "refund_due"), Reply(409, "refunded")}


class SlowProvider(Provider):
    """The example's provider, with charges that a test can delay or lose."""

    def __init__(self) -> None:
        super().__init__(0)
        self.requests: list[str] = []
        self.rejects_refunds = False
        self._stalls: dict[str, tuple[threading.Event, bool]] = {}

    @contextmanager
    def stall(self, reservation: str, *, is_lost: bool = False) -> Iterator[None]:
        """Withholds the responses for a reservation until the context ends. A lost request charges nothing."""
        resume = threading.Event()
        self._stalls[reservation] = resume, is_lost
        try:
            yield
        finally:
            del self._stalls[reservation]
            resume.set()

    @contextmanager
    def replaced_by(self, handler: type[BaseHTTPRequestHandler]) -> Iterator[None]:
        self.RequestHandlerClass = handler
        try:
            yield
        finally:
            self.RequestHandlerClass = Handler

    def respond(self, key: str, path: str, body: Any) -> Response:
        if path == "/refunds":
            return (500, {}) if self.rejects_refunds else super().respond(key, path, body)
        resume, is_lost = self._stalls.get(body["reservation"], (None, False))
        response = (500, {}) if is_lost else super().respond(key, path, body)
        self.requests.append(body["reservation"])
        if resume is not None:
            resume.wait()
        return response

    def wait_for_charge(self, reservation: str, requests: int = 1) -> None:
        eventually(lambda: self.requests.count(reservation) >= requests, f"the charge of {reservation}")

    def states(self, reservation: str) -> list[str]:
        with self.lock:
            return [charge.state for charge in self.charges.values() if charge.reservation == reservation]


class Page(BaseHTTPRequestHandler):
    """Responds in place of the provider. Every redirect leads to a page that looks like a successful charge."""

    status, content = 200, b""
    #: The delay before each byte of the content.
    delay_secs = 0.0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, content = (200, b'{"id": "1", "state": "charged"}') if self.path == "/moved" else (self.status, self.content)
        self.send_response(status)
        self.send_header("Location", "/moved")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        with suppress(ConnectionError):
            for byte in content:
                time.sleep(self.delay_secs)
                self.wfile.write(bytes([byte]))

    do_GET = do_POST


def page(**fields: object) -> type[Page]:
    return type("Page", (Page,), fields)


class DatabaseProxy(ThreadingTCPServer):
    """Forwards connections to PostgreSQL, and can delay its responses or imitate an outage."""

    daemon_threads = True

    def __init__(self, url: str) -> None:
        super().__init__(("127.0.0.1", 0), BaseRequestHandler)
        self._port = urlsplit(url).port
        self.url = url.replace(f":{self._port}/", f":{self.server_address[1]}/")
        self.delay_secs = 0.0
        self.is_down = False

    def finish_request(self, client: Any, address: object) -> None:
        with socket.create_connection(("127.0.0.1", self._port)) as database:
            threading.Thread(target=self._forward, args=(client, database, False), daemon=True).start()
            self._forward(database, client, True)

    def _forward(self, source: socket.socket, target: socket.socket, is_response: bool) -> None:
        with suppress(OSError):
            while (data := source.recv(2**16)) and not self.is_down:
                time.sleep(self.delay_secs if is_response else 0)
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class Service:
    """One instance, which keeps its port across restarts."""

    machine: Machine

    def __init__(self, example: Example, language: str, env: dict[str, str]) -> None:
        self.language, self.port = language, free_port()
        self.directory = example.copy() / language
        if language == "node":
            (self.directory / "node_modules").symlink_to(SOURCE / "node/node_modules")
        self._example = example
        self._env = {**env, "HOST": "127.0.0.1", "PORT": str(self.port), "PGAPPNAME": language}

    def start(self, **env: str) -> None:
        self.machine = self._example.start(*COMMANDS[self.language], directory=self.directory, **self._env | env)
        self.machine.find("on http://")

    def edit(self, old: str, new: str) -> None:
        program = self.directory / PROGRAMS[self.language]
        text = program.read_text()
        assert text.count(old) == 1, f"{program.name} must contain {old!r} exactly once"
        program.write_text(text.replace(old, new))

    def send(self, method: str, path: str, body: object = None) -> Reply:
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, f"/reservations/{path}", content, {"Content-Type": "application/json"})
            response = connection.getresponse()
            fields = json.load(response)
            return Reply(response.status, fields.get("state") or fields["error"])


class Buyer:
    """Follows the README: repeats a request until it is confirmed, on each of its services in turn."""

    def __init__(self, id: str, *services: Service) -> None:
        self.id, self._services = id, services

    def reserve(self, *seats: int) -> Reply:
        return self._confirm("PUT", self.id, {"seats": seats})

    def pay(self, card: str = "valid") -> Reply:
        return self._confirm("POST", f"{self.id}/pay", {"card": card})

    def cancel(self) -> Reply:
        return self._confirm("POST", f"{self.id}/cancel")

    def state(self) -> str:
        return self._confirm("GET", self.id).text

    def buy(self, *seats: int) -> Reply:
        reply = self.reserve(*seats)
        return self.pay() if reply.status == 200 else reply

    def _confirm(self, method: str, path: str, body: object = None) -> Reply:
        services, reply = itertools.cycle(self._services), NOT_CONFIRMED

        def is_confirmed() -> bool:
            nonlocal reply
            with suppress(ConnectionError, HTTPException):
                reply = next(services).send(method, path, body)
            return reply != NOT_CONFIRMED

        eventually(is_confirmed, f"the confirmation of {method} {path}")
        return reply


class Shop:
    """Both services. A test examines `first`, and uses `second` for the competing requests."""

    def __init__(self, example: Example, language: str, provider: SlowProvider, threads: ThreadPoolExecutor) -> None:
        self.example, self.provider, self.submit = example, provider, threads.submit
        env = {"DATABASE_URL": example.database.url, "PROVIDER_URL": f"http://127.0.0.1:{provider.server_port}"}
        self.first, self.second = (Service(example, name, env) for name in sorted(COMMANDS, key=language.__ne__))
        self.services = self.first, self.second

    def start(self, **env: str) -> None:
        for service in self.services:
            service.start(**env)

    def sql(self, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Any thread can call this."""
        with psycopg.connect(self.example.database.url) as connection:
            cursor = connection.execute(query, values)
            return cursor.fetchall() if cursor.description else []

    def expire(self, id: str) -> None:
        self.sql("UPDATE reservations SET expires_at = clock_timestamp() WHERE id = %s", id)

    def finish_payments(self) -> None:
        """Makes every payment old enough for the sweepers, and waits for them."""
        self.sql("UPDATE reservations SET paying_at = paying_at - interval '1 hour'")
        query = "SELECT count(*) FROM reservations WHERE state IN ('paying', 'refund_due')"
        eventually(lambda: self.example.query(query) == (0,), "all payments and refunds to finish")

    def audit(self) -> list[str]:
        """Lets an hour pass without buyers, and returns the violations."""
        self.sql("UPDATE reservations SET expires_at = expires_at - interval '1 hour'")
        self.finish_payments()
        seats = dict(self.sql("SELECT id, seats FROM reservations"))
        states = {id: Buyer(id, *self.services).state() for id in seats}
        sales = Counter(seat for id in seats if states[id] == "sold" for seat in seats[id])
        violations = [f"seat {seat} was sold {count} times" for seat, count in sorted(sales.items()) if count > 1]

        expected = {"sold": ["charged"], "refunded": ["refunded"], "declined": ["declined"], "cancelled": [], "expired": []}
        for id in sorted(states.keys() | set(self.provider.requests)):
            if (charges := self.provider.states(id)) != expected.get(states.get(id, "missing")):
                violations.append(f"reservation {id} is {states.get(id, 'missing')}, and its charges are {charges}")

        for seat in sorted(set(itertools.chain(*seats.values()))):
            is_free = Buyer(f"audit-{seat}", *self.services).reserve(seat) == RESERVED
            if is_free == (seat in sales):
                violations.append(f"seat {seat} is {'sold but available' if is_free else 'unsold but unavailable'}")
        return violations


@pytest.fixture(params=COMMANDS)
def unstarted(request: pytest.FixtureRequest, example: Example) -> Iterator[Shop]:
    with SlowProvider() as provider, ThreadPoolExecutor(64) as threads:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        shop = Shop(example, request.param, provider, threads)
        yield shop
        example.end()
        provider.shutdown()
        for service in shop.services:
            if hasattr(service, "machine"):
                print(service.machine.output()[-4000:])


@pytest.fixture
def shop(unstarted: Shop) -> Shop:
    unstarted.start()
    return unstarted


@pytest.fixture
def proxy(unstarted: Shop) -> Iterator[DatabaseProxy]:
    """Starts both services, and connects the first to the database through the proxy."""
    with DatabaseProxy(unstarted.example.database.url) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        unstarted.first.start(DATABASE_URL=proxy.url)
        unstarted.second.start()
        yield proxy
        proxy.shutdown()


def exchange(port: int, method: str, path: str, body: Any, headers: dict[str, str]) -> tuple[int, bytes]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        with suppress(ConnectionError):  # A server can reject a body before it is complete.
            connection.request(method, path, body, {"Content-Type": "application/json", **headers})
        response = connection.getresponse()
        return response.status, response.read()


def results(calls: list[Future[Any]]) -> list[Any]:
    return [call.result() for call in calls]


def fill_pool(shop: Shop) -> None:
    """Makes the first service open all of its connections. Ada must have a reservation."""

    def is_pool_full() -> bool:
        with psycopg.connect(shop.example.database.url) as blocker:
            blocker.execute("LOCK reservations")
            calls = [shop.submit(shop.first.send, "GET", "ada") for _ in range(POOL_SIZE)]
            eventually(lambda: len(shop.sql(f"SELECT pid {CONNECTIONS}", shop.first.language)) == POOL_SIZE, "the connections")
        return results(calls) == [RESERVED] * POOL_SIZE

    eventually(is_pool_full)


def test_reservation_takes_all_seats_or_none(shop: Shop) -> None:
    ada, bob, eve = (Buyer(id, shop.first) for id in ("ada", "bob", "eve"))
    assert ada.reserve(3, 2) == ada.reserve(2, 3, 3) == RESERVED
    assert ada.reserve(4) == (409, "this ID belongs to a reservation of other seats")
    assert bob.reserve(1, 2) == (409, "seat 2 is taken")
    assert bob.reserve(1, 101) == (404, "seat 101 does not exist")
    assert bob.pay() == bob.cancel() == (404, "no such reservation")
    assert eve.buy(1, 4) == eve.reserve(1, 4) == eve.pay() == SOLD
    assert eve.cancel() == (409, "sold")

    assert ada.cancel() == ada.cancel() == CANCELLED
    assert ada.pay() == ada.reserve(2, 3) == (409, "cancelled")
    assert bob.reserve(2, 3) == RESERVED
    assert bob.pay("stolen") == bob.pay() == (409, "declined")
    assert Buyer("joe", shop.second).buy(2, 3) == SOLD
    assert shop.audit() == []


def test_invalid_input_changes_nothing(shop: Shop) -> None:
    invalid = Reply(400, "invalid request")
    for seats in [], [0], [-1], [1.5], ["1"], [True], [None], [2**31], list(range(1, 12)), 1, "1", None:
        assert shop.first.send("PUT", "ada", {"seats": seats}) == invalid, seats
    for body in None, b"{", b"[]", b"{}":
        assert shop.first.send("PUT", "ada", body) == invalid, body
    for id in "a" * 65, "a%00", "a%0A", "%ff":
        assert shop.first.send("PUT", id, {"seats": [1]}) == shop.first.send("GET", id) == invalid, id
    assert shop.sql("SELECT id FROM reservations") == []

    assert Buyer("ada", shop.first).reserve(1) == RESERVED
    for card in "", "a\0", "\ud800", "a" * 65, 7, None:
        assert shop.first.send("POST", "ada/pay", {"card": card}) == invalid, repr(card)
    assert (shop.provider.requests, shop.audit()) == ([], [])


def test_body_has_a_size_limit(shop: Shop) -> None:
    def status(size: int, is_chunked: bool) -> int:
        body = b'{"seats": [1]}'.ljust(size)
        return exchange(shop.first.port, "PUT", "/reservations/ada", [body] if is_chunked else body, {})[0]

    assert status(1025, is_chunked=False) == status(1025, is_chunked=True) == 413
    assert shop.sql("SELECT id FROM reservations") == []
    assert status(1024, is_chunked=False) == status(1024, is_chunked=True) == 200
    assert shop.audit() == []


def test_rejected_request_stores_nothing(shop: Shop) -> None:
    def rows() -> list[object]:
        return [shop.sql(f"SELECT * FROM {table} ORDER BY 1") for table in ("reservations", "seats", "ticketing_fence")]

    ada, bob = Buyer("ada", shop.first), Buyer("bob", shop.first)
    assert ada.reserve(1) == RESERVED
    before = rows()
    replies = [ada.reserve(2), ada.reserve(1, 101), bob.reserve(1, 3), bob.reserve(4, 102), bob.pay(), bob.cancel()]
    assert [reply.status for reply in replies] == [409, 409, 409, 404, 404, 404]
    assert rows() == before
    assert shop.audit() == []


@pytest.mark.parametrize("delay_secs", [3, 2 * TIMEOUT], ids=["slow", "silent"])
def test_transaction_has_a_deadline(unstarted: Shop, proxy: DatabaseProxy, delay_secs: float) -> None:
    """With the shorter delay, no single statement is slow, but the transaction as a whole is."""
    shop = unstarted
    assert Buyer("ada", shop.first).reserve(1) == RESERVED
    # The request must find an open connection, even while the sweeper uses another.
    fill_pool(shop)
    proxy.delay_secs = delay_secs
    read = shop.submit(shop.first.send, "GET", "ada")
    assert shop.first.send("PUT", "bob", {"seats": [2]}) == NOT_CONFIRMED
    assert read.result() in (RESERVED, NOT_CONFIRMED)
    if delay_secs > TIMEOUT:
        shop.first.machine.find("sweep failed")
    proxy.delay_secs = 0
    assert Buyer("eve", shop.second).buy(2) == SOLD
    assert shop.audit() == []


def test_long_database_outage_fails_few_later_requests(unstarted: Shop, proxy: DatabaseProxy) -> None:
    shop = unstarted
    assert Buyer("ada", shop.first).reserve(1) == RESERVED
    proxy.is_down = True
    # A backoff that doubles from 1 s makes an attempt after 31 s, and the next one only after 63 s.
    end = time.monotonic() + 35
    while time.monotonic() < end:
        assert shop.first.send("GET", "ada") == NOT_CONFIRMED
        time.sleep(0.5)
    proxy.is_down = False
    assert RESERVED in [shop.first.send("GET", "ada") for _ in range(2)]
    assert shop.audit() == []


def test_lost_database_connections_fail_at_most_one_request(shop: Shop) -> None:
    assert Buyer("ada", shop.first).reserve(1) == RESERVED
    fill_pool(shop)
    shop.sql(f"SELECT pg_terminate_backend(pid, 60000) {CONNECTIONS}", shop.first.language)
    assert RESERVED in [shop.first.send("GET", "ada") for _ in range(2)]


def test_provider_url_without_a_scheme_prevents_the_start(unstarted: Shop) -> None:
    service = unstarted.first
    env = {"DATABASE_URL": unstarted.example.database.url, "PROVIDER_URL": "127.0.0.1:1", "PORT": str(service.port)}
    unstarted.example.start(*COMMANDS[service.language], directory=service.directory, **env).find("PROVIDER_URL must start with")


def test_reservation_expires_on_the_database_clock(shop: Shop) -> None:
    shop.sql("ALTER TABLE reservations ALTER expires_at SET DEFAULT clock_timestamp() + interval '1 second'")
    ada = Buyer("ada", shop.first)
    ada.reserve(1, 2)
    shop.sql("ALTER TABLE reservations ALTER expires_at SET DEFAULT clock_timestamp() + interval '10 minutes'")
    eventually(lambda: ada.state() == "expired")
    assert ada.pay() == ada.reserve(1, 2) == (409, "expired")
    assert Buyer("bob", shop.first).buy(2) == SOLD
    assert shop.audit() == []


def test_waiters_are_served_in_order_and_use_no_connection(shop: Shop) -> None:
    server, calls = shop.example.server, []
    with ticketing.TicketBroker(server.address) as broker, broker.hold("seat:1"):
        for number in range(2 * POOL_SIZE):
            calls.append(shop.submit(shop.first.send, "PUT", f"buyer-{number}", {"seats": [1]}))
            eventually(lambda: server.waiting() == sum(not call.done() for call in calls), "the buyer to queue")
        assert Buyer("bob", shop.first).buy(2) == SOLD
    # On a slow machine, the first buyers can exceed their wait.
    winner, *others = (reply for reply in results(calls) if reply != NOT_CONFIRMED)
    assert (winner, set(others)) == (RESERVED, {(409, "seat 1 is taken")})
    assert shop.audit() == []


def test_double_click_charges_once_and_holds_no_lock(shop: Shop) -> None:
    clicks = [Buyer("ada", service) for service in (shop.first, shop.first, shop.second)]
    assert results([shop.submit(click.reserve, 1, 2) for click in clicks]) == [RESERVED] * 3
    with shop.provider.stall("ada"):
        payments = [shop.submit(click.pay) for click in clicks]
        shop.provider.wait_for_charge("ada", requests=3)
        with ticketing.TicketBroker(shop.example.server.address) as broker, broker.hold(["seat:1", "seat:2"]):
            assert not any(payment.done() for payment in payments)
        assert clicks[0].cancel() == (409, "paying")
        assert Buyer("bob", shop.first).reserve(2) == (409, "seat 2 is taken")
    assert results(payments) == [SOLD] * 3
    assert (shop.provider.states("ada"), shop.audit()) == (["charged"], [])


def test_late_payment_keeps_only_seats_that_no_later_buyer_has_reserved(shop: Shop) -> None:
    ada, bob, eve = Buyer("ada", shop.first), Buyer("bob", shop.first), Buyer("eve", shop.second)
    assert ada.reserve(1, 2) == bob.reserve(3, 4) == RESERVED
    shop.provider.rejects_refunds = True
    with shop.provider.stall("ada"), shop.provider.stall("bob"):
        payments = [shop.submit(ada.pay), shop.submit(bob.pay)]
        for id in "ada", "bob":
            shop.provider.wait_for_charge(id)
            shop.expire(id)
        assert eve.reserve(2) == RESERVED
    assert results(payments) == [(409, "refund_due"), SOLD]
    assert eve.pay() == SOLD

    shop.second.machine.die()
    shop.sql("UPDATE reservations SET paying_at = paying_at - interval '1 hour'")
    shop.first.machine.find("payment not finished: reservation=ada")
    assert ada.pay() == (409, "refund_due")
    shop.provider.rejects_refunds = False
    assert (shop.audit(), ada.state()) == ([], "refunded")


def test_payment_extends_a_reservation_that_is_about_to_expire(shop: Shop) -> None:
    ada = Buyer("ada", shop.first)
    assert ada.reserve(1) == RESERVED
    shop.sql("UPDATE reservations SET expires_at = clock_timestamp() + interval '50 seconds'")
    assert ada.pay() == SOLD
    assert shop.sql("SELECT expires_at - paying_at > interval '59 seconds' FROM reservations") == [(True,)]
    assert shop.audit() == []


def test_provider_failure_is_not_a_decline(shop: Shop) -> None:
    ada, bob = Buyer("ada", shop.first), Buyer("bob", shop.first)
    assert ada.reserve(1) == bob.reserve(2) == RESERVED
    with shop.provider.stall("ada"):
        assert shop.first.send("POST", "ada/pay", VALID) == NOT_CONFIRMED  # a timeout
        assert ada.state() == "paying"
    with shop.provider.stall("bob", is_lost=True):
        payment = shop.submit(shop.first.send, "POST", "bob/pay", VALID)
        shop.provider.wait_for_charge("bob")
    assert payment.result() == NOT_CONFIRMED  # status 500
    # A retry repeats the recorded attempt, whichever card it names.
    assert ada.pay() == bob.pay("stolen") == SOLD
    assert shop.audit() == []


def test_card_that_the_provider_rejects_is_declined(shop: Shop) -> None:
    ada = Buyer("ada", shop.first)
    assert ada.reserve(1) == RESERVED
    assert shop.first.send("POST", "ada/pay", {"card": "unknown"}) == ada.pay() == (409, "declined")
    assert shop.provider.requests == ["ada"]
    assert shop.provider.charges == {}
    assert Buyer("bob", shop.second).buy(1) == SOLD


def test_stand_in_provider_binds_a_key_to_one_request() -> None:
    def call(key: str, path: str, **body: str) -> tuple[int, bytes]:
        return exchange(provider.server_port, "POST", path, json.dumps(body), {"Idempotency-Key": key})

    with Provider(0) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        charged = call("1", "/charges", reservation="ada", card="valid")
        assert call("1", "/charges", card="valid", reservation="ada") == charged
        assert call("1", "/charges", reservation="bob", card="valid")[0] == 422
        id = json.loads(charged[1])["id"]
        assert call("1", "/refunds", charge=id)[0] == 422
        assert call("2", "/charges", reservation="a" * 1024, card="valid")[0] == 400
        assert call("", "/refunds", charge=id)[0] == call("3", "/refunds", charge="unknown")[0] == 400
        assert [charge.state for charge in provider.charges.values()] == ["charged"]
        assert call("4", "/refunds", charge=id)[0] == call("4", "/refunds", charge=id)[0] == 200
        assert [charge.state for charge in provider.charges.values()] == ["refunded"]
        provider.shutdown()


def make_refund_due(shop: Shop, id: str, seat: int) -> None:
    """Leaves a charge for a lost seat, which is too recent for the sweepers."""
    buyer = Buyer(id, shop.first)
    assert buyer.reserve(seat) == RESERVED
    with shop.provider.stall(id):
        payment = shop.submit(buyer.pay)
        shop.provider.wait_for_charge(id)
        shop.sql("UPDATE reservations SET expires_at = now(), paying_at = now() + interval '30 minutes' WHERE id = %s", id)
        assert Buyer(f"after-{id}", shop.first).reserve(seat) == RESERVED
    assert payment.result() == (409, "refund_due")


def test_only_a_result_from_the_provider_ends_a_payment(shop: Shop) -> None:
    make_refund_due(shop, "bob", 2)
    shop.second.machine.die()
    ada, bob = Buyer("ada", shop.first), Buyer("bob", shop.first)
    assert ada.reserve(1) == RESERVED
    pages = [page(status=status) for status in (302, 307, 200)]
    pages += [page(status=status, content=b"<h1>Maintenance</h1>") for status in (200, 402)]
    pages += [page(content=content) for content in (b"null", b'{"state": "charged"}', b'{"id": "1", "state": "pending"}')]
    pages += [page(status=400, content=content) for content in (b"Bad Request", b"null", b'{"error": "invalid request"}')]
    pages += [page(status=500, content=b'{"type": "card_error"}')]
    with shop.provider.replaced_by(pages[0]):
        for handler in pages:
            shop.provider.RequestHandlerClass = handler
            assert shop.first.send("POST", "ada/pay", VALID) == NOT_CONFIRMED, (handler.status, handler.content)
        shop.provider.RequestHandlerClass = pages[0]
        shop.sql("UPDATE reservations SET paying_at = paying_at - interval '1 hour'")
        shop.first.machine.find("payment not finished: reservation=bob")
        assert (ada.state(), bob.state()) == ("paying", "refund_due")
    assert (shop.audit(), ada.state(), bob.state()) == ([], "sold", "refunded")


def test_trickling_provider_blocks_neither_a_request_nor_the_sweeper(shop: Shop) -> None:
    make_refund_due(shop, "bob", 2)
    shop.second.machine.die()
    assert Buyer("ada", shop.first).reserve(1) == RESERVED
    with shop.provider.replaced_by(page(content=b" " * int(2 * TIMEOUT), delay_secs=1)):
        shop.sql("UPDATE reservations SET paying_at = paying_at - interval '1 hour'")
        assert shop.first.send("POST", "ada/pay", VALID) == NOT_CONFIRMED
        shop.first.machine.find("payment not finished: reservation=bob")
    assert shop.audit() == []


def test_sweeper_finishes_the_payments_of_a_killed_service(shop: Shop) -> None:
    with shop.provider.stall("charged"), shop.provider.stall("uncharged", is_lost=True):
        for seat, id in enumerate(["charged", "uncharged"], 1):
            assert Buyer(id, shop.second).reserve(seat) == RESERVED
            shop.submit(shop.second.send, "POST", f"{id}/pay", VALID)
            shop.provider.wait_for_charge(id)
        shop.second.machine.die()
        assert (shop.provider.states("charged"), shop.provider.states("uncharged")) == (["charged"], [])
    assert shop.audit() == []
    assert Buyer("charged", shop.first).state() == Buyer("uncharged", shop.first).state() == "sold"


def test_stale_token_writes_nothing(shop: Shop) -> None:
    ada = Buyer("ada", shop.first)
    assert ada.reserve(1, 2) == RESERVED
    shop.sql("UPDATE ticketing_fence SET token = %s WHERE lock_key = 'seat:2'", 2**64 - 1)
    assert shop.first.send("POST", "ada/pay", VALID) == shop.first.send("POST", "ada/cancel") == NOT_CONFIRMED
    assert ada.state() == "reserved"
    shop.sql("DELETE FROM ticketing_fence")
    assert shop.audit() == []


def test_shutdown_finishes_a_payment(shop: Shop) -> None:
    assert Buyer("ada", shop.first).reserve(1) == RESERVED

    def is_draining() -> bool:
        with suppress(ConnectionError, HTTPException):
            shop.first.send("GET", "ada")
            return False
        return True

    with shop.provider.stall("ada"):
        payment = shop.submit(shop.first.send, "POST", "ada/pay", VALID)
        shop.provider.wait_for_charge("ada")
        shop.first.machine.process.terminate()
        eventually(is_draining)
    assert payment.result() == SOLD
    assert shop.first.machine.wait_exit()[0] in (0, -signal.SIGTERM)
    assert shop.audit() == []


# The sale under faults. Each behaviour starts after a successful reservation.


def click_twice(shop: Shop, buyer: Buyer, seats: list[int]) -> None:
    twin = shop.submit(Buyer(buyer.id, shop.second, shop.first).pay)
    assert Buyer(buyer.id, shop.first, shop.second).pay() == twin.result() == SOLD


def cancel_while_paying(shop: Shop, buyer: Buyer, seats: list[int]) -> None:
    payment = shop.submit(Buyer(buyer.id, *shop.services).pay)
    outcome = buyer.cancel(), payment.result()
    assert outcome in [(CANCELLED, (409, "cancelled")), ((409, "paying"), SOLD), ((409, "sold"), SOLD)]


def pay_late(shop: Shop, buyer: Buyer, seats: list[int]) -> None:
    with shop.provider.stall(buyer.id):
        payment = shop.submit(buyer.pay)
        shop.provider.wait_for_charge(buyer.id)
        shop.expire(buyer.id)
        # This buyer gets the seat, unless the rival has just reserved it.
        assert Buyer(f"after-{buyer.id}", *shop.services).buy(seats[0]) in (SOLD, (409, f"seat {seats[0]} is taken"))
    assert payment.result() in REFUND


def use_a_bad_card(shop: Shop, buyer: Buyer, seats: list[int]) -> None:
    assert buyer.pay("stolen") == (409, "declined")


def leave(shop: Shop, buyer: Buyer, seats: list[int]) -> None:
    pass


BEHAVIOURS = [click_twice, cancel_while_paying, pay_late, use_a_bad_card, leave]


def visit(shop: Shop, buyer: Buyer, seats: list[int], behaviour: Callable[[Shop, Buyer, list[int]], None]) -> None:
    reply = buyer.reserve(*seats)
    if reply == RESERVED:
        behaviour(shop, buyer, seats)
    else:
        assert reply in [(409, f"seat {seat} is taken") for seat in seats]


def start_crowd(shop: Shop, seats: list[int]) -> list[Future[None]]:
    """Two rivals request each pair of seats, in opposite orders and from different services."""
    visits = []
    for behaviour, pair in zip(BEHAVIOURS, zip(seats[::2], seats[1::2])):
        for order in 1, -1:
            buyer = Buyer(f"{behaviour.__name__}-{pair[::order][0]}", *shop.services[::order])
            visits.append(shop.submit(visit, shop, buyer, list(pair[::order]), behaviour))
    return visits


def test_sale_passes_the_audit_after_faults(unstarted: Shop) -> None:
    shop, victim = unstarted, unstarted.first
    with ExitStack() as cleanup:
        cluster = Process(BIN / "ticketing-server", "dev", "--json")
        cleanup.callback(cluster.stop)
        nodes = json.loads(cluster.find(r"(?m)^\{.*\n")[0])["nodes"]
        servers = ",".join(node["client"] for node in nodes)
        broker = cleanup.enter_context(ticketing.TicketBroker(servers))
        shop.start(TICKETING_SERVERS=servers)

        @contextmanager
        def sale(first_seat: int) -> Iterator[None]:
            """During the context, the victim holds the locks of ten seats and is at its write. A crowd waits for them."""
            seats, holder = list(range(first_seat, first_seat + 10)), Buyer(f"holder-{first_seat}", victim)
            assert holder.reserve(*seats) == RESERVED
            with psycopg.connect(shop.example.database.url) as blocker:
                # The reservation expires at the commit, so its seats become available even if the cancellation fails.
                blocker.execute("UPDATE reservations SET expires_at = now() WHERE id = %s", [holder.id])
                write = shop.submit(victim.send, "POST", f"{holder.id}/cancel")
                eventually(lambda: victim.language in shop.example.query(BLOCKED)[0], "the victim's write")
                crowd.extend(start_crowd(shop, seats))
                # On a slow machine, the statement timeout can end the write first.
                eventually(lambda: broker.status_sync(f"seat:{first_seat}").waiters > 0 or write.done(), "the crowd")
                yield

        def serving() -> list[int]:
            pids = []
            for node in nodes:
                with urllib.request.urlopen(f"http://{node['admin']}/status", timeout=TIMEOUT) as page:
                    pids += [node["pid"]] if json.load(page)["cluster"]["serving"] else []
            return pids

        crowd: list[Future[None]] = []
        with sale(1):
            victim.machine.die()
        victim.start(TICKETING_SERVERS=servers)
        results(crowd)

        with sale(11):
            victim.machine.sleep()
        with broker.hold("seat:11"):  # granted after the victim's lease has expired
            victim.machine.wake()
        results(crowd)

        with sale(21):
            leaders: list[int] = []
            eventually(lambda: bool(leaders.extend(serving()) or leaders), "a leader")
            os.kill(leaders[0], signal.SIGKILL)
        results(crowd)

        assert shop.audit() == []
        states = Counter(state for (state,) in shop.sql("SELECT state FROM reservations"))
        assert min(states["sold"], states["refunded"], states["declined"]) >= 3, states


# A pause between the read and the write, with and without the two protections.

#: The first write of a reservation, and a statement that pauses the process during Ada's request.
PAUSES = {
    "python": ('await db.execute("INSERT INTO reservations', "id == 'ada' and os.kill(os.getpid(), signal.SIGSTOP); "),
    "node": ("await db.query('INSERT INTO reservations", "if (id === 'ada') process.kill(process.pid, 'SIGSTOP'); "),
}
SHORT_LEASES = {"python": ("wait=15", "wait=15, lease=10"), "node": ("wait: 15", "wait: 15, lease: 10")}
GUARDS = {"python": "await guard_async(db, tickets)", "node": "await guardPg(db, tickets);"}
IDLE_TIMEOUT = "SET LOCAL idle_in_transaction_session_timeout = '5s';"

#: After a loss, Python's `hold` cancels its block, and the cancellation races with the commit. An unscoped hold cancels
#: nothing, so the result depends only on the database.
UNSCOPED_HOLD = """
import os, signal

@asynccontextmanager
async def unscoped_hold(broker, keys, **options):
    tickets = await broker.hold(keys, **options).acquire()
    try:
        yield tickets
    finally:
        await tickets.release()

"""


def pause_before_the_write(shop: Shop, *, has_guard: bool, has_idle_timeout: bool) -> tuple[Future[Reply], Future[Reply]]:
    """Ada's service finds seats 1 and 2 free, and pauses until Bob has the lock of seat 2. Returns both purchases."""
    paused = shop.first
    write, pause = PAUSES[paused.language]
    paused.edit(write, pause + write)
    paused.edit(*SHORT_LEASES[paused.language])
    # The deadline could otherwise expire during the pause, and race with the commit.
    paused.edit("TRANSACTION_SECS = 15", "TRANSACTION_SECS = 600")
    if paused.language == "python":
        paused.edit("self.broker.hold(", "unscoped_hold(self.broker, ")
        paused.edit("class Rejected", UNSCOPED_HOLD + "class Rejected")
    for service in shop.services:
        if not has_guard:
            service.edit(GUARDS[service.language], "")
        if not has_idle_timeout:
            service.edit(IDLE_TIMEOUT, "")
    shop.start()

    ada = shop.submit(Buyer("ada", paused).buy, 1, 2)
    status = Path(f"/proc/{paused.machine.process.pid}/status")
    eventually(lambda: "(stopped)" in status.read_text(), "the pause")
    bob = shop.submit(Buyer("bob", shop.second).buy, 2, 3)
    if has_guard and not has_idle_timeout:
        eventually(lambda: shop.second.language in shop.example.query(BLOCKED)[0], "Bob to wait in the guard")
    else:
        bob.result()
    paused.machine.wake()
    return ada, bob


def test_paused_transaction_is_rolled_back(unstarted: Shop) -> None:
    ada, bob = pause_before_the_write(unstarted, has_guard=True, has_idle_timeout=True)
    assert (ada.result(), bob.result()) == ((409, "seat 2 is taken"), SOLD)
    assert unstarted.audit() == []


def test_guard_alone_makes_the_next_holder_wait(unstarted: Shop) -> None:
    ada, bob = pause_before_the_write(unstarted, has_guard=True, has_idle_timeout=False)
    assert (ada.result(), bob.result()) == (SOLD, (409, "seat 2 is taken"))
    assert unstarted.audit() == []


def test_control_without_guard_and_idle_timeout_fails_the_audit(unstarted: Shop) -> None:
    ada, bob = pause_before_the_write(unstarted, has_guard=False, has_idle_timeout=False)
    assert ada.result() == bob.result() == SOLD
    assert unstarted.audit() == ["seat 2 was sold 2 times"]
