"""One run: queue the waiters, kill the leader, release the keys, and wait until all waiters are served."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import ticketing
from cluster import Cluster, Failed, until
from order import Served, by_service
from waiters import Waiters

#: Timeout of a whole run in seconds. The initial leases outlast it.
TIMEOUT = 240


class Run(NamedTuple):
    #: The waiters of each key, in grant order.
    queues: dict[str, list[Served]]
    #: Seconds from the leader crash to the first grant.
    first: float

    def served(self) -> list[Served]:
        return [served for queue in self.queues.values() for served in queue]

    def lost(self) -> int:
        return sum(served.grant.lost > 0 for served in self.served())

    def overtaken(self) -> int:
        return sum(served.overtaken for served in self.served())


async def run(grace: int, keys: int, waiters: int, clients: int) -> Run:
    """Runs the scenario on a cluster with this `--place-grace`."""
    with TemporaryDirectory(prefix="queue-") as directory:
        log = Path(directory) / "log"
        try:
            return await asyncio.wait_for(_run(grace, keys, waiters, clients, log), TIMEOUT)
        except asyncio.TimeoutError:
            why = f"timed out after {TIMEOUT} s"
        except (Failed, ticketing.TicketError) as failure:
            why = str(failure)
        raise Failed(f"{why}\n{log.read_text(errors='replace')[-2000:]}")


async def _run(grace: int, keys: int, waiters: int, clients: int, path: Path) -> Run:
    with path.open("wb") as log:
        async with Cluster.start(TICKETING_PLACE_GRACE=str(grace)) as cluster, ticketing.TicketBroker(cluster.clients) as broker:
            held = [await broker.acquire(f"event-{key}", lease=250) for key in range(keys)]
            async with Waiters.start(cluster.clients, keys, waiters, clients, log) as crowd:
                await until(crowd.all_wait, "all waiters are queued")
                leader = await until(cluster.leader, "a leader is elected")
                if grace:
                    await until(lambda: cluster.places(leader) == waiters, "all queue entries are replicated")
                cluster.kill(leader)
                killed = time.monotonic()
                await until(lambda: cluster.leader(but=leader), "a new leader is elected")
                for ticket in held:
                    await ticket.release()
                await until(crowd.all_served, "all waiters are served")
            queues = by_service(crowd.grants)
            for key, queue in queues.items():
                if sorted(served.grant.place for served in queue) != list(range(1, len(queue) + 1)):
                    raise Failed(f"the queue of {key} moved before the leader was killed")
            assert crowd.first is not None
            return Run(queues, crowd.first - killed)
