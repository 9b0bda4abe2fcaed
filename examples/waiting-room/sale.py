"""The scenario: the crowd queues, the doors open, and the leader is killed halfway through."""

import asyncio
import random
import sqlite3
from contextlib import suppress
from math import inf
from time import monotonic

import ticketing
from audit import REPLICATION_SECS, Check, audit
from buyers import Buyer, SimulatedBuyer, WebServer
from cluster import Cluster, Failed, until
from room import MAX_WAIT_SECS
from shop import SEATS
from tasks import all_of, first_of

#: The crowd leaves the other seats to visitors.
CROWD_SEATS = SEATS - 100
TICK_SECS = 0.5
MAX_HISTORY = 300
#: The run fails if the cluster has no leader for this long.
MAX_OUTAGE_SECS = 60


class Sale:
    """The state of one run. Times are readings of `monotonic`."""

    def __init__(
        self, cluster: Cluster, servers: list[WebServer], database: sqlite3.Connection, buyers: int, limit: int, countdown_secs: int
    ) -> None:
        self.servers = servers
        self.limit = limit
        self.crowd = [SimulatedBuyer(number, f"Buyer {number:,}", self.server_for(number)) for number in range(1, buyers + 1)]
        for buyer in random.sample(self.crowd, min(buyers, CROWD_SEATS)):
            buyer.wants_seat = True
        #: The simulated buyers that the page lists. Their positions are as fresh as a visitor's.
        self.samples = [self.crowd[buyers * fifth // 5 - 1] for fifth in range(1, 5)]
        for buyer in self.samples:
            buyer.poll_secs = Buyer.poll_secs
        #: The buyers who joined in a browser.
        self.visitors: list[Buyer] = []
        #: "arriving", "countdown", "selling", "closing" or "over".
        self.phase = "arriving"
        self.started = monotonic()
        self.opens = self.started + countdown_secs
        #: Set to end the countdown early.
        self.open_now = asyncio.Event()
        #: The role of each node.
        self.roles: dict[str, str] = {}
        #: The node that was killed, and when.
        self.killed: str | None = None
        self.crash = inf
        self.events: list[tuple[float, str]] = []
        #: Samples of the queue length.
        self.history: list[tuple[float, int]] = []
        self.checks: list[Check] = []
        self._cluster = cluster
        self._database = database

    def server_for(self, number: int) -> WebServer:
        """A round-robin load balancer."""
        return self.servers[number % len(self.servers)]

    def buyers(self) -> list[Buyer]:
        return [*self.crowd, *self.visitors]

    def waiting(self) -> int:
        return sum(buyer.position is not None for buyer in self.buyers())

    def owners(self) -> dict[int, int]:
        """The buyer of each sold seat."""
        return dict(self._database.execute("SELECT id, buyer FROM seats WHERE buyer IS NOT NULL"))

    async def run(self) -> None:
        """Runs the sale, then audits it."""
        await first_of(self._sell(), self._monitor())
        visits = [visit for buyer in self.buyers() for visit in buyer.visits]
        updates = [visit.updates for visit in visits if visit.updates]
        self._log(f"The sale has closed. {len(updates):,} waiters saw {sum(updates):,} position updates.")
        self.history.append((monotonic(), self.waiting()))
        self.checks = audit(visits, self.owners(), self.limit, self.crash)
        self.phase = "over"

    async def _sell(self) -> None:
        # An exclusive lock on the room's key keeps the doors closed: every buyer queues behind it.
        broker = self.servers[0].room.broker
        async with await broker.acquire_all([server.room.key for server in self.servers]) as doors:
            doors.keep(MAX_WAIT_SECS)
            arrivals = map(_arrive, self.crowd, [None, *self.crowd], strict=False)
            await all_of(self._open(doors), self._kill_leader(), *arrivals)
        self.phase = "closing"
        if not all(visitor.is_done for visitor in self.visitors):
            self._log("The crowd has left. Waiting for the visitors to finish.")
        while not all(visitor.is_done for visitor in self.visitors):
            await asyncio.sleep(TICK_SECS)

    async def _open(self, doors: ticketing.Tickets) -> None:
        await self.crowd[-1].has_arrived.wait()
        # After this pause, the audit tolerates no lost position in the crowd.
        await asyncio.sleep(REPLICATION_SECS)
        self.phase = "countdown"
        self._log(f"{len(self.crowd):,} buyers are in the queue.")
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self.open_now.wait(), self.opens - monotonic())
        await doors.release()
        self.phase = "selling"
        self._log(f"The doors are open to {self.limit} buyers at a time.")

    async def _kill_leader(self) -> None:
        middle = self.crowd[len(self.crowd) // 2]
        while middle.slot is None and not middle.is_done:
            await asyncio.sleep(0.02)
        leader = await until(self._cluster.leader, "a leader is elected")
        self._cluster.kill(leader)
        self.killed, self.crash = leader, monotonic()
        self.roles[leader] = "unreachable"
        self._log(f"Killed the leader, node {leader}, with {self.waiting():,} buyers waiting.")
        successor = await until(lambda: self._cluster.leader(but=leader), "a new leader is elected")
        self._log(f"Node {successor} is the new leader.")

    async def _monitor(self) -> None:
        had_leader = monotonic()
        while monotonic() - had_leader < MAX_OUTAGE_SECS:
            self.roles = await asyncio.to_thread(self._cluster.roles)
            if "leader" in self.roles.values():
                had_leader = monotonic()
            if len(self.history) >= MAX_HISTORY:
                del self.history[1::2]
            self.history.append((monotonic(), self.waiting()))
            await asyncio.sleep(TICK_SECS)
        raise Failed(f"the cluster had no leader for {MAX_OUTAGE_SECS} s")

    def _log(self, event: str) -> None:
        self.events.append((monotonic(), event))
        print(f"{monotonic() - self.started:5.1f} s  {event}", flush=True)


async def _arrive(buyer: Buyer, previous: Buyer | None) -> None:
    """Joins once the previous buyer is queued. Concurrent requests would have no defined arrival order to audit."""
    if previous:
        await previous.has_arrived.wait()
    await buyer.run()
