"""The injected faults. Each records its result, and fails if it could not be triggered."""

from __future__ import annotations

import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from cluster import Failed, send_signal, until
from crowd import Shop
from sqlalchemy import text
from stage import Payment

if TYPE_CHECKING:
    from sale import Sale


@asynccontextmanager
async def shop_in_payment(sale: Sale, kind: str, fault: str) -> AsyncIterator[tuple[Shop, Payment, int]]:
    """Starts a shop with one buyer and blocks it in the payment, after it has read a seat under its lock."""
    payment = sale.bank.hold(f"{kind}-{fault}-0")
    async with sale.crowd.shop(kind, f"{kind}-{fault}", 1) as shop:
        await until(lambda: payment.seat or shop.served.done(), f"the buyer of {kind}-{fault} pays")
        if payment.seat is None:
            raise Failed(f"{kind}-{fault} exited before its buyer could pay")
        yield shop, payment, payment.seat


async def pause_past_the_lease(sale: Sale, kind: str) -> None:
    """Pauses a shop during a sale and resumes it after the seat has been sold to another buyer."""
    async with shop_in_payment(sale, kind, "asleep") as (shop, payment, seat):
        send_signal(shop.process, signal.SIGSTOP)
        sale.victims += 1
        winner = await until(lambda: sale.owner(seat), f"seat {seat} is sold while its holder is paused")
        send_signal(shop.process, signal.SIGCONT)
        payment.done = True
        await shop.served
    response = sale.crowd.responses[f"{kind}-asleep-0"]
    if response == f"yours {seat}":
        sale.overwritten.add(seat)
        sale.note(f"{kind} was paused", f"seat {seat} went to {winner}; LATE WRITE LANDED")
    elif response == f"too-late {seat}":
        sale.note(f"{kind} was paused", f"seat {seat} went to {winner}; late write prevented")
    else:
        raise Failed(f"{kind} resumed during the sale of seat {seat} and responded {response!r}")


async def die_while_holding(sale: Sale, kind: str) -> None:
    """Kills a shop during a sale."""
    async with shop_in_payment(sale, kind, "killed") as (shop, _, seat):
        send_signal(shop.process, signal.SIGKILL)
        await shop.process.wait()
    sale.victims += 1
    winner = await until(lambda: sale.owner(seat), f"seat {seat} is sold after its holder was killed")
    sale.note(f"{kind} was killed", f"its seat {seat} went to {winner} after the lease expired")


async def lose_the_database(sale: Sale, kind: str) -> None:
    """Cuts a shop's PostgreSQL connection during its write."""
    async with shop_in_payment(sale, kind, "cut-off") as (shop, payment, seat):
        with sale.database.begin() as ours:
            # Block the write on a row lock, then terminate the blocked backend.
            ours.execute(text("SELECT FROM seats WHERE id = :seat FOR UPDATE"), {"seat": seat})
            payment.done = True
            cut = text("SELECT count(pg_terminate_backend(pid)) FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))")
            await until(lambda: ours.scalar(cut), f"{kind} writes the sale of seat {seat}")
        await shop.served
    sale.victims += 1
    response = sale.crowd.responses[f"{kind}-cut-off-0"]
    if response != "unknown":
        raise Failed(f"{kind} lost its database during the sale of seat {seat} and responded {response!r}")
    winner = await until(lambda: sale.owner(seat), f"seat {seat} is sold to another buyer")
    sale.note(f"{kind} lost its database", f"while selling seat {seat}, which went to {winner}")


async def kill_the_leader(sale: Sale) -> None:
    """Kills the leader while locks are held."""
    await sale.has_sold(0.2)
    before = await until(sale.cluster.leader, "a leader is elected")
    sale.cluster.kill(before)
    killed = time.monotonic()
    after = await until(lambda: sale.cluster.leader(but=before), "a new leader is elected")
    sale.note("leader was killed", f"node {after} took over from node {before} after {time.monotonic() - killed:.1f} s")


async def cut_connections(sale: Sale) -> None:
    """Cuts all connections to the cluster while a grant is in flight."""
    await sale.has_sold(0.4)
    await sale.proxy.cut()
    grants = sale.proxy.grants
    await until(lambda: sale.proxy.grants > grants, "shops get locks again")
    sale.note("connections were cut", "a grant was lost; the shops reconnected")
