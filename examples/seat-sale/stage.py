"""The sale's environment: a database, a simulated bank, and a TCP proxy that can cut connections."""

import asyncio
import json
import random
import signal
import sys
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from cluster import Failed, process, until
from sqlalchemy import Engine, create_engine, text
from ticketing import fencing

HERE = Path(__file__).resolve().parent

#: A connection handler.
Handler = Callable[[StreamReader, StreamWriter], Coroutine[Any, Any, None]]


@asynccontextmanager
async def database(kind: str, directory: Path, seats: int) -> AsyncIterator[Engine]:
    """Creates a database with unsold seats."""
    if kind == "sqlite":
        engine = create_engine(f"sqlite:///{directory / 'sale.db'}")
        with engine.connect() as connection:
            # In WAL mode, readers do not block on writers.
            connection.execute(text("PRAGMA journal_mode = WAL"))
        _populate(engine, seats)
        yield engine
        return
    async with process(sys.executable, HERE.parents[1] / "tests/support/databases.py", "postgresql", end=signal.SIGTERM) as server:
        assert server.stdout is not None
        if not (ports := await server.stdout.readline()):
            raise Failed("PostgreSQL did not start")
        engine = create_engine(f"postgresql+psycopg://test@127.0.0.1:{json.loads(ports)['postgresql']}/postgres")
        with engine.begin() as connection:
            # A transaction of a paused shop would block the next holder's guard, so PostgreSQL ends it after 5 s.
            connection.execute(text("ALTER DATABASE postgres SET idle_in_transaction_session_timeout = '5s'"))
        _populate(engine, seats)
        yield engine
        engine.dispose()


def _populate(engine: Engine, seats: int) -> None:
    with engine.begin() as connection:
        connection.execute(text(fencing.schema(engine.dialect.name)))
        connection.execute(text("CREATE TABLE seats (id integer PRIMARY KEY, buyer text)"))
        connection.execute(text("INSERT INTO seats (id) VALUES (:id)"), [{"id": seat} for seat in range(1, seats + 1)])


@asynccontextmanager
async def listen(handler: Handler) -> AsyncIterator[str]:
    """Serves connections with `handler` until the block exits. Yields the address."""
    tasks = set()

    def accept(reader: StreamReader, writer: StreamWriter) -> None:
        task = asyncio.create_task(handler(reader, writer))
        tasks.add(task)
        task.add_done_callback(tasks.discard)

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        host, port = server.sockets[0].getsockname()
        yield f"{host}:{port}"
    finally:
        server.close()
        for task in tasks:
            task.cancel()


class Payment:
    """A payment that the bank delays."""

    #: The seat being paid for, once the request has arrived.
    seat: int | None = None
    #: Set to let the payment complete.
    done = False


class Bank:
    """Delays each payment, which happens between the read of a seat and its sale."""

    def __init__(self) -> None:
        self._payments: dict[str, Payment] = {}

    def hold(self, buyer: str) -> Payment:
        """Blocks this buyer's future payment until the returned payment is marked as done."""
        payment = self._payments[buyer] = Payment()
        return payment

    async def serve(self, from_buyer: StreamReader, to_buyer: StreamWriter) -> None:
        buyer, seat = (await from_buyer.readline()).decode().split()
        if payment := self._payments.get(buyer):
            payment.seat = int(seat)
            await until(lambda: payment.done, f"the payment of {buyer} is unblocked")
        else:
            await asyncio.sleep(random.uniform(0.4, 1.2))
        to_buyer.write(b"paid\n")
        to_buyer.close()


class Proxy:
    """A TCP proxy between the shops and the cluster."""

    def __init__(self) -> None:
        #: Number of grants forwarded.
        self.grants = 0
        self._open: set[StreamWriter] = set()
        self._to_cut = False

    async def cut(self) -> None:
        """Cuts all connections at the next grant, before the shop receives it."""
        self._to_cut = True
        await until(lambda: not self._to_cut, "a grant is dropped")

    def _close(self) -> None:
        for connection in self._open:
            connection.transport.abort()

    def to(self, node: str) -> Handler:
        """Returns a handler that forwards connections to a node."""

        async def connect(from_shop: StreamReader, to_shop: StreamWriter) -> None:
            host, port = node.split(":")
            try:
                from_node, to_node = await asyncio.open_connection(host, port)
            except OSError:
                to_shop.close()
                return
            ends = {to_shop, to_node}
            self._open |= ends
            await asyncio.gather(self._forward(from_shop, to_node), self._forward(from_node, to_shop, is_response=True))
            self._open -= ends

        return connect

    async def _forward(self, source: StreamReader, target: StreamWriter, is_response: bool = False) -> None:
        with suppress(OSError):
            while data := await source.read(1 << 16):
                # A grant frame starts with G; see docs/reference/protocol.md.
                if is_response and data.startswith(b"G"):
                    if self._to_cut:
                        self._to_cut = False
                        self._close()
                        break
                    self.grants += 1
                target.write(data)
        target.close()
