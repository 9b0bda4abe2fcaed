"""The waiting room: a semaphore whose FIFO queue is stored in the lock service."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import ticketing
from tasks import first_of

MAX_WAIT_SECS = 3600
#: How long an admitted buyer may shop.
MAX_STAY_SECS = 120
#: If a web server dies, its permits are released after this time.
LEASE_SECS = 10
#: The first query can overtake the acquire, and is then repeated sooner.
FIRST_POLL_SECS = 0.005

ShowPosition = Callable[[int], Awaitable[None]]
GoShopping = Callable[[ticketing.Ticket], Awaitable[None]]


class PositionLost(Exception):
    """The buyer is no longer queued, and must join again at the back."""


@dataclass(frozen=True)
class Room:
    broker: ticketing.TicketBroker
    key: str
    #: The maximum number of buyers inside, across all web servers.
    limit: int

    async def visit(self, show_position: ShowPosition, poll_secs: float, shop: GoShopping) -> None:
        """Waits in the queue, then runs `shop` with a permit. Cancelling this gives up the position or the permit."""
        # Not `hold`, because only an acquire reports its queue position.
        acquire = self.broker.acquire(self.key, limit=self.limit, wait=MAX_WAIT_SECS, lease=LEASE_SECS)
        polling = asyncio.create_task(_poll_position(acquire, show_position, poll_secs))
        try:
            permit = await acquire
        except (ticketing.TicketBusy, ticketing.TicketIndeterminate) as error:
            # If an indeterminate acquire was granted after all, its lease expires.
            raise PositionLost from error
        finally:
            polling.cancel()

        # A lost permit only ends the visit.
        with suppress(ticketing.TicketNotHeld):
            async with permit:
                # Renewal outlasts the stay, so that the permit is released on time instead of expiring later.
                permit.keep(MAX_STAY_SECS + LEASE_SECS)
                await first_of(shop(permit), permit.lost(), asyncio.sleep(MAX_STAY_SECS))


async def _poll_position(acquire: ticketing.Acquire, show_position: ShowPosition, poll_secs: float) -> None:
    interval = FIRST_POLL_SECS
    while True:
        # During a failover the query fails or returns 0, and the buyer keeps seeing the last position.
        with suppress(ticketing.TicketError):
            if position := (await acquire.place()).place:
                await show_position(position)
                interval = poll_secs
        await asyncio.sleep(interval)
