"""Sends the shop's messages to its customers, once each and in order.

Run it on several hosts: one is the leader, and the others queue to take over when its term expires or it crashes.
"""

import asyncio
import os
import sys

import psycopg
import ticketing
from ticketing import fencing

#: Length of a term in seconds. A crashed leader is replaced within this time.
TERM = 20
#: Timeout for sending one message. No message is started with less than this left of the term.
MARGIN = TERM / 4


async def main() -> None:
    async with ticketing.TicketBroker(os.environ.get("TICKETING_SERVERS", "127.0.0.1:5225").split(",")) as broker:
        while True:
            try:
                # Release and reacquire after each term: the next waiter becomes the leader, or this process if there is none.
                async with broker.lock("outbox", wait=255, lease=TERM) as ticket:
                    await lead(ticket)
            except ticketing.TicketTimeout:
                pass  # other processes held the lock for the whole wait; queue again
            except (ticketing.TicketError, fencing.StaleToken, psycopg.OperationalError, asyncio.TimeoutError) as error:
                if isinstance(error, ticketing.TicketError) and not error.transient:
                    raise  # for example a wrong secret, which no retry can fix
                print(f"not the leader: {error!r}", file=sys.stderr)
                await asyncio.sleep(1)


async def lead(ticket: ticketing.Ticket) -> None:
    """Sends pending messages until the term is nearly over."""
    async with await psycopg.AsyncConnection.connect(autocommit=True) as connection:
        while True:
            found = await connection.execute("SELECT id, text FROM outbox WHERE NOT sent ORDER BY id LIMIT 1")
            message = await found.fetchone()
            # Check immediately before sending, because the query may have been slow.
            if ticket.remaining() < MARGIN:
                return
            if message is None:
                await asyncio.sleep(0.1)
                continue
            await asyncio.wait_for(send(*message), MARGIN)
            async with connection.transaction():
                await fencing.guard_async(connection, ticket)
                await connection.execute("UPDATE outbox SET sent = true WHERE id = %s", message[:1])


async def send(number: int, text: str) -> None:
    """Stub for the mail service."""
    print(number, text, flush=True)


if __name__ == "__main__":
    asyncio.run(main())
