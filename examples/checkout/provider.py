"""A stand-in for a payment provider, which keeps its charges in memory.

POST /charges accepts the card `valid`, and declines all others with 402. POST /refunds refunds a charge.
Both identify the charge by the header `Idempotency-Key`, so a repeated request has no further effect.
"""

import json
import os
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Charge:
    reservation: str
    state: str  # charged, declined or refunded


class Provider(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.charges: dict[str, Charge] = {}
        self.lock = threading.Lock()

    def charge(self, key: str, reservation: str, card: str) -> int:
        with self.lock:
            charge = self.charges.setdefault(key, Charge(reservation, "charged" if card == "valid" else "declined"))
            return 402 if charge.state == "declined" else 200

    def refund(self, key: str) -> int:
        with self.lock:
            if key not in self.charges or self.charges[key].state == "declined":
                return 404
            self.charges[key].state = "refunded"
            return 200


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        key = self.headers["Idempotency-Key"]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/charges":
            status = self.server.charge(key, **json.loads(body))
        else:
            status = self.server.refund(key) if self.path == "/refunds" else 404
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    Provider(int(os.environ.get("PORT", "8090"))).serve_forever()
