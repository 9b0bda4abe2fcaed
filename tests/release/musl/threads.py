"""Uses the Python SDK where musl differs from glibc: on a small stack, after a fork, and with thread-local storage."""

import asyncio
import multiprocessing
import threading
from concurrent.futures import ThreadPoolExecutor

import ticketing
from ticketing.testing import InProcessServer, Server

#: Twice the default of musl. Without optimization, each nested call of the interpreter takes 18 KiB.
STACK_BYTES = 256 * 1024


def acquire(broker: ticketing.TicketBroker) -> None:
    async def main() -> None:
        async with broker.hold("k"):
            pass

    with broker.hold("k"):
        pass
    asyncio.run(main())


def check() -> None:
    with InProcessServer() as embedded, Server() as process:
        for server in embedded, process:
            with ticketing.connect(server.address) as broker:
                acquire(broker)
    with ticketing.from_env() as broker:
        acquire(broker)
        child = multiprocessing.get_context("fork").Process(target=acquire, args=[broker])
        child.start()
        child.join()
        assert child.exitcode == 0, child


threading.stack_size(STACK_BYTES)
with ThreadPoolExecutor() as pool:
    pool.submit(check).result()
