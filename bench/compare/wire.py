"""Bare wire clients: one pipelined connection, without renewal or failover. Each caller must have its own key."""

import asyncio
import base64
import hashlib
import itertools
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

#: The length of each expected response before its key: a grant, and a release.
HEADERS = {ord("A"): 17, ord("R"): 9}

OWNERS = itertools.count(1)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    connection = socket.create_connection((host, int(port)))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with connection.makefile("rb") as lines:
        nonce = lines.readline().split()[1]
        connection.sendall(base64.urlsafe_b64encode(hashlib.sha256(nonce).digest()).rstrip(b"=") + b"\n")
        if not (notice := lines.readline()).startswith(b"L"):
            raise ConnectionError(f"handshake failed: {notice!r}")
    return connection


class Decoder:
    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the key, with its line feed, and the token of each complete response."""
        data, start = self._rest + data, 0
        while start < len(data):
            if data[start] == ord("\n"):
                start += 1
                continue
            key = start + HEADERS[data[start]]
            if not (end := data.find(b"\n", key) + 1):
                break
            yield data[key:end], data[start + 1 : start + 9]
            start = end
        self._rest = data[start:]


class Hold[Response]:
    """Holds a key, with `with` for a blocking client and with `async with` for an asyncio client."""

    def __init__(self, call: Callable[[bytes, bytes], Response], key: str) -> None:
        self._call, self._key = call, f"{key}\n".encode()

    def _acquire(self) -> Response:
        return self._call(struct.pack(">cBBQ", b"A", 0, 60, next(OWNERS)), self._key)

    def __enter__(self: Hold[bytes]) -> None:
        self._token = self._acquire()

    def __exit__(self, *_: object) -> None:
        self._call(b"R" + self._token, self._key)

    async def __aenter__(self: Hold[asyncio.Future[bytes]]) -> None:
        self._token = await self._acquire()

    async def __aexit__(self: Hold[asyncio.Future[bytes]], *_: object) -> None:
        await self._call(b"R" + self._token, self._key)


class Asyncio(asyncio.Protocol):
    """The requests of one loop iteration share a write."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection, self._decoder, self._loop = connection, Decoder(), asyncio.get_running_loop()
        self._output = bytearray()
        self._pending: dict[bytes, asyncio.Future[bytes]] = {}

    def call(self, header: bytes, key: bytes) -> asyncio.Future[bytes]:
        if not self._output:
            self._loop.call_soon(self._flush)
        self._output += header + key
        response = self._pending[key] = self._loop.create_future()
        return response

    def _flush(self) -> None:
        self._connection.sendall(self._output)
        self._output.clear()

    def data_received(self, data: bytes) -> None:
        for key, token in self._decoder.feed(data):
            self._pending.pop(key).set_result(token)

    def connection_lost(self, exc: Exception | None) -> None:
        for response in self._pending.values():
            response.set_exception(exc or ConnectionError("connection closed"))


@dataclass
class Request:
    frame: bytes
    token: bytes = b""
    #: Released when the token is set, or when this caller must send the next batch.
    waker: threading.Lock = field(default_factory=threading.Lock)


class Blocking:
    """Threads have no loop, so one caller at a time writes all queued requests and reads their responses."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection, self._decoder, self._mutex = connection, Decoder(), threading.Lock()
        self._queued: dict[bytes, Request] = {}
        self._is_busy = False

    def call(self, header: bytes, key: bytes) -> bytes:
        request = Request(header + key)
        request.waker.acquire()
        with self._mutex:
            self._queued[key] = request
            must_wait, self._is_busy = self._is_busy, True
        if must_wait:
            request.waker.acquire()
        if not request.token:
            self._exchange()
        return request.token

    def _exchange(self) -> None:
        with self._mutex:
            batch, self._queued = self._queued, {}
        self._connection.sendall(b"".join(request.frame for request in batch.values()))
        while batch:
            if not (data := self._connection.recv(65536)):
                raise ConnectionError("connection closed")
            for key, token in self._decoder.feed(data):
                request = batch.pop(key)
                request.token = token
                request.waker.release()
        with self._mutex:
            self._is_busy = bool(self._queued)
            if self._is_busy:
                next(iter(self._queued.values())).waker.release()
