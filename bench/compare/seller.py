"""One application process of `sale.py`, whose buyers all need the same lock.

It prints a line when it is ready, and starts when it reads one. It appends each event to a shared trace.
"""

import asyncio
import contextlib
import functools
import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass

from worker import Etcd

KEY = "sale"

#: Longer than any run.
WAIT_SECS = 250

#: Returns a context manager that holds the lock, or raises `TimeoutError` after the given seconds.
Lock = Callable[[float], AbstractContextManager[object]]


@dataclass(frozen=True)
class Plan:
    client: str
    address: str
    trace: str
    lease_secs: int
    buyers: int
    #: How many of them wait for the lock at once. The others wait in the process.
    waiters: int
    #: The time between two arrivals.
    interval_secs: float
    work_secs: float
    #: How long after its arrival a buyer gives up.
    budget_secs: float | None
    #: For `batch_seller.py`: the address of the orders' database, unless the blocks are empty.
    database: str | None = None
    is_batched: bool = False


class Seller:
    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self._trace = os.open(plan.trace, os.O_WRONLY | os.O_APPEND)
        # `next` on this iterator is atomic, so threads can share it.
        self._numbers = iter(range(plan.buyers))
        self._dies_as_holder = False
        signal.signal(signal.SIGUSR2, lambda *_: setattr(self, "_dies_as_holder", True))
        print(flush=True)
        sys.stdin.readline()
        self._opened = time.monotonic()
        threading.Thread(target=self._exit_with_parent, daemon=True).start()

    def _exit_with_parent(self) -> None:
        os.read(0, 1)
        os._exit(1)

    def arrivals(self) -> Iterator[tuple[int, float]]:
        """Yields each buyer, and the seconds until its arrival, which are negative if it is already waiting."""
        for number in self._numbers:
            yield number, self._opened + number * self.plan.interval_secs - time.monotonic()

    def record(self, event: str, buyer: int, detail: object = "-") -> None:
        os.write(self._trace, f"{event} {os.getpid()}:{buyer} {time.monotonic():.6f} {detail}\n".encode())

    @contextlib.contextmanager
    def sale(self, buyer: int, called_ns: int) -> Iterator[None]:
        self.record("enter", buyer, called_ns)
        if self._dies_as_holder:
            os.kill(os.getpid(), signal.SIGKILL)
        yield
        self.record("exit", buyer)


async def sell_with_ticketing(plan: Plan) -> None:
    import ticketing

    async def serve() -> None:
        for buyer, delay in seller.arrivals():
            if delay > 0:
                await asyncio.sleep(delay)
            called_ns = time.monotonic_ns()
            try:
                async with broker.hold(KEY, wait=WAIT_SECS, lease=plan.lease_secs, deadline=plan.budget_secs):
                    with seller.sale(buyer, called_ns):
                        if plan.work_secs:
                            await asyncio.sleep(plan.work_secs)
            except ticketing.TicketError as error:
                seller.record("error", buyer, type(error).__name__.removeprefix("Ticket"))

    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, time.sleep, WAIT_SECS)
    async with ticketing.TicketBroker(plan.address, max_pending=2 * plan.waiters, only_configured=True) as broker:
        await broker.wait_ready()
        seller = Seller(plan)
        tasks: list[asyncio.Task[None]] = []
        while len(tasks) < plan.waiters:
            tasks.append(asyncio.create_task(serve()))
            # Without pauses, one process would fill the front of the queue, and the failure of another would not show.
            if len(tasks) % 10 == 0:
                await asyncio.sleep(0.001)
        await asyncio.gather(*tasks)


def redis_py(plan: Plan) -> Lock:
    import redis

    client = redis.Redis.from_url(f"redis://{plan.address}")
    # Connect before the sale opens, as the other clients do.
    client.ping()

    @contextlib.contextmanager
    def lock(timeout_secs: float) -> Iterator[None]:
        held = client.lock(KEY, plan.lease_secs)
        if not held.acquire(blocking_timeout=timeout_secs):
            raise TimeoutError
        yield
        held.release()

    return lock


def psycopg(plan: Plan) -> Lock:
    import psycopg

    connection = psycopg.connect(f"postgresql://test@{plan.address}/postgres", autocommit=True)

    @contextlib.contextmanager
    def lock(timeout_secs: float) -> Iterator[None]:
        if plan.budget_secs:
            connection.execute("SELECT set_config('lock_timeout', %s, false)", [str(int(timeout_secs * 1000) + 1)])
        try:
            connection.execute("SELECT pg_advisory_lock(1)")
            yield
        except (psycopg.errors.LockNotAvailable, psycopg.errors.QueryCanceled) as error:
            raise TimeoutError from error
        finally:
            # A timeout can race with the grant.
            connection.execute("SELECT pg_advisory_unlock_all()")

    return lock


@functools.cache
def etcd_leader(addresses: str) -> str:
    """Like Ticketing's client, etcd's sends its requests directly to the leader."""
    for address in addresses.split(","):
        status = Etcd(address).call("maintenance/status")
        if status["leader"] == status["header"]["member_id"]:
            return address
    raise SystemExit("etcd has no leader")


def etcd(plan: Plan) -> Lock:
    address = etcd_leader(plan.address)
    session = Etcd(address, plan.lease_secs)

    def renew() -> None:
        connection = Etcd(address, lease=session.lease)
        while True:
            time.sleep(plan.lease_secs / 3)
            # It fails during an election, after which the new leader extends every lease.
            with contextlib.suppress(RuntimeError):
                connection.call("lease/keepalive", ID=session.lease)

    @contextlib.contextmanager
    def lock(timeout_secs: float) -> Iterator[int]:
        nonlocal session
        try:
            with session.lock(KEY, timeout_secs) as revision:
                yield revision
        except TimeoutError:
            # The request may have been granted, so its lease must end.
            expired, session = session, Etcd(address, plan.lease_secs)
            session.call("lease/revoke", ID=expired.lease)
            raise

    threading.Thread(target=renew, daemon=True).start()
    return lock


def sell_with_threads(plan: Plan) -> None:
    """Each waiter has a thread and a connection."""

    def serve(lock: Lock) -> None:
        for buyer, delay in seller.arrivals():
            if delay > 0:
                time.sleep(delay)
            timeout_secs = (plan.budget_secs or WAIT_SECS) + min(delay, 0)
            called_ns = time.monotonic_ns()
            try:
                if timeout_secs <= 0:
                    raise TimeoutError
                with lock(timeout_secs), seller.sale(buyer, called_ns):
                    if plan.work_secs:
                        time.sleep(plan.work_secs)
            except Exception as error:
                seller.record("error", buyer, type(error).__name__.removesuffix("Error"))

    connect = {client.__name__: client for client in (redis_py, psycopg, etcd)}[plan.client]
    locks = [connect(plan) for _ in range(plan.waiters)]
    seller = Seller(plan)
    threads = [threading.Thread(target=serve, args=(lock,)) for lock in locks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    given = Plan(**json.loads(sys.argv[1]))
    if given.client == "ticketing":
        asyncio.run(sell_with_ticketing(given))
    else:
        sell_with_threads(given)
