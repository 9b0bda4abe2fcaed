"""Sends the shop's messages to its customers, once each and in order.

Run it on several hosts: one is the leader, and the others queue to take over when it stops or crashes.
"""

import asyncio
import contextlib
import os
import signal

import psycopg
import ticketing
from ticketing import fencing

#: In seconds. A crashed leader is replaced within this time.
LEASE = 20
#: Timeout for relaying one message. A leader whose database or mail service hangs resigns.
TIMEOUT = 30
#: A transaction of a paused process would block the next leader's guard, so PostgreSQL ends it after 5 s.
DATABASE_OPTIONS = "-c idle_in_transaction_session_timeout=5s"


async def main() -> None:
    stopping = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    async with ticketing.TicketBroker(os.environ.get("TICKETING_SERVERS", "127.0.0.1:5225")) as broker:
        # Exit on a configuration error, such as a wrong secret. The elector waits through an outage.
        with contextlib.suppress(ticketing.TicketNotConnected):
            await broker.wait_ready()
        async with broker.elector("outbox", f"{os.uname().nodename}:{os.getpid()}", lead, lease=LEASE):
            await stopping.wait()


async def lead(leadership: ticketing.Leadership) -> None:
    """Sends pending messages. If this raises, the elector logs the error, resigns and campaigns again."""
    async with await psycopg.AsyncConnection.connect(autocommit=True, options=DATABASE_OPTIONS) as connection:
        while not leadership.should_stop():
            step = asyncio.create_task(asyncio.wait_for(relay_next(connection, leadership), TIMEOUT))
            try:
                await asyncio.shield(step)
            except asyncio.CancelledError:
                # Finish the message, or the next leader would send it again. A loss also cancels this wait.
                await step
                raise


async def relay_next(connection: psycopg.AsyncConnection, leadership: ticketing.Leadership) -> None:
    found = await connection.execute("SELECT id, text FROM outbox WHERE NOT sent ORDER BY id LIMIT 1")
    message = await found.fetchone()
    if message is None:
        await asyncio.sleep(0.1)
    elif not leadership.should_stop():  # checked again, because the query may have been slow
        await send(*message)
        async with connection.transaction():
            await fencing.guard_async(connection, leadership)
            await connection.execute("UPDATE outbox SET sent = true WHERE id = %s", message[:1])


async def send(number: int, text: str) -> None:
    """Stub for the mail service."""
    print(number, text, flush=True)


if __name__ == "__main__":
    asyncio.run(main())
