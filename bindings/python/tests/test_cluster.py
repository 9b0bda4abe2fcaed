"""Tests against a three-node cluster, including leader failure."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Iterator

import pytest
import ticketing
from support import TIMEOUT, Cluster, eventually, join, on_threads


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """One cluster per test: a killed node restarts with a new PID and is temporarily a non-voter."""
    cluster = Cluster()
    yield cluster
    cluster.stop()


async def test_mutual_exclusion_across_leader_failover(cluster: Cluster, key: str) -> None:
    """Overlapping holders would lose counter updates. Tokens must increase strictly."""
    async with ticketing.TicketBroker(cluster.addresses) as broker:
        await broker.wait_ready(TIMEOUT)
        counter = entered = 0
        highest = 0
        has_recovered = False

        async def add() -> None:
            nonlocal counter, entered, highest
            while not has_recovered:
                try:
                    ticket = await broker.acquire(key, wait=30, lease=10, min_remaining=5)
                except ticketing.TicketIndeterminate as error:
                    try:
                        verified = await error.verify(20)
                    except ticketing.TicketIndeterminate:
                        continue
                    if verified is None:
                        continue
                    ticket = verified
                except ticketing.TicketError as error:
                    assert error.kind in ("busy", "not_connected", "timeout", "insufficient_lease"), error
                    await asyncio.sleep(0.05)
                    continue
                assert ticket.token > highest
                highest = ticket.token
                seen = counter
                await asyncio.sleep(0)
                counter = seen + 1
                entered += 1
                with contextlib.suppress(ticketing.TicketReleaseUnconfirmed, ticketing.TicketNotHeld):
                    await ticket.release()

        tasks = [asyncio.create_task(add()) for _ in range(16)]
        started = time.monotonic()
        while entered < 32:
            assert time.monotonic() - started < TIMEOUT, "too few grants before the failover"
            await asyncio.sleep(0.01)
        while not (leaders := [state.address for state in broker.connections() if state.leads]):
            assert time.monotonic() - started < TIMEOUT, "no leader"
            await asyncio.sleep(0.01)
        before = entered
        os.kill(cluster.pids[leaders[0]], signal.SIGKILL)
        killed = time.monotonic()
        while entered < before + 32:
            assert time.monotonic() - killed < TIMEOUT, "too few grants after the failover"
            await asyncio.sleep(0.05)
        has_recovered = True
        await asyncio.gather(*tasks)
        assert counter == entered > 0
        # A restart prints the nodes again.
        cluster.find(r"(?s)cluster_id.*cluster_id")


def test_threads_and_lease_expiry(cluster: Cluster, key: str) -> None:
    with ticketing.TicketBroker(cluster.addresses) as broker:
        broker.wait_ready_sync(TIMEOUT)
        eventually(lambda: any(state.leads for state in broker.connections()), "a leader")
        counter = [0]

        def add(_: int) -> None:
            for _ in range(10):
                with broker.lock(key, wait=200):
                    seen = counter[0]
                    time.sleep(0)
                    counter[0] = seen + 1

        join(on_threads(16, add))
        assert counter == [160]
        ticket = broker.acquire_sync(key, lease=1)
        start = time.monotonic()
        held = ticket.detach()
        broker.acquire_sync(key, wait=60).release_sync()
        assert time.monotonic() - start > held.remaining - 0.1
        acquire = broker.acquire(key, wait=200)
        with broker.lock(key, wait=60):
            waiting = on_threads(1, lambda _: acquire.wait_sync().release_sync())
            eventually(lambda: acquire._call is not None and acquire.place_sync() == (1, 1))
        join(waiting)
