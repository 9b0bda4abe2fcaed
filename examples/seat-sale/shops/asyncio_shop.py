"""A shop with asyncio and SQLAlchemy: `asyncio_shop.py NAME BUYERS`.

Prints each buyer's response: `yours SEAT`, `too-late SEAT`, `sold-out` or `unknown`.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import ticketing
from sqlalchemy import make_url, text
from sqlalchemy.ext.asyncio import AsyncConnection, create_async_engine
from ticketing.fencing import StaleToken
from ticketing.fencing.sqlalchemy import guard_async

#: `--no-fence` disables fencing to demonstrate the consequences.
FENCED = "NO_FENCE" not in os.environ

url = make_url(os.environ["DATABASE_URL"])
url = url.set(drivername={"sqlite": "sqlite+aiosqlite", "postgresql": "postgresql+psycopg"}[url.drivername])
database = create_async_engine(url, connect_args={"timeout": 30} if "sqlite" in url.drivername else {})


async def serve(broker: ticketing.TicketBroker, buyer: str) -> str:
    """Finds a seat for a buyer and returns the response."""
    while (seat := await free_seat()) is not None:
        response = None  # Without one, pick another seat.
        try:
            async with broker.hold(f"seat:{seat}", wait=10, lease=3) as ticket:
                async with fenced(ticket) as transaction:
                    taken = await transaction.scalar(text("SELECT buyer FROM seats WHERE id = :seat"), {"seat": seat})
                if taken is None:
                    response = f"too-late {seat}"
                    await pay(buyer, seat)
                    if not ticket.should_stop():
                        response = "unknown"
                        async with fenced(ticket) as transaction:
                            sale = text("UPDATE seats SET buyer = :buyer WHERE id = :seat")
                            await transaction.execute(sale, {"buyer": buyer, "seat": seat})
                        response = f"yours {seat}"
        except StaleToken:
            return f"too-late {seat}"  # The lock has had a newer holder. Nothing was written.
        except ticketing.TicketNotHeld:
            pass  # A loss cancels the block, and the response shows how far it got.
        except ticketing.TicketError as error:
            if not error.transient:
                raise
        if response:
            return response
    return "sold-out"


@asynccontextmanager
async def fenced(ticket: ticketing.Ticket) -> AsyncIterator[AsyncConnection]:
    """A fenced transaction. Reads use it too, so that no stale write can land between the read and the write."""
    async with database.begin() as transaction:
        if FENCED:
            await guard_async(transaction, ticket)
        yield transaction


async def free_seat() -> int | None:
    async with database.connect() as connection:
        return await connection.scalar(text("SELECT id FROM seats WHERE buyer IS NULL ORDER BY random() LIMIT 1"))


async def pay(buyer: str, seat: int) -> None:
    """Authorizes the payment at the bank, which is slow."""
    host, port = os.environ["BANK"].split(":")
    from_bank, to_bank = await asyncio.open_connection(host, port)
    to_bank.write(f"{buyer} {seat}\n".encode())
    await from_bank.readline()
    to_bank.close()


async def main(name: str, buyers: int) -> None:
    at_once = asyncio.Semaphore(16)
    async with ticketing.TicketBroker(os.environ["TICKETING_SERVERS"].split(",")) as broker:

        async def visit(buyer: str) -> None:
            async with at_once:
                try:
                    response = await serve(broker, buyer)
                except Exception as error:
                    # For example a lost database connection. The sale may have been committed.
                    print(buyer, error, file=sys.stderr)
                    response = "unknown"
                print(buyer, response, flush=True)

        await asyncio.gather(*(visit(f"{name}-{number}") for number in range(buyers)))
    await database.dispose()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
