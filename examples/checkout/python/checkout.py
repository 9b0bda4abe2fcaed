"""The steps of a checkout. A reservation is a row, and the seats are locked only while a step changes it."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime

import anyio
import httpx2
from psycopg import AsyncConnection
from psycopg_pool import AsyncConnectionPool
from ticketing import TicketBroker
from ticketing.fencing import guard_async

# A guard can wait for a paused holder until its idle timeout, so the deadline of a transaction must be longer.
TRANSACTION_SECS = 15
PROVIDER_SECS = 10

# These timeouts make PostgreSQL end a transaction whose process has paused or has abandoned it.
SETTINGS = f"""
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL idle_in_transaction_session_timeout = '5s';
    SET LOCAL statement_timeout = '{TRANSACTION_SECS}s'"""

READ = """
    SELECT id, seats, CASE WHEN state = 'reserved' AND expires_at <= clock_timestamp() THEN 'expired' ELSE state END,
           expires_at, payment_key::text, card, charge_id
      FROM reservations WHERE id = %s"""

IS_TAKEN = """
    SELECT seats.id, state = 'sold' OR (state IN ('reserved', 'paying') AND expires_at > clock_timestamp())
      FROM seats LEFT JOIN reservations ON reservations.id = seats.reservation WHERE seats.id = ANY(%s)"""

# A buyer who pays at the last moment keeps the seats for another minute, so that the charge can finish.
START_PAYMENT = """
    UPDATE reservations
       SET state = 'paying', payment_key = gen_random_uuid(), card = %s, paying_at = clock_timestamp(),
           expires_at = greatest(expires_at, clock_timestamp() + interval '1 minute')
     WHERE id = %s"""

# The random order keeps payments that always fail from starving the others.
UNFINISHED = """
    SELECT id FROM reservations WHERE state IN ('paying', 'refund_due') AND paying_at < now() - interval '15 seconds'
     ORDER BY random() LIMIT 20"""


class Rejected(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class ProviderError(Exception):
    """The response was not a result, so the outcome is unknown."""


@dataclass
class Reservation:
    id: str
    seats: list[int]
    state: str
    expires_at: datetime
    payment_key: str  # This field and the next are set when the payment starts.
    card: str
    charge_id: str  # set when the provider has reported a charge


async def read(db: AsyncConnection, id: str) -> Reservation:
    row = await (await db.execute(READ, [id])).fetchone()
    if row is None:
        raise Rejected(404, "no such reservation")
    return Reservation(*row)


async def set_state(db: AsyncConnection, id: str, state: str) -> None:
    await db.execute("UPDATE reservations SET state = %s WHERE id = %s", [state, id])


@dataclass
class Checkout:
    broker: TicketBroker
    pool: AsyncConnectionPool
    provider: httpx2.AsyncClient

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncConnection]:
        async with self.pool.connection() as db:
            try:
                # Unlike `asyncio.timeout`, this deadline also interrupts the rollback, which can hang too.
                with anyio.fail_after(TRANSACTION_SECS):
                    async with db.transaction():
                        await db.execute(SETTINGS)
                        yield db
            finally:
                if db.closed:
                    await self.pool.drain()  # After a restart of the database, every idle connection would fail one request.

    @asynccontextmanager
    async def step(self, seats: list[int]) -> AsyncIterator[AsyncConnection]:
        """Locks the seats, and then opens a guarded transaction. Decide only on rows that were read inside it."""
        # One call acquires all keys in a fixed order, so overlapping requests cannot deadlock.
        async with self.broker.hold([f"seat:{seat}" for seat in seats], wait=15) as tickets, self.transaction() as db:
            await guard_async(db, tickets)
            yield db

    async def get(self, id: str) -> Reservation:
        async with self.transaction() as db:
            return await read(db, id)

    async def reserve(self, id: str, seats: list[int]) -> Reservation:
        seats = sorted(set(seats))
        async with self.step(seats) as db:
            is_new = (await db.execute("SELECT FROM reservations WHERE id = %s", [id])).rowcount == 0
            if is_new:
                is_taken = dict(await (await db.execute(IS_TAKEN, [seats])).fetchall())
                for seat in seats:
                    if seat not in is_taken:
                        raise Rejected(404, f"seat {seat} does not exist")
                    if is_taken[seat]:
                        raise Rejected(409, f"seat {seat} is taken")
                await db.execute("INSERT INTO reservations (id, seats) VALUES (%s, %s)", [id, seats])
                await db.execute("UPDATE seats SET reservation = %s WHERE id = ANY(%s)", [id, seats])
            reservation = await read(db, id)
            # Reject inside the step, so that the rollback also removes the fence rows that the guard has inserted.
            if reservation.seats != seats:
                raise Rejected(409, "this ID belongs to a reservation of other seats")
            return reservation

    async def cancel(self, id: str) -> Reservation:
        """Has no effect once the payment has started, because the card may already have been charged."""
        async with self.step((await self.get(id)).seats) as db:
            if (await read(db, id)).state == "reserved":
                await set_state(db, id, "cancelled")
            return await read(db, id)

    async def pay(self, id: str, card: str) -> Reservation:
        """Commits the attempt before the charge, so that every retry sends the same idempotency key."""
        async with self.step((await self.get(id)).seats) as db:
            if (await read(db, id)).state == "reserved":
                await db.execute(START_PAYMENT, [card, id])
            reservation = await read(db, id)
        return await self.charge(reservation) if reservation.state == "paying" else reservation

    async def charge(self, reservation: Reservation) -> Reservation:
        """Calls the provider without a lock or a database connection, and then records the result."""
        id, seats = reservation.id, reservation.seats
        request = {"reservation": id, "card": reservation.card}
        charge_id, result = await self.call_provider("/charges", reservation.payment_key, request, "charged", "declined")
        async with self.step(seats) as db:
            if (await read(db, id)).state == "paying":
                # If the reservation expired during the charge, a later buyer may have reserved one of its seats.
                lost = await db.execute("SELECT FROM seats WHERE id = ANY(%s) AND reservation <> %s", [seats, id])
                state = "declined" if result == "declined" else "refund_due" if lost.rowcount else "sold"
                await db.execute("UPDATE reservations SET state = %s, charge_id = %s WHERE id = %s", [state, charge_id, id])
            return await read(db, id)

    async def finish_payment(self, id: str) -> None:
        reservation = await self.get(id)
        if reservation.state == "paying":
            reservation = await self.charge(reservation)
        if reservation.state == "refund_due":
            # A refund is another request, so it needs its own idempotency key.
            await self.call_provider("/refunds", f"refund-{reservation.payment_key}", {"charge": reservation.charge_id}, "refunded")
            async with self.step(reservation.seats) as db:
                await set_state(db, id, "refunded")

    async def sweep(self) -> None:
        """Finishes interrupted payments, and sends refunds. Every instance runs this, because a repetition is harmless."""
        while True:
            try:
                async with self.transaction() as db:
                    rows = await (await db.execute(UNFINISHED)).fetchall()
                results = await asyncio.gather(*(self.finish_payment(id) for (id,) in rows), return_exceptions=True)
                for (id,), error in zip(rows, results):
                    if error is not None:
                        logging.warning("payment not finished: reservation=%s error=%r", id, error)
            except Exception as error:
                logging.warning("sweep failed: %r", error)
            await asyncio.sleep(2)

    async def call_provider(self, path: str, key: str, body: dict[str, str], *expected: str) -> tuple[str | None, str]:
        """Returns the charge's ID, if any, and one of the expected states. After any error, the outcome is unknown."""
        # The timeouts of httpx cover only inactivity, so they would never end a response that trickles in.
        with anyio.fail_after(PROVIDER_SECS):
            response = await self.provider.post(path, headers={"Idempotency-Key": key}, json=body, timeout=None)
        # The status alone proves nothing, because a maintenance page can have status 200.
        with suppress(ValueError):
            match response.status_code, response.json():
                case 200 | 402, {"id": str(id), "state": str(state)} if state in expected:
                    return id, state
                # A card error guarantees that nothing was charged. Another 400 can come from a proxy, after an earlier attempt.
                case 400, {"type": "card_error"} if "declined" in expected:
                    return None, "declined"
        raise ProviderError(f"unexpected response from the provider: path={path} status={response.status_code}")
