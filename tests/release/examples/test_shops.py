"""Two instances of each shop, copied out of the repository and installed from the release files, keep an exact stock."""

import json
import os
import shutil
import signal
import socket
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import psycopg
import pytest
import ticketing
from conftest import ROOT, Machine
from fences import Database
from support import BIN, TIMEOUT, Process, eventually

sys.path.insert(0, str(ROOT / "tests" / "support"))
from databases import free_port  # noqa: E402

KEY = "item:lamp"
POOL_SIZE = 10
STOCK = 1000
#: The first start downloads and compiles.
START_TIMEOUT_SECS = 900


class Instance(Machine):
    def __init__(self, directory: Path, env: dict[str, str], *arguments: str) -> None:
        self.port = free_port()
        super().__init__(directory, {**env, "HOST": "127.0.0.1", "PORT": str(self.port)}, "./run", *arguments)

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def buy(self, item: str = "lamp") -> HTTPConnection:
        """Sends a request, without waiting for the response."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        connection.request("POST", f"/buy/{item}")
        return connection


def statuses(*requests: HTTPConnection) -> Counter[int]:
    found: Counter[int] = Counter()
    for request in requests:
        with closing(request), request.getresponse() as response:
            found[response.status] += 1
    return found


class Deployment:
    """A cluster, a database and the instances of one shop."""

    def __init__(self, directory: Path, database: Database, cleanup: ExitStack) -> None:
        cluster = Process(BIN / "ticketing-server", "dev", "--json")
        cleanup.callback(cluster.stop)
        self.nodes = json.loads(cluster.find(r"(?m)^\{.*\n")[0])["nodes"]
        servers = ",".join(node["client"] for node in self.nodes)
        self.broker = cleanup.enter_context(ticketing.TicketBroker(servers))
        self.sql = database.connect(autocommit=True)
        self._directory, self._database, self._cleanup = directory, database, cleanup
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}
        self._env |= {"TICKETING_SERVERS": servers, "DATABASE_URL": database.url}
        self.instances = [self.start(os.environ["TICKETING_DIST"]), self.start()]

    def start(self, *arguments: str) -> Instance:
        instance = Instance(self._directory, self._env, *arguments)
        self._cleanup.callback(instance.stop)
        self._cleanup.callback(lambda: print(instance.output()[-4000:]))
        self._cleanup.callback(instance.die)
        deadline = time.monotonic() + START_TIMEOUT_SECS
        while not instance.is_listening():
            assert instance.process.poll() is None and time.monotonic() < deadline, "the shop did not start"
            time.sleep(0.1)
        assert statuses(instance.buy("unicorn")) == {404: 1}
        return instance

    def value(self, query: str) -> Any:
        return self.sql.execute(query).fetchone()[0]

    def wait_blocked(self, sessions: int) -> None:
        query = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        eventually(lambda: self.value(query) == sessions, f"{sessions} blocked sessions")

    @contextmanager
    def blocked_write(self) -> Iterator[None]:
        """Stops the next holder at its update, after its guard and its read."""
        with psycopg.connect(self._database.url) as connection:
            connection.execute("SELECT FROM items FOR UPDATE")
            yield

    @contextmanager
    def queue(self, per_instance: int) -> Iterator[list[HTTPConnection]]:
        """Yields requests of which one holds the lock, and all others wait for it."""
        with self.blocked_write():
            requests = [instance.buy() for _ in range(per_instance) for instance in self.instances]
            eventually(lambda: self.broker.status_sync(KEY).waiters == len(requests) - 1, "all requests to queue")
            self.wait_blocked(1)
            yield requests


# Each event returns the possible numbers of orders.


def burst(shop: Deployment) -> list[int]:
    shop.sql.execute("UPDATE items SET stock = 150")
    with shop.queue(10 * POOL_SIZE) as requests:
        pass
    assert statuses(*requests) == {201: 150, 409: 50}
    shop.sql.execute(f"UPDATE items SET stock = stock + {STOCK - 150}")
    return [150]


def disconnects(shop: Deployment) -> list[int]:
    with shop.queue(POOL_SIZE) as requests:
        for request in requests[:10]:
            request.close()
    assert statuses(*requests[10:]) == {201: 10}
    return list(range(10, 21))


def redeployment(shop: Deployment) -> list[int]:
    for index, old in enumerate(shop.instances):
        with shop.queue(2 * POOL_SIZE) as requests:
            old.process.terminate()
            eventually(lambda old=old: not old.is_listening(), "the shutdown to start")
        assert statuses(*requests) == {201: 40}
        assert old.wait_exit()[0] in (0, -signal.SIGTERM, 128 + signal.SIGTERM)
        shop.instances[index] = shop.start()
    return [80]


def paused_holder(shop: Deployment) -> list[int]:
    paused, healthy = shop.instances
    with shop.blocked_write():
        first = paused.buy()
        shop.wait_blocked(1)
        paused.sleep()
        second = healthy.buy()
        shop.wait_blocked(2)  # The lease has expired, and the next holder is in its guard.
    # Only the shop's idle timeout can end the paused transaction, and so let the next holder pass its guard.
    assert statuses(second) == {201: 1}
    paused.wake()
    assert statuses(first) in ({500: 1}, {503: 1})
    # The pool has replaced the connection that PostgreSQL closed.
    assert statuses(paused.buy()) == {201: 1}
    return [2]


def leader_crash(shop: Deployment) -> list[int]:
    def is_leader(node: dict[str, Any]) -> bool:
        with urllib.request.urlopen(f"http://{node['admin']}/status", timeout=TIMEOUT) as page:
            return bool(json.load(page)["cluster"]["serving"])

    with shop.queue(2 * POOL_SIZE) as requests:
        eventually(lambda: any(map(is_leader, shop.nodes)), "a leader")
        os.kill(next(filter(is_leader, shop.nodes))["pid"], signal.SIGKILL)
    assert statuses(*requests) == {201: 40}
    return [40]


def stale_token(shop: Deployment) -> list[int]:
    shop.sql.execute(f"UPDATE ticketing_fence SET token = {2**64 - 1}")
    assert statuses(shop.instances[0].buy()) == {503: 1}
    return [0]


@pytest.mark.parametrize("stack", ["fastapi", "express", "go", "spring"])
def test_stock_is_exact(stack: str, tmp_path: Path, new_database: Callable[[str], Database]) -> None:
    built = shutil.ignore_patterns(".*", "node_modules", "target")
    directory = shutil.copytree(ROOT / "examples" / "shop" / stack, tmp_path / stack, ignore=built)
    with ExitStack() as cleanup:
        shop = Deployment(directory, new_database("postgresql"), cleanup)
        for event in burst, disconnects, redeployment, paused_holder, leader_crash, stale_token:
            shop.sql.execute(f"DELETE FROM orders; UPDATE items SET stock = {STOCK}")
            expected = event(shop)
            # Queues behind the requests whose buyers have left.
            with shop.broker.hold(KEY):
                orders = shop.value("SELECT count(*) FROM orders")
                assert orders in expected, event.__name__
                assert shop.value("SELECT stock FROM items") == STOCK - orders, event.__name__
