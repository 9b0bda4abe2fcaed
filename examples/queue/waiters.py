"""Starts client processes in three languages and collects their output."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import IO

from cluster import Failed, process
from order import Grant

HERE = Path(__file__).resolve().parent

#: The command for each language's client.
CLIENTS: dict[str, list[str | Path]] = {
    "Python": [sys.executable, HERE / "clients/waiter.py"],
    "Node.js": ["node", HERE / "clients/waiter.mjs"],
    "Rust": [os.environ["DEMO_QUEUE_WAITER"]],
}


class Waiters:
    """The waiters of all client processes."""

    def __init__(self, count: int) -> None:
        self.grants: list[Grant] = []
        #: Time of the first grant.
        self.first: float | None = None
        self._count = count
        #: Number of waiters that have reported their queue position.
        self._waiting = 0
        self._clients: list[asyncio.Task[None]] = []

    @staticmethod
    @asynccontextmanager
    async def start(servers: list[str], keys: int, count: int, clients: int, log: IO[bytes]) -> AsyncIterator[Waiters]:
        """Starts the clients, each with its share of the waiters, and stops them when the block exits."""
        waiters = Waiters(count)
        async with AsyncExitStack() as stack:
            for number in range(clients):
                language = list(CLIENTS)[number % len(CLIENTS)]
                share = count // clients + (number < count % clients)
                command = *CLIENTS[language], str(keys), str(share)
                client = await stack.enter_async_context(process(*command, environment={"TICKETING_SERVERS": ",".join(servers)}, log=log))
                assert client.stdout is not None
                waiters._clients.append(asyncio.create_task(waiters._listen(language, share, client.stdout)))
            try:
                yield waiters
            finally:
                for listening in waiters._clients:
                    listening.cancel()

    def all_wait(self) -> bool:
        self._check()
        return self._waiting == self._count

    def all_served(self) -> bool:
        self._check()
        return len(self.grants) == self._count

    def _check(self) -> None:
        """Raises if a client has exited early."""
        for listening in self._clients:
            if listening.done():
                listening.result()

    async def _listen(self, language: str, share: int, output: asyncio.StreamReader) -> None:
        async for line in output:
            what, key, *numbers = line.decode().split()
            if what == "waits":
                self._waiting += 1
            else:
                self.first = self.first or time.monotonic()
                place, token, lost = map(int, numbers)
                self.grants.append(Grant(language, key, place, token, lost))
                share -= 1
        if share:
            raise Failed(f"a {language} client exited before {share} of its waiters were served")
