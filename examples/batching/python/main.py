"""Sells 500 seats with five grants."""

import asyncio
from functools import partial

import asyncpg
import ticketing
from batcher import Batcher
from seats import TIMEOUTS, sell


async def main() -> None:
    pool = await asyncpg.create_pool(server_settings=TIMEOUTS)
    try:
        async with ticketing.from_env() as broker:
            batcher = Batcher(broker, "sale", partial(sell, pool))  # one for each key and process
            seats = await asyncio.gather(*(batcher.submit(f"order-{n}") for n in range(500)))
            print(len(set(seats)), "seats")
    finally:
        pool.terminate()  # close() would wait for a hung database, even after Ctrl-C


asyncio.run(main())
