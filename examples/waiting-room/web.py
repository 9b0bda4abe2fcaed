"""The web server. A visit lasts as long as its WebSocket, so closing the tab gives up the position or the permit."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import ticketing
from aiohttp import web
from aiohttp.typedefs import Handler
from buyers import Buyer, WebServer
from cluster import Failed
from overview import overview
from room import MAX_STAY_SECS
from sale import TICK_SECS, Sale
from shop import SEATS
from tasks import first_of

PAGE = Path(__file__).resolve().parent / "page"
SALE = web.AppKey("sale", Sale)
MAX_VISITORS = 1_000
MAX_NAME_LENGTH = 40
#: The messages that a browser can send, and the seats that they select.
CHOICES: dict[str, int | None] = {"best": None} | {str(seat): seat for seat in range(SEATS)}


class Visitor(Buyer):
    """A buyer in a browser."""

    def __init__(self, number: int, name: str, server: WebServer, socket: web.WebSocketResponse) -> None:
        super().__init__(number, name, server)
        self._socket = socket
        self._choices: asyncio.Queue[int | None] = asyncio.Queue(1)

    async def show_position(self, position: int) -> None:
        await super().show_position(position)
        await send(self._socket, state="waiting", position=position, rejoined=len(self.visits) > 1)

    async def shop(self, permit: ticketing.Ticket) -> int | None:
        await send(self._socket, state="admitted", seconds=MAX_STAY_SECS)
        while (seat := await self._choices.get()) is not None:
            if await self.server.shop.sell(seat, self.number, permit):
                return seat
            await send(self._socket, state="unavailable", seat=seat)
        return await self.server.shop.sell_best(self.number, permit)

    async def receive(self) -> None:
        """Reads the visitor's choices until the socket closes."""
        async for message in self._socket:
            if message.data not in CHOICES:
                return await send(self._socket, state="ended", reason=f'Send "best" or a seat from 0 to {SEATS - 1}.')
            if self.slot is not None and not self._choices.full():
                self._choices.put_nowait(CHOICES[message.data])

    async def run(self) -> None:
        try:
            await super().run()
        except ticketing.TicketError as error:
            return await send(self._socket, state="ended", reason=f"The waiting room is unavailable: {error}")
        if (seat := self.visits[-1].seat) is None:
            await send(self._socket, state="ended", reason="Your time has expired, or all seats are sold.")
        else:
            await send(self._socket, state="bought", seat=seat)


async def send(socket: web.WebSocketResponse, **message: object) -> None:
    with suppress(ConnectionError):  # `Visitor.receive` detects the disconnect.
        await socket.send_json(message)


async def visit(request: web.Request) -> web.WebSocketResponse:
    sale, name = request.app[SALE], request.query.get("name", "").strip()
    # The heartbeat detects a browser that disappears without closing its connection.
    socket = web.WebSocketResponse(heartbeat=30, max_msg_size=64)
    await socket.prepare(request)
    if not 0 < len(name) <= MAX_NAME_LENGTH or not name.isprintable():
        await send(socket, state="ended", reason=f"Enter a name of 1 to {MAX_NAME_LENGTH} printable characters.")
    elif sale.phase in ("closing", "over") or len(sale.visitors) >= MAX_VISITORS:
        await send(socket, state="ended", reason="The queue is closed.")
    else:
        number = len(sale.crowd) + len(sale.visitors) + 1
        visitor = Visitor(number, name, sale.server_for(number), socket)
        sale.visitors.append(visitor)
        await first_of(visitor.run(), visitor.receive())
    return socket


async def stream_overview(request: web.Request) -> web.StreamResponse:
    """Sends the state of the sale as server-sent events, up to and including the audit."""
    sale, response = request.app[SALE], web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    with suppress(ConnectionError):
        await response.prepare(request)
        while True:
            state = overview(sale)
            await response.write(f"data: {json.dumps(state)}\n\n".encode())
            if state["phase"] == "over":
                break
            await asyncio.sleep(TICK_SECS)
    return response


async def open_doors(request: web.Request) -> web.Response:
    request.app[SALE].open_now.set()
    return web.Response(status=204)


async def index(_: web.Request) -> web.FileResponse:
    return web.FileResponse(PAGE / "index.html", headers={"Content-Security-Policy": "default-src 'self'; img-src data:"})


@web.middleware
async def same_origin(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Browsers let any site open a WebSocket or post to this one."""
    own = f"http://{request.host}"
    if request.headers.get("Origin", own) != own:
        raise web.HTTPForbidden(text="Cross-origin requests are not allowed.")
    return await handler(request)


@asynccontextmanager
async def serve(sale: Sale, port: int) -> AsyncIterator[str]:
    """Serves the page on the loopback interface until the block exits. Yields its URL."""
    app = web.Application(middlewares=[same_origin])
    app[SALE] = sale
    app.router.add_get("/", index)
    app.router.add_get("/visit", visit)
    app.router.add_get("/overview", stream_overview)
    app.router.add_post("/open", open_doors)
    app.router.add_static("/page", PAGE)
    # Long enough for each stream to send the audit.
    runner = web.AppRunner(app, shutdown_timeout=2 * TICK_SECS)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, "127.0.0.1", port).start()
        except OSError as error:
            cause = os.strerror(error.errno or 0)
            raise Failed(f"cannot listen on port {port}: {cause}. Use --port 0 to select a free port") from None
        yield f"http://127.0.0.1:{runner.addresses[0][1]}/"
    finally:
        await runner.cleanup()
