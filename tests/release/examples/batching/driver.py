"""Runs the commands of test_batching.py."""

import asyncio
import contextlib
import json
import sys
import time

import asyncpg
import ticketing
from batcher import Batcher
from seats import TIMEOUTS, is_valid_id, sell


def report(line: str) -> None:
    # A single write, because the client's log shares the file.
    sys.stdout.write(f"{line}\n")


async def main() -> None:
    skipped_secs = 0

    async def write(ticket: ticketing.Ticket, order_ids: list[str]) -> list[int | None]:
        nonlocal skipped_secs
        report(f"batch {len(order_ids)}")
        while order_ids[0] == "hang":
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(60)
        if order_ids[0].startswith("takes:"):
            _, secs, outcome = order_ids[0].split(":")
            skipped_secs += int(secs)
            return [None] if outcome == "succeeds" else []
        if order_ids[0] == "omitted":
            del order_ids[0]
        return await sell(pool, ticket, order_ids)

    async def buy(name: str) -> None:
        try:
            seat = await batcher.submit(name.rstrip("'"))
            report(f"result {name} {seat or 0}")
        except (Exception, asyncio.CancelledError) as error:
            report(f"result {name} failed: {error!r}")

    broker, pool = ticketing.from_env(), await asyncpg.create_pool(min_size=1, server_settings=TIMEOUTS)
    batcher = Batcher(broker, "sale", write, lambda: time.monotonic() + skipped_secs)
    tasks: dict[str, asyncio.Task[None]] = {}
    while line := (await asyncio.to_thread(sys.stdin.readline)).strip():
        command, name = line.split()
        if command == "buy":
            tasks[name] = asyncio.create_task(buy(name))
            await asyncio.sleep(0)
        elif command == "cancel":
            tasks[name].cancel()
        elif command == "skip":
            skipped_secs += int(name.rstrip("'"))
        elif command == "check":
            report(f"result {name} {int(is_valid_id(json.loads(name)))}")
        else:
            await broker.close()
        report(f"done {line}")


asyncio.run(main())
