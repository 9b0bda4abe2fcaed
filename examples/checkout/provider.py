"""A stand-in for a payment provider, which keeps its charges in memory.

POST /charges accepts the card `valid`. It rejects the card `unknown` with 400 and a card error, without creating a charge,
and declines all others with 402. POST /refunds refunds a charge by its ID.
A repeated request with the same `Idempotency-Key` gets the first response again. A different request with that key gets 422.
"""

import json
import os
import threading
import uuid
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MAX_BODY_BYTES = 1024

Response = tuple[int, dict[str, str]]


@dataclass
class Charge:
    reservation: str
    state: str  # charged, declined or refunded


class Provider(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.charges: dict[str, Charge] = {}
        self.history: dict[str, tuple[object, Response]] = {}
        self.lock = threading.Lock()

    def respond(self, key: str, path: str, body: object) -> Response:
        with self.lock:
            if key not in self.history:
                self.history[key] = (path, body), self.execute(path, body)
            request, response = self.history[key]
        return response if request == (path, body) else (422, {"error": "idempotency key was used for another request"})

    def execute(self, path: str, body: object) -> Response:
        match path, body:
            case "/charges", {"reservation": str(), "card": "unknown"}:
                return 400, {"type": "card_error", "error": "unknown card"}
            case "/charges", {"reservation": str(reservation), "card": str(card)}:
                id = f"charge-{uuid.uuid4()}"
                self.charges[id] = Charge(reservation, "charged" if card == "valid" else "declined")
            case "/refunds", {"charge": str(id)} if id in self.charges and self.charges[id].state == "charged":
                self.charges[id].state = "refunded"
            case _:
                return 400, {"error": "invalid request"}
        state = self.charges[id].state
        return 402 if state == "declined" else 200, {"id": id, "state": state}


class Handler(BaseHTTPRequestHandler):
    server: Provider
    timeout = 10

    def do_POST(self) -> None:
        key, length = self.headers["Idempotency-Key"], self.headers.get("Content-Length", "")
        try:
            if not key or not 0 <= int(length) <= MAX_BODY_BYTES:
                raise ValueError
            status, result = self.server.respond(key, self.path, json.loads(self.rfile.read(int(length))))
        except ValueError:
            status, result = 400, {"error": "invalid request"}
        content = json.dumps(result).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


if __name__ == "__main__":
    Provider(int(os.environ.get("PORT", "8090"))).serve_forever()
