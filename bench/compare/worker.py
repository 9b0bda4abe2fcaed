"""Threads acquire and release locks through one client.

    echo 16 4 1 | python worker.py ticketing 127.0.0.1:5225

Each line of input has the tasks, keys and seconds of a workload, and produces one line of JSON, which `results.py` reads.
The workers of the other languages have the same interface.
"""

import base64
import concurrent.futures
import contextlib
import http.client
import importlib.metadata
import json
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

import wire

#: The lease TTL of the other clients, which is longer than any round.
LEASE_SECS = 60

#: Returns the context manager that holds a key.
Lock = Callable[[str], AbstractContextManager[Any]]


@contextlib.contextmanager
def ticketing(address: str) -> Iterator[tuple[Lock, str]]:
    import ticketing

    with ticketing.TicketBroker([address]) as broker:

        @contextlib.contextmanager
        def lock(key: str) -> Iterator[None]:
            with broker.hold(key) as ticket:
                if ticket.should_stop():
                    raise RuntimeError("lock lost")
                yield

        yield lock, version("ticketing")


@contextlib.contextmanager
def bare(address: str) -> Iterator[tuple[Lock, str]]:
    with wire.connect(address) as connection:
        yield partial(wire.Hold, wire.Blocking(connection).call), "protocol 1"


@contextlib.contextmanager
def redis_py(address: str, **options: float) -> Iterator[tuple[Lock, str]]:
    import redis

    with redis.Redis.from_url(f"redis://{address}") as client:
        server = client.info()["redis_version"]
        yield lambda key: client.lock(key, LEASE_SECS, **options), f"{version('redis')}, Redis {server}"


def redis_py_eager(address: str) -> AbstractContextManager[tuple[Lock, str]]:
    return redis_py(address, sleep=0.001)


@contextlib.contextmanager
def python_redis_lock(address: str) -> Iterator[tuple[Lock, str]]:
    import redis
    import redis_lock  # type: ignore[import-untyped]

    with redis.Redis.from_url(f"redis://{address}") as client:
        server = client.info()["redis_version"]
        versions = f"{version('python-redis-lock')}, Redis {server}"
        yield lambda key: redis_lock.Lock(client, key, expire=LEASE_SECS), versions


@contextlib.contextmanager
def psycopg(address: str) -> Iterator[tuple[Lock, str]]:
    import psycopg

    host, port = address.split(":")
    # A lock belongs to its session, so each thread has one.
    own = threading.local()
    with contextlib.ExitStack() as connections:

        def connect() -> psycopg.Connection[Any]:
            return psycopg.connect(host=host, port=int(port), user="test", dbname="postgres", autocommit=True)

        @contextlib.contextmanager
        def lock(key: str) -> Iterator[None]:
            if not hasattr(own, "connection"):
                own.connection = connections.enter_context(connect())
            own.connection.execute("SELECT pg_advisory_lock(hashtextextended(%s, 0))", [key])
            try:
                yield
            finally:
                own.connection.execute("SELECT pg_advisory_unlock(hashtextextended(%s, 0))", [key])

        with connect() as connection:
            server = connection.info.parameter_status("server_version") or ""
        yield lock, f"{version('psycopg')}, PostgreSQL {server.split()[0]}"


@contextlib.contextmanager
def kazoo(address: str) -> Iterator[tuple[Lock, str]]:
    from kazoo.client import KazooClient  # type: ignore[import-untyped]

    client = KazooClient(address)
    client.start()
    # Each thread reuses its lock objects, because a new one first requests its path from the server.
    own = threading.local()

    def lock(key: str) -> AbstractContextManager[Any]:
        locks = own.__dict__.setdefault("locks", {})
        if key not in locks:
            locks[key] = client.Lock(f"/locks/{key}")
        return locks[key]  # type: ignore[no-any-return]

    try:
        server = ".".join(map(str, client.server_version()))
        yield lock, f"{version('kazoo')}, ZooKeeper {server}"
    finally:
        client.stop()
        client.close()


