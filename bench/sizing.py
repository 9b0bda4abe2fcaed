#!/usr/bin/env python3
"""Measures the memory, disk and network latency figures of docs/sizing.md.

    cargo build --release -p ticketing-server -p ticketing-cli
    python3 bench/sizing.py memory
    python3 bench/sizing.py disk        # writes to target/
    python3 bench/sizing.py distance

Requires Linux, Python and openssl. Servers use their defaults, and keys have 16 bytes.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import hashlib
import json
import os
import queue as queues
import resource
import socket
import ssl
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

TARGET = Path(__file__).resolve().parent.parent / "target"
SERVER = TARGET / "release/ticketing-server"
CLIENT = TARGET / "release/ticketing"

TIMEOUT_SECS = 120
# A connection may have at most 16,384 requests in flight.
BURST = 10_000

CLIENT_SECRET = "the secret of all clients"
FOR_CLIENTS = os.environ | {"TICKETING_CLIENT_SECRET": CLIENT_SECRET}
FOR_NODES = FOR_CLIENTS | {"TICKETING_PEER_SECRET": "the secret of all nodes"}


class Server:
    """A server process."""

    def __init__(self, *flags: str, has_secret: bool = True) -> None:
        command = [str(SERVER), "--log-format", "json", *flags]
        secrets = dict(FOR_NODES if "--cluster" in flags else FOR_CLIENTS)
        if not has_secret:
            del secrets["TICKETING_CLIENT_SECRET"]
        # The log is not read after startup. The server then drops log lines, but does not block.
        self.process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=secrets)
        assert self.process.stderr
        for line in self.process.stderr:
            data = json.loads(line)["fields"] if line.startswith("{") else {}
            if data.get("message") == "listening":
                self.client, self.admin = data["client"], data["admin"]
                return
        raise SystemExit(f"server failed to start: {line}")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def status(self) -> dict:
        with urllib.request.urlopen(f"http://{self.admin}/status", timeout=TIMEOUT_SECS) as response:
            return json.load(response)

    def memory(self) -> tuple[int, int]:
        """Returns the resident MiB shortly after the work, once the allocator has released some, and the peak."""
        time.sleep(3)
        return self._number("status", "VmRSS:") // 1024, self._number("status", "VmHWM:") // 1024

    def written(self) -> int:
        """Bytes written to disk."""
        return self._number("io", "\nwrite_bytes:")

    def _number(self, file: str, name: str) -> int:
        return int(Path(f"/proc/{self.process.pid}/{file}").read_text().split(name)[1].split()[0])


@contextlib.contextmanager
def standalone(*flags: str, has_secret: bool = True) -> Iterator[Server]:
    """A standalone server."""
    server = Server("--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", *flags, has_secret=has_secret)
    try:
        yield server
    finally:
        server.stop()


@contextlib.contextmanager
def cluster(distance: Distance | None = None, data: Path | None = None, has_secret: bool = True) -> Iterator[list[Server]]:
    """Three nodes, the leader first: in memory, or with data directories under `data`."""
    with contextlib.ExitStack() as free:
        bound = [free.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(9)]
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in bound]
    clients, peers, admins = addresses[0:3], addresses[3:6], addresses[6:9]
    found_at = [distance.to(peer) for peer in peers] if distance else peers
    slots = ",".join(f"{name}={peer}@{client}" for name, peer, client in zip("abc", found_at, clients))
    nodes: list[Server] = []
    try:
        for name, peer, admin in zip("abc", peers, admins):
            first = [] if nodes else ["--init", "--restart-grace", "0"]
            own = ["--slot", name, "--peer-listen", peer, "--admin", admin]
            disk = ["--data-dir", str(data / name)] if data else []
            nodes.append(Server("--cluster", slots, *own, *disk, *first, has_secret=has_secret))
        wait_until(lambda: any(is_leader(node) for node in nodes), "a leader")
        yield sorted(nodes, key=is_leader, reverse=True)
    finally:
        for node in nodes:
            node.stop()


def is_leader(node: Server) -> bool:
    status = node.status()
    return status["ready"] and status["cluster"]["role"] == "leader"


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECS
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out after {TIMEOUT_SECS} s waiting for {what}")
        time.sleep(0.02)


def connect(server: Server, tls: ssl.SSLContext | None = None) -> socket.socket:
    """An authenticated connection, as specified in docs/protocol.md."""
    host, port = server.client.rsplit(":", 1)
    connection = socket.create_connection((host, int(port)))
    if tls:
        connection = tls.wrap_socket(connection)
    nonce = read_line(connection).split()[1]
    proof = base64.urlsafe_b64encode(hashlib.sha256(CLIENT_SECRET.encode() + nonce).digest()).rstrip(b"=")
    connection.sendall(proof + b";ext=1;ext=2;ext=3\n")
    # The leader announcement.
    read_line(connection)
    return connection


def read_line(connection: socket.socket) -> bytes:
    line = b""
    while not line.endswith(b"\n"):
        line += connection.recv(1)
    return line


def acquires(keys: Sequence[int], wait_secs: int, lease_secs: int = 250, key_bytes: int = 16) -> bytes:
    """Encodes one acquire request per key."""
    head = b"A" + bytes([wait_secs, lease_secs])
    return b"".join(head + os.urandom(8) + b"%0*d\n" % (key_bytes, key) for key in keys)


def take(server: Server, locks: range, lease_secs: int = 250, key_bytes: int = 16) -> None:
    """Acquires these free locks over one connection."""
    with connect(server) as connection:
        for first in range(locks.start, locks.stop, BURST):
            burst = range(first, min(first + BURST, locks.stop))
            connection.sendall(acquires(burst, 0, lease_secs, key_bytes))
            # A grant (`G`) is the op, 20 bytes of numbers, the key and a line feed.
            unread = (22 + key_bytes) * len(burst)
            while unread > 0:
                unread -= len(connection.recv(1 << 16))


def held(server: Server) -> int:
    return server.status()["locks"]["held"]


@contextlib.contextmanager
def queue(server: Server, waiters: int, keys: int) -> Iterator[None]:
    """Queues `waiters` acquires on held keys."""
    with contextlib.ExitStack() as waiting:
        for first in range(0, waiters, BURST):
            connection = waiting.enter_context(connect(server))
            connection.sendall(acquires([number % keys for number in range(first, first + BURST)], 255))
        wait_until(lambda: server.status()["waiters"]["waiting"] >= waiters, f"{waiters} waiters")
        yield


def measure_memory() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 12_000), hard))

    with standalone() as server:
        row("idle standalone server", server.memory())
        open_connections = []
        for count in (1_000, 10_000):
            open_connections += [connect(server) for _ in range(count - len(open_connections))]
            row(f"{count} connections", server.memory())
    with tempfile.TemporaryDirectory() as directory, standalone(*certificate(directory)) as server:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # This is our own server, and its certificate has no name.
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        open_connections = []
        for count in (1_000, 10_000):
            open_connections += [connect(server, tls) for _ in range(count - len(open_connections))]
            row(f"{count} TLS connections", server.memory())
    with standalone() as server:
        for first, count in ((0, 100_000), (100_000, 1_000_000)):
            take(server, range(first, count))
            row(f"{count} held locks", server.memory())
    for waiters, keys in ((100_000, 1), (1_000_000, 10)):
        with standalone() as server:
            take(server, range(keys))
            with queue(server, waiters, keys):
                row(f"{waiters} waiters, {keys} keys", server.memory())

    for locks, waiters in ((0, 0), (100_000, 0), (1_000_000, 0), (1, 100_000)):
        with cluster() as nodes:
            take(nodes[0], range(locks))
            with queue(nodes[0], waiters, 1):
                row(f"max of 3 nodes, {locks} locks, {waiters} waiters", largest(nodes))
    with cluster() as nodes:
        bench(nodes[0].client, 64, 2_000_000)
        row("max of 3 nodes, after 2000000 cycles", largest(nodes))


def largest(nodes: list[Server]) -> tuple[int, int]:
    return max(node.memory() for node in nodes)


def row(what: str, memory: tuple[int, int]) -> None:
    print(f"{what:60} {memory[0]:6} MiB RSS, peak {memory[1]:6} MiB", flush=True)


def certificate(directory: str) -> list[str]:
    cert, key = f"{directory}/cert.pem", f"{directory}/key.pem"
    command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
    subprocess.run([*command, "-subj", "/CN=test", "-keyout", key, "-out", cert], check=True, capture_output=True)
    return ["--tls-cert", cert, "--tls-key", key]


def bench(server: str, tasks: int, cycles: int) -> float:
    """Cycles per second, with one lock per task."""
    command = [str(CLIENT), "--server", server, "bench", "own-key", "--json"]
    sizes = ["--tasks", str(tasks), "--cycles", str(cycles)]
    run = subprocess.run([*command, *sizes], env=FOR_CLIENTS, check=True, capture_output=True, text=True)
    return json.loads(run.stdout)["cycles_per_sec"]


def measure_disk() -> None:
    with data_dir() as (server, _):
        for tasks, cycles in ((1, 1_000), (64, 100_000)):
            before = server.written()
            rate = bench(server.client, tasks, cycles)
            each = (server.written() - before) / cycles
            print(f"{tasks:3} tasks: {rate:.0f} cycles/s, {each:.0f} bytes written per cycle", flush=True)
    for locks, key_bytes in ((0, 16), (900_000, 16), (900_000, 128)):
        with data_dir() as (server, directory):
            largest = Largest(directory)
            take(server, range(locks), key_bytes=key_bytes)
            for _ in range(20):
                # These leases expire quickly, and their expiry is written too.
                take(server, range(locks, locks + 100_000), lease_secs=1, key_bytes=key_bytes)
                wait_until(lambda server=server, locks=locks: held(server) <= locks, "the leases to expire")
            print(f"{locks} locks, {key_bytes}-byte keys: peak data directory size {largest.stop()} MiB", flush=True)


@contextlib.contextmanager
def data_dir() -> Iterator[tuple[Server, str]]:
    """A standalone server with a data directory, and that directory."""
    with tempfile.TemporaryDirectory(dir=TARGET) as directory, standalone("--data-dir", directory) as server:
        yield server, directory


def size(directory: str) -> int:
    """The disk usage of a directory, in MiB."""
    total = 0
    for file in Path(directory).rglob("*"):
        # Some files are short-lived.
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_blocks * 512
    return total >> 20


class Largest:
    """Tracks the peak size of a directory."""

    def __init__(self, directory: str) -> None:
        self._directory, self._largest, self._stopped = directory, 0, threading.Event()
        self._watch = threading.Thread(target=self._poll)
        self._watch.start()

    def _poll(self) -> None:
        while not self._stopped.wait(0.05):
            self._largest = max(self._largest, size(self._directory))

    def stop(self) -> int:
        self._stopped.set()
        self._watch.join()
        return self._largest


class Distance:
    """A proxy that delays the traffic between nodes."""

    def __init__(self) -> None:
        self.round_trip_secs = 0.0

    def to(self, address: str) -> str:
        """Returns a proxy address that forwards to this one."""
        listener = socket.create_server(("127.0.0.1", 0))

        def accept() -> None:
            while True:
                near, _ = listener.accept()
                host, port = address.split(":")
                # The node may not be listening yet. Its peers will retry.
                with contextlib.suppress(OSError):
                    far = socket.create_connection((host, int(port)))
                    for source, sink in ((near, far), (far, near)):
                        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        in_flight: queues.SimpleQueue[tuple[float, bytes]] = queues.SimpleQueue()
                        in_background(self._read, source, in_flight)
                        in_background(self._write, sink, in_flight)
                    continue
                near.close()

        in_background(accept)
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def _read(self, source: socket.socket, in_flight: queues.SimpleQueue[tuple[float, bytes]]) -> None:
        data = b"-"
        while data:
            try:
                data = source.recv(1 << 16)
            except OSError:
                data = b""
            in_flight.put((time.monotonic() + self.round_trip_secs / 2, data))

    def _write(self, sink: socket.socket, in_flight: queues.SimpleQueue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            while True:
                due, data = in_flight.get()
                time.sleep(max(0.0, due - time.monotonic()))
                if not data:
                    return sink.shutdown(socket.SHUT_WR)
                sink.sendall(data)


def in_background(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def measure_distance() -> None:
    """The client has no added latency to the leader."""
    distance = Distance()
    rates: dict[tuple[int, int], list[float]] = {}
    with cluster() as near, cluster(distance) as far:
        # The proxy's own overhead counts towards the latency.
        own_secs = (1 / bench(far[0].client, 1, 500) - 1 / bench(near[0].client, 1, 500)) / 2
        for _ in range(7):
            for milliseconds in (0, 1, 5, 10):
                distance.round_trip_secs = max(0.0, milliseconds / 1000 - own_secs)
                for tasks in (1, 64):
                    nodes = far if milliseconds else near
                    rate = bench(nodes[0].client, tasks, 100 * tasks)
                    rates.setdefault((milliseconds, tasks), []).append(rate)
        if not (is_leader(near[0]) and is_leader(far[0])):
            raise SystemExit("the leader changed during the measurement: run it again")
    for (milliseconds, tasks), measured in rates.items():
        span = f"{min(measured):.0f} to {max(measured):.0f}"
        print(f"{milliseconds:3} ms RTT, {tasks:3} tasks: {statistics.median(measured):8.0f} cycles/s (range {span})")


def main() -> None:
    measurements = {"memory": measure_memory, "disk": measure_disk, "distance": measure_distance}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=measurements)
    measurements[parser.parse_args().what]()


if __name__ == "__main__":
    main()
