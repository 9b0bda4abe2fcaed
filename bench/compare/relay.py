"""Adds a network's delay to a server on loopback. Unlike `network.py`, it needs no privileges, and loses no packets."""

import contextlib
import select
import socket
import socketserver
import threading
import time
from collections import deque
from collections.abc import Iterator

from network import ROUND_TRIP_SECS


def forward(client: socket.socket, port: int) -> None:
    """Copies in both directions until one side closes. The callers wait for their responses, which bounds the queue."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
        peers = {client: server, server: client}
        for each in peers:
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # On a network, neither side could send before it has completed the TCP handshake.
        connected = {client: time.monotonic() + ROUND_TRIP_SECS, server: time.monotonic() + 1.5 * ROUND_TRIP_SECS}
        in_flight = deque[tuple[float, socket.socket, bytes]]()
        while len(peers) == 2 or in_flight:
            timeout = max(in_flight[0][0] - time.monotonic(), 0) if in_flight else None
            for source in select.select(list(peers), [], [], timeout)[0]:
                if data := source.recv(1 << 16):
                    in_flight.append((max(time.monotonic(), connected[source]) + ROUND_TRIP_SECS / 2, peers[source], data))
                else:
                    del peers[source]
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, target, data = in_flight.popleft()
                target.sendall(data)


@contextlib.contextmanager
def start(address: str) -> Iterator[str]:
    """Yields the address of a relay to the server at `address`."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            forward(self.request, int(address.removeprefix("127.0.0.1:")))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.05,)).start()
        try:
            yield f"127.0.0.1:{relay.server_address[1]}"
        finally:
            relay.shutdown()
