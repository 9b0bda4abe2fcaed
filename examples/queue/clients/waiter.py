"""A Python client with many concurrent waiters: `waiter.py KEYS WAITERS`.

Prints `waits KEY PLACE` when the server reports a waiter's queue position, and `served KEY PLACE TOKEN LOST` when the
lock is granted. LOST counts how often the waiter lost its position and retried.
"""

import asyncio
import os
import sys
from contextlib import suppress

import ticketing


async def wait_for_lock(broker: ticketing.TicketBroker, key: str) -> None:
    acquire = broker.acquire(key, wait=250, lease=5)
    pending = asyncio.ensure_future(acquire)
    while (place := (await acquire.place()).place) == 0:
        await asyncio.sleep(0.01)
    print("waits", key, place, flush=True)
    lost = 0
    while True:
        try:
            ticket = await pending
            break
        except (ticketing.TicketBusy, ticketing.TicketNotConnected, ticketing.TicketIndeterminate):
            # The queue position was lost: rejoin at the end.
            lost += 1
            pending = asyncio.ensure_future(broker.acquire(key, wait=250, lease=5))
    print("served", key, place, ticket.token, lost, flush=True)
    with suppress(ticketing.TicketError):  # If the release fails, the lease expires.
        await ticket.release()


async def main(keys: int, waiters: int) -> None:
    async with ticketing.TicketBroker(os.environ["TICKETING_SERVERS"].split(",")) as broker:
        # Acquires that wait for a connection would be sent in arbitrary order.
        await broker.wait_ready(60)
        tasks = []
        for number in range(waiters):
            tasks.append(asyncio.create_task(wait_for_lock(broker, f"event-{number % keys}")))
            await asyncio.sleep(0.1)  # Interleave with the waiters of the other clients.
        await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2])))
