"""Buyers, who record what they observe for the audit."""

import asyncio
import random
from abc import ABC, abstractmethod
from time import monotonic
from typing import NamedTuple

import ticketing
from audit import Visit
from room import PositionLost, Room
from shop import Shop

#: The pause before a buyer who lost the position joins again.
REJOIN_SECS = 1.0


class WebServer(NamedTuple):
    """What one web server needs. Web servers share only the lock service and the database."""

    room: Room
    shop: Shop


class Buyer(ABC):
    #: The interval between position queries.
    poll_secs = 1.0

    def __init__(self, number: int, name: str, server: WebServer) -> None:
        self.number = number
        self.name = name
        self.server = server
        #: One entry for each time that the buyer joined the queue.
        self.visits: list[Visit] = []
        #: Set once the lock service has confirmed the first arrival.
        self.has_arrived = asyncio.Event()
        #: The latest queue position, while waiting.
        self.position: int | None = None
        #: The slot of the permit, while inside.
        self.slot: int | None = None
        self.is_done = False

    async def run(self) -> None:
        """Queues until admitted, then shops."""
        try:
            while True:
                self.visits.append(Visit(self.number, sent=monotonic()))
                try:
                    return await self.server.room.visit(self.show_position, self.poll_secs, self._enter)
                except PositionLost:
                    self.visits[-1].is_lost, self.position = True, None
                    await asyncio.sleep(REJOIN_SECS)
        finally:
            self.position, self.is_done = None, True

    async def show_position(self, position: int) -> None:
        self._confirm_arrival().updates += 1
        self.position = position

    @abstractmethod
    async def shop(self, permit: ticketing.Ticket) -> int | None:
        """Runs while the buyer is inside. Returns the seat that the buyer was promised."""

    async def _enter(self, permit: ticketing.Ticket) -> None:
        visit = self._confirm_arrival()
        visit.admitted, self.position, self.slot = monotonic(), None, permit.slot
        try:
            visit.seat = await self.shop(permit)
        finally:
            visit.left, self.slot = monotonic(), None

    def _confirm_arrival(self) -> Visit:
        visit = self.visits[-1]
        visit.confirmed = min(visit.confirmed, monotonic())
        self.has_arrived.set()
        return visit


class SimulatedBuyer(Buyer):
    """Looks at the seats for a moment, and may buy one."""

    #: Longer than a visitor's, because the whole crowd runs on one core, with a debug build of the SDK.
    poll_secs = 4.0
    wants_seat = False

    async def shop(self, permit: ticketing.Ticket) -> int | None:
        await asyncio.sleep(random.uniform(0.1, 0.3))
        return await self.server.shop.sell_best(self.number, permit) if self.wants_seat else None
