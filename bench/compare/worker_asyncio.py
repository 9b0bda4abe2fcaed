"""The equivalent of `worker.py` for asyncio tasks."""

import asyncio
import sys
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial
from typing import Any

import wire
import worker

Lock = Callable[[str], AbstractAsyncContextManager[Any]]


async def ticketing(address: str, stack: AsyncExitStack) -> tuple[Lock, str]:
    import ticketing

    # A loss cancels the block, so there is no signal to watch.
    broker = await stack.enter_async_context(ticketing.TicketBroker([address]))
    return broker.hold, worker.version("ticketing")


async def redis_py(address: str, stack: AsyncExitStack) -> tuple[Lock, str]:
    from redis.asyncio import Redis

    client = await stack.enter_async_context(Redis.from_url(f"redis://{address}"))
    server = (await client.info())["redis_version"]
    return lambda key: client.lock(key, worker.LEASE_SECS), f"{worker.version('redis')}, Redis {server}"


async def bare(address: str, stack: AsyncExitStack) -> tuple[Lock, str]:
    connection = wire.connect(address)
    transport, client = await asyncio.get_running_loop().create_connection(partial(wire.Asyncio, connection), sock=connection)
    stack.callback(transport.close)
    return partial(wire.Hold, client.call), "protocol 1"


CLIENTS = {client.__name__: client for client in (ticketing, redis_py, bare)}


async def measure(lock: Lock, tasks: int, keys: int, secs: float) -> dict[str, Any]:
    visited = [worker.Key(number) for number in range(keys)]
    end = time.monotonic() + secs

    async def work(task: int) -> int:
        key, cycles = visited[task % keys], 0
        while True:
            arrival = key.arrive()
            async with lock(key.name):
                key.enter(task, *arrival)
                await asyncio.sleep(0)
                key.leave(task)
            if time.monotonic() >= end:
                return cycles
            cycles += 1

    return worker.summarize(visited, sum(await asyncio.gather(*map(work, range(tasks)))), secs)


def main(client: str, address: str) -> None:
    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        lock, versions = runner.run(CLIENTS[client](address, stack))
        worker.serve(lambda *sizes: runner.run(measure(lock, *sizes)), versions)
        runner.run(stack.aclose())


if __name__ == "__main__":
    main(*sys.argv[1:3])
