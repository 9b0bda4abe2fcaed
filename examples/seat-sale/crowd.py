"""Starts the shops and sends buyers to them."""

import asyncio
import sys
from asyncio.subprocess import Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from cluster import Failed, process
from stage import HERE

#: The command for each kind of shop.
SHOPS: dict[str, list[str | Path]] = {
    "asyncio": [sys.executable, HERE / "shops/asyncio_shop.py"],
    "django": [sys.executable, HERE / "shops/django_shop.py"],
}


class Shop(NamedTuple):
    process: Process
    #: Completes when the last buyer has been served or the shop has died.
    served: asyncio.Task[None]


class Crowd:
    """All buyers and the response that each received."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.responses: dict[str, str] = {}
        self._folder = directory
        self._environment = environment

    async def buy(self, kind: str, buyers: int) -> None:
        """Sends buyers to a shop, which must serve all of them."""
        async with self.shop(kind, kind, buyers) as shop:
            await shop.served
            if unserved := sum(self.responses[f"{kind}-{number}"] == "nothing" for number in range(buyers)):
                raise Failed(f"{kind} exited with {await shop.process.wait()} and left {unserved} buyers without a response")

    @asynccontextmanager
    async def shop(self, kind: str, name: str, buyers: int) -> AsyncIterator[Shop]:
        """Runs a shop of this kind with the buyers `NAME-0`, `NAME-1` and so on."""
        names = [f"{name}-{number}" for number in range(buyers)]
        self.responses |= dict.fromkeys(names, "nothing")
        with (self._folder / f"{name}.log").open("wb") as log:
            async with process(*SHOPS[kind], name, str(buyers), environment=self._environment, log=log) as running:
                serve = self._send_requests if kind == "django" else self._read_responses
                served = asyncio.create_task(serve(running, names))
                try:
                    yield Shop(running, served)
                finally:
                    served.cancel()

    def log_tails(self) -> str:
        """The tail of each shop's log."""
        logs = ((log.stem, log.read_text(errors="replace")[-2000:]) for log in sorted(self._folder.glob("*.log")))
        return "\n".join(f"--- {shop}\n{text}" for shop, text in logs if text)

    async def _read_responses(self, shop: Process, names: list[str]) -> None:
        """Reads the responses of a shop that generates its own buyers and prints one line for each."""
        assert shop.stdout is not None
        async for line in shop.stdout:
            buyer, _, response = line.decode().strip().partition(" ")
            self.responses[buyer] = response

    async def _send_requests(self, shop: Process, names: list[str]) -> None:
        """Sends the buyers to a web shop, 16 at a time."""
        assert shop.stdout is not None
        port = (await shop.stdout.readline()).decode()
        waiting = iter(names)

        async def visit() -> None:
            # The shop may have been killed.
            with suppress(OSError):
                for buyer in waiting:
                    page, to_shop = await asyncio.open_connection("127.0.0.1", port)
                    to_shop.write(f"POST /buy/{buyer} HTTP/1.0\r\n\r\n".encode())
                    head, _, body = (await page.read()).decode().partition("\r\n\r\n")
                    self.responses[buyer] = body if " 200 " in head else "unknown"
                    to_shop.close()

        await asyncio.gather(*(visit() for _ in range(16)))