class Etcd:
    """A connection to the JSON gateway of etcd's lock service, which keeps a queue per lock."""

    def __init__(self, address: str, lease_secs: int = LEASE_SECS, lease: str = "") -> None:
        self._connection = http.client.HTTPConnection(address)
        self.lease = lease or self.call("lease/grant", TTL=lease_secs)["ID"]

    def call(self, what: str, **request: object) -> dict[str, Any]:
        self._connection.request("POST", f"/v3/{what}", json.dumps(request))
        reply = self._connection.getresponse()
        response = json.load(reply)
        # A stream reports its error in the body.
        if reply.status != 200 or "error" in response:
            raise RuntimeError(response)
        return response  # type: ignore[no-any-return]

    @contextlib.contextmanager
    def lock(self, name: str, timeout_secs: float | None = None) -> Iterator[int]:
        """Yields the revision at the grant, which is a fencing token."""
        self._connection.sock.settimeout(timeout_secs)
        held = self.call("lock/lock", name=base64.b64encode(name.encode()).decode(), lease=self.lease)
        self._connection.sock.settimeout(None)
        try:
            yield int(held["header"]["revision"])
        finally:
            self.call("lock/unlock", key=held["key"])


@contextlib.contextmanager
def etcd(address: str) -> Iterator[tuple[Lock, str]]:
    # A request blocks until the lock is granted, so each thread has its own connection.
    own = threading.local()

    def lock(key: str) -> AbstractContextManager[Any]:
        if not hasattr(own, "connection"):
            own.connection = Etcd(address)
        return own.connection.lock(key)  # type: ignore[no-any-return]

    with urllib.request.urlopen(f"http://{address}/version") as response:
        yield lock, f"etcd {json.load(response)['etcdserver']}"


def version(package: str) -> str:
    return f"{package} {importlib.metadata.version(package)}"


CLIENTS = {
    client.__name__: client
    for client in (ticketing, bare, redis_py, redis_py_eager, python_redis_lock, psycopg, kazoo, etcd)
}


class Key:
    """One lock and its observations."""

    def __init__(self, number: int) -> None:
        self.name = f"compare-{time.time_ns()}-{number}"
        # `next` on this iterator is atomic, so threads can share it.
        self._arrivals = iter(range(sys.maxsize))
        #: In grant order: the arrival number, and the wait in microseconds.
        self.served: list[tuple[int, int]] = []
        self.violations = 0
        self._holder: int | None = None

    def arrive(self) -> tuple[int, int]:
        return next(self._arrivals), time.perf_counter_ns()

    def enter(self, task: int, arrival: int, start: int) -> None:
        self.served.append((arrival, (time.perf_counter_ns() - start) // 1000))
        self.violations += self._holder is not None
        self._holder = task

    def leave(self, task: int) -> None:
        self.violations += self._holder != task
        self._holder = None


def measure(lock: Lock, tasks: int, keys: int, secs: float) -> dict[str, Any]:
    """Distributes the tasks over the keys and cycles for `secs` seconds."""
    visited = [Key(number) for number in range(keys)]
    cycles = [0] * tasks
    ready = threading.Barrier(tasks)

    def work(task: int) -> None:
        # The first lock of a thread may have to connect.
        with lock(f"{visited[0].name}-warm-up-{task}"):
            pass
        ready.wait(LEASE_SECS)
        key, end = visited[task % keys], time.monotonic() + secs
        while time.monotonic() < end:
            block, arrival = lock(key.name), key.arrive()
            with block:
                key.enter(task, *arrival)
                # Yield, so that another task would enter if the lock allowed it.
                time.sleep(0)
                key.leave(task)
            cycles[task] += time.monotonic() < end

    with concurrent.futures.ThreadPoolExecutor(tasks) as pool:
        for _ in pool.map(work, range(tasks)):
            pass
    return summarize(visited, sum(cycles), secs)


def summarize(visited: list[Key], cycles: int, secs: float) -> dict[str, Any]:
    return {
        "cycles_per_sec": cycles / secs,
        "served": [key.served for key in visited],
        "violations": sum(key.violations for key in visited),
    }


def serve(workload: Callable[[int, int, float], dict[str, Any]], versions: str) -> None:
    for tasks, keys, secs in map(str.split, sys.stdin):
        print(json.dumps({"versions": versions, **workload(int(tasks), int(keys), float(secs))}), flush=True)


def main(client: str, address: str) -> None:
    with CLIENTS[client](address) as (lock, versions):
        serve(partial(measure, lock), versions)


if __name__ == "__main__":
    main(*sys.argv[1:3])
