"""Serves the waiting callers of a hot key with one grant.

To shut down, stop accepting requests, await the pending `submit` calls, and then close the client.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from itertools import islice

from ticketing import Ticket, TicketBroker

MAX_BATCH, MAX_WAITING = 100, 1000
WAIT_SECS, LEASE_SECS = 15, 10
# A failed or slow batch blocks the other processes, so it earns a penalty of five times its duration. Time pays the
# penalty off, and the batcher pauses while it exceeds the allowance, which covers one hung write.
SLOW_SECS, PENALTY_FACTOR, MIN_PENALTY_SECS, ALLOWANCE_SECS = 1, 5, 0.5, 45


class Paused(Exception):
    """The item was not written, because this process's recent batches failed or were slow."""


class Batcher[Item, Result]:
    """`write` commits the items in one fenced transaction, and returns a result for each, in order."""

    def __init__(
        self,
        broker: TicketBroker,
        key: str,
        write: Callable[[Ticket, list[Item]], Awaitable[list[Result]]],
        now: Callable[[], float] = time.monotonic,
    ):
        self._broker, self._key, self._write, self._now = broker, key, write, now
        self._penalty_end = now()
        self._waiting: dict[asyncio.Future[Result], Item] = {}
        self._worker: asyncio.Task[None] | None = None

    async def submit(self, item: Item) -> Result:
        """Returns after the commit. After a cancellation or any error but `QueueFull` and `Paused`, the item may still commit."""
        if len(self._waiting) >= MAX_WAITING:
            raise asyncio.QueueFull("the batch queue is full")
        caller: asyncio.Future[Result] = asyncio.Future()
        self._waiting[caller] = item
        if self._worker is None or self._worker.done():
            self._worker = asyncio.create_task(self._run())
        try:
            return await caller
        finally:
            self._waiting.pop(caller, None)

    async def _run(self) -> None:
        while self._waiting:
            if self._penalty_end - self._now() > ALLOWANCE_SECS:
                for caller in self._take(MAX_WAITING):
                    caller.set_exception(Paused("the batcher is paused after failed or slow batches"))
                return
            batch, granted_at, has_failed = None, None, False
            try:
                # `keep` turns a write that hangs into a loss.
                async with self._broker.hold(self._key, wait=WAIT_SECS, lease=LEASE_SECS, keep=LEASE_SECS) as ticket:
                    granted_at = self._now()
                    if batch := self._take(MAX_BATCH):
                        await self._serve(ticket, batch)
            except Exception as error:
                has_failed = True
                logging.warning("hold of %s failed: %r", self._key, error)
                for caller in self._take(MAX_WAITING) if batch is None else batch:
                    if not caller.done():
                        caller.set_exception(error)
            except asyncio.CancelledError:
                for caller in [*(batch or ()), *self._waiting]:
                    caller.cancel()
                raise
            if granted_at is not None:
                self._penalize(granted_at, has_failed)

    def _penalize(self, granted_at: float, has_failed: bool) -> None:
        held_secs = self._now() - granted_at
        if has_failed or held_secs > SLOW_SECS:
            self._penalty_end = max(self._penalty_end, granted_at) + max(PENALTY_FACTOR * held_secs, MIN_PENALTY_SECS)

    def _take(self, limit: int) -> dict[asyncio.Future[Result], Item]:
        taken = {caller: self._waiting.pop(caller) for caller in list(islice(self._waiting, limit))}
        return {caller: item for caller, item in taken.items() if not caller.cancelled()}

    async def _serve(self, ticket: Ticket, batch: dict[asyncio.Future[Result], Item]) -> None:
        writing = asyncio.ensure_future(self._write(ticket, list(batch.values())))
        try:
            results = await asyncio.shield(writing)
        finally:
            writing.cancel()  # Do not wait, because a rollback can hang too. The fence makes that safe.
        # Reply inside the block: the commit stands even if `hold` then fails.
        for caller, result in list(zip(batch, results, strict=True)):  # Check the count before any reply.
            if not caller.done():
                caller.set_result(result)
