"""One application process of `batch_sale.py`. Every system uses the queue and the SQL of examples/batching."""

import asyncio
import contextlib
import functools
import itertools
import json
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import asyncpg
import ticketing
from seller import KEY, Plan, Seller, etcd

EXAMPLE = Path(__file__).resolve().parents[2] / "examples/batching"
sys.path.insert(0, str(EXAMPLE / "python"))

import batcher  # noqa: E402
import seats  # noqa: E402

Seats = list[int | None]

#: The first interval is redis-py's default.
POLLING_SECS = {"Redis": 0.1, "Redis, 1 ms polling": 0.001}


class RedisLock:
    def __init__(self, address: str, polling_secs: float) -> None:
        import redis.asyncio

        self._client = redis.asyncio.Redis.from_url(f"redis://{address}")
        self._polling_secs = polling_secs

    def hold(self, key: str, wait: float, lease: float, **_: float) -> contextlib.AbstractAsyncContextManager[object]:
        return self._client.lock(key, lease, sleep=self._polling_secs, blocking_timeout=wait)


class Redlock:
    def __init__(self, addresses: str) -> None:
        import pottery
        import redis.asyncio

        masters = {redis.asyncio.Redis.from_url(f"redis://{address}") for address in addresses.split(",")}
        self._create = functools.partial(pottery.AIORedlock, masters=masters)

    def hold(self, key: str, wait: float, lease: float, **_: float) -> contextlib.AbstractAsyncContextManager[object]:
        return self._create(key=key, auto_release_time=lease, context_manager_timeout=wait)


class EtcdLock:
    """Each concurrent caller has a session, and a thread for its blocking requests."""

    def __init__(self, plan: Plan, callers: int) -> None:
        self._sessions = [etcd(plan) for _ in range(callers)]
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(callers))

    @contextlib.asynccontextmanager
    async def hold(self, key: str, wait: float, **_: float) -> AsyncIterator[SimpleNamespace]:
        """Yields the attributes that Ticketing's guard needs, so that both systems pay for the same fencing check."""
        session, held = self._sessions.pop(), contextlib.ExitStack()
        held.callback(self._sessions.append, session)
        try:
            revision = await asyncio.to_thread(held.enter_context, session(wait))
            yield SimpleNamespace(key=key, token=revision, domain="e" * 32)
        finally:
            await asyncio.to_thread(held.close)


class AdvisoryLock:
    """The fastest form of PostgreSQL's lock: it shares the transaction of the work, whose commit releases it."""

    def __init__(self, pool: asyncpg.Pool) -> None:
        self._pool = pool

    @contextlib.asynccontextmanager
    async def hold(self, key: str, **_: float) -> AsyncIterator[asyncpg.Connection]:
        async with self._pool.acquire() as db:
            await db.execute("BEGIN; SELECT pg_advisory_xact_lock(1)")
            yield db


async def create_pool(address: str, size: int) -> asyncpg.Pool:
    return await asyncpg.create_pool(
        f"postgresql://test@{address}/postgres",
        min_size=size,
        max_size=size,
        # The default costs a round trip.
        reset=lambda _: asyncio.sleep(0),
        # A run is too short for autovacuum to replace the plans for an empty table. The first setting inflates the
        # estimated costs, which would start the JIT compiler.
        server_settings={"enable_seqscan": "off", "jit": "off"},
    )


async def connect(plan: Plan) -> tuple[Any, Callable[[Any, list[str]], Awaitable[Seats]]]:
    """Returns an object with `hold`, and the function that writes orders under it."""
    callers = 1 if plan.is_batched else plan.waiters
    if plan.client == "PostgreSQL":
        pool = await create_pool(plan.address, callers)
        return AdvisoryLock(pool), lambda db, order_ids: seats.assign(db, order_ids)
    if plan.database:
        pool = await create_pool(plan.database, 1)
    if plan.client == "Ticketing":
        broker = ticketing.TicketBroker(plan.address, only_configured=True)
        await broker.wait_ready()
        return broker, lambda ticket, order_ids: seats.sell(pool, ticket, order_ids)
    if plan.client == "etcd":
        return EtcdLock(plan, callers), lambda grant, order_ids: seats.sell(pool, grant, order_ids)

    async def sell_unfenced(_: object, order_ids: list[str]) -> Seats:
        async with pool.acquire() as db, db.transaction():
            return await seats.assign(db, order_ids)

    if plan.client == "Redlock":
        return Redlock(plan.address), sell_unfenced
    return RedisLock(plan.address, POLLING_SECS[plan.client]), sell_unfenced


def die_before_next_commit(seller: Seller) -> None:
    assign = seats.assign

    async def assign_and_die(*arguments: Any) -> None:
        await assign(*arguments)
        seller.record("killed", 0)
        os.kill(os.getpid(), signal.SIGKILL)

    seats.assign = assign_and_die


async def main(plan: Plan) -> None:
    async def write(grant: Any, order_ids: list[str]) -> Seats:
        with seller.sale(next(numbers), 0):
            sold: Seats = await sell(grant, order_ids) if plan.database else [0] * len(order_ids)
        if isinstance(lock, AdvisoryLock):
            await grant.execute("COMMIT")
        return sold

    async def submit_alone(order_id: str) -> int | None:
        async with lock.hold(KEY, wait=batcher.WAIT_SECS, lease=plan.lease_secs, keep=plan.lease_secs) as grant:
            return (await write(grant, [order_id]))[0]

    def flush() -> None:
        seller.record("confirmed", 0, ",".join(confirmed))
        confirmed.clear()

    async def buy(waiter: str) -> None:
        number = 0
        while True:
            order_id = f"{waiter}/{number}"
            try:
                seat = await submit(order_id)
            except Exception as error:
                seller.record("error", 0, type(error).__name__)
                await asyncio.sleep(0.1)
                continue
            # One append for each loop iteration, because one for each sale would limit the batched runs.
            if not confirmed:
                loop.call_soon(flush)
            confirmed.append(f"{order_id}={seat}")
            number += 1

    lock, sell = await connect(plan)
    batcher.LEASE_SECS = plan.lease_secs
    submit = batcher.Batcher(lock, KEY, write).submit if plan.is_batched else submit_alone
    loop, numbers, confirmed = asyncio.get_running_loop(), itertools.count(), list[str]()
    seller = Seller(plan)
    loop.add_signal_handler(signal.SIGUSR2, die_before_next_commit, seller)
    await asyncio.gather(*(buy(f"{os.getpid()}.{waiter}") for waiter in range(plan.waiters)))


if __name__ == "__main__":
    asyncio.run(main(Plan(**json.loads(sys.argv[1]))))
