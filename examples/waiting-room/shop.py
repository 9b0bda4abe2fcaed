"""Sells seats. A permit only limits the load, so each sale also locks its seat and fences its write."""

import asyncio
import random
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import ticketing
from ticketing import fencing

SEATS = 800
#: A buyer without a preference gets one of this many best free seats.
BEST_SEATS = 40
PAYMENT_SECS = 0.1


def create_database() -> sqlite3.Connection:
    """Creates the unsold seats, best first. The database is in memory, so its calls can run on the event loop."""
    database = sqlite3.connect(":memory:")
    with database:
        database.execute(fencing.schema("sqlite"))
        database.execute("CREATE TABLE seats (id integer PRIMARY KEY, buyer integer)")
        database.executemany("INSERT INTO seats (id) VALUES (?)", [(seat,) for seat in range(SEATS)])
    return database


@dataclass(frozen=True)
class Shop:
    broker: ticketing.TicketBroker
    key_prefix: str
    database: sqlite3.Connection

    async def sell(self, seat: int, buyer: int, permit: ticketing.Ticket) -> bool:
        """Sells the seat, or returns false without a write if it is unavailable."""
        is_sold = False
        try:
            async with self.broker.hold(f"{self.key_prefix}{seat}", wait=0, lease=10) as ticket:
                with self._fenced(permit, ticket):
                    if self.database.execute("SELECT buyer FROM seats WHERE id = ?", (seat,)).fetchone() != (None,):
                        return False
                await asyncio.sleep(PAYMENT_SECS)  # The payment is too slow to run inside a transaction.
                with self._fenced(permit, ticket):
                    self.database.execute("UPDATE seats SET buyer = ? WHERE id = ?", (buyer, seat))
                is_sold = True
        except ticketing.TicketTimeout:
            return False  # Another buyer is paying for this seat.
        except (ticketing.TicketBusy, ticketing.TicketNotConnected, ticketing.TicketIndeterminate):
            return False  # A failover is in progress.
        except (ticketing.TicketInsufficientLease, fencing.StaleToken):
            return False  # This process paused past a lease.
        except ticketing.TicketNotHeld:
            pass  # A sale that committed before the loss stands.
        return is_sold

    async def sell_best(self, buyer: int, permit: ticketing.Ticket) -> int | None:
        """Sells one of the best free seats and returns it, or returns None if all seats are sold."""
        query = "SELECT id FROM seats WHERE buyer IS NULL ORDER BY id LIMIT ?"
        while free := self.database.execute(query, (BEST_SEATS,)).fetchall():
            seat: int = random.choice(free)[0]
            if await self.sell(seat, buyer, permit):
                return seat
            await asyncio.sleep(PAYMENT_SECS)
        return None

    @contextmanager
    def _fenced(self, permit: ticketing.Ticket, ticket: ticketing.Ticket) -> Iterator[None]:
        """A transaction that fails if a newer holder has used the seat's lock or the permit's slot."""
        with self.database:
            fencing.guard(self.database, [permit, ticket])
            yield
