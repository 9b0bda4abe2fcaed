"""The transaction of a batch, with asyncpg."""

import re

import asyncpg
from ticketing import Ticket
from ticketing.fencing import guard_postgres_async

#: The pool's `server_settings`. Without them, a frozen process keeps the fence row locked, and blocks all others.
TIMEOUTS = {"statement_timeout": "5s", "idle_in_transaction_session_timeout": "5s"}


def is_valid_id(order_id: object) -> bool:
    """Accepts 1 to 128 visible ASCII characters, which the database can always store and index."""
    return isinstance(order_id, str) and re.fullmatch("[!-~]{1,128}", order_id) is not None


async def sell(pool: asyncpg.Pool, ticket: Ticket, order_ids: list[str]) -> list[int | None]:
    """Returns the seat of each order, or `None` if none is left. A repeated ID gets the same seat.

    Check each ID with `is_valid_id` before `submit`, because one invalid ID can fail the batch.
    """
    async with pool.acquire() as db, db.transaction():
        await guard_postgres_async(lambda sql, values: db.fetch(sql, *values), ticket)
        return await assign(db, order_ids)


async def assign(db: asyncpg.Connection, order_ids: list[str]) -> list[int | None]:
    remaining = await db.fetchval("SELECT remaining FROM stock")
    seats = dict(await db.fetch("SELECT id, seat FROM orders WHERE id = ANY($1)", order_ids))
    added: dict[str, int] = {}
    for order_id in order_ids:
        if order_id not in seats and remaining > 0:
            seats[order_id] = added[order_id] = remaining
            remaining -= 1
    await db.execute("UPDATE stock SET remaining = $1", remaining)
    await db.execute("INSERT INTO orders SELECT * FROM unnest($1::text[], $2::int[])", list(added), list(added.values()))
    return [seats.get(order_id) for order_id in order_ids]
