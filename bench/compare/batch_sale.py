"""The sale with and without batching, with empty blocks and with orders in PostgreSQL."""

from __future__ import annotations

import subprocess
import tempfile
from dataclasses import dataclass

import batch_seller
import psycopg
import results
import sale
import seller
import servers

WAITERS_PER_PROCESS = 20
SECS, QUICK_SECS = 9, 1

#: More than any run sells.
STOCK = 1_000_000_000

#: The required gain of batching, for Ticketing with empty blocks.
MIN_GAIN = 10

DATABASE = "PostgreSQL on disk"
SERVERS = {"Ticketing": "Ticketing cluster", "Redis": "Redis", "PostgreSQL": DATABASE}
WORKLOADS = {"orders": "Orders in PostgreSQL", "empty": "Empty blocks"}


@dataclass(frozen=True)
class Run:
    system: str
    workload: str
    is_batched: bool
    failure: str = ""

    def __str__(self) -> str:
        words = [self.workload, "batched" if self.is_batched else "unbatched", self.failure]
        return f"{self.system}: {', '.join(filter(None, words))}"


RUNS = [
    *(Run(system, "orders", is_batched) for is_batched in (False, True) for system in SERVERS),
    *(Run(system, "orders", True, "killed holder") for system in SERVERS),
    *(Run("Ticketing", "orders", True, failure) for failure in ("killed process", "leader crash")),
    *(Run(system, "empty", is_batched) for is_batched in (False, True) for system in SERVERS),
]


def measure(run: Run, secs: int) -> results.BatchSale | None:
    """Runs on new servers. Returns `None` if they are not installed."""
    server, has_orders = SERVERS[run.system], run.workload == "orders"
    needed = {server, DATABASE} if has_orders else {server}
    nodes: dict[str, subprocess.Popen[bytes]] = {}
    with servers.start(sorted(needed), nodes) as addresses, tempfile.NamedTemporaryFile("r") as trace:
        if addresses.keys() != needed:
            return None
        database = addresses[DATABASE] if has_orders else None
        if database:
            create_tables(database)
        size = sale.Size(lease_secs=batch_seller.LEASE_SECS, secs=secs)
        plan = seller.Plan(run.system, addresses[server], trace.name, size.lease_secs, 0, WAITERS_PER_PROCESS, 0, 0, None, database, run.is_batched)
        start, end = sale.run(batch_seller.__file__, plan, sale.PROCESSES, run.failure, size, nodes)
        waiters = WAITERS_PER_PROCESS * sale.PROCESSES
        survivors = waiters - WAITERS_PER_PROCESS * (run.failure in sale.SIGNALS)
        text = trace.read()
        row, confirmed = results.read_batch_sale(text, start, int(end - start), survivors)
        if database:
            row.violations.extend(results.audit(STOCK, *read_tables(database), confirmed, waiters))
        if secs > QUICK_SECS:
            row.violations.extend(check_progress(run, row.timeline, text))
        return row


def check_progress(run: Run, timeline: list[int], trace: str) -> list[str]:
    """The audit alone would pass a run that sold nothing, or whose failure never occurred."""
    kills_holder = run.failure == "killed holder"
    if kills_holder and "killed " not in trace:
        return ["the holder was never killed"]
    # With polling, the process that is to die as the holder can get the lock too late for a recovery.
    may_end_stalled = kills_holder and run.system == "Redis" and any(timeline)
    return [] if timeline[-1] or may_end_stalled else ["nothing was sold in the last second"]


def create_tables(address: str) -> None:
    with psycopg.connect(f"postgresql://test@{address}/postgres") as db:
        db.execute((batch_seller.EXAMPLE / "tables.sql").read_bytes())
        db.execute("UPDATE stock SET remaining = %s", [STOCK])


def read_tables(address: str) -> tuple[int, dict[str, int]]:
    """Returns the stock and the orders, from one snapshot, because a last commit can be in flight."""
    with psycopg.connect(f"postgresql://test@{address}/postgres") as db:
        [(remaining, orders)] = db.execute("SELECT remaining, (SELECT json_object_agg(id, seat) FROM orders) FROM stock")
        return remaining, orders or {}


def gain(run: Run, rows: dict[Run, results.BatchSale]) -> float | None:
    """The rate of a healthy batched run over that of the unbatched one, if both were measured."""
    unbatched = rows.get(Run(run.system, run.workload, False))
    if run in rows and run.is_batched and not run.failure and unbatched and unbatched.per_sec:
        return rows[run].per_sec / unbatched.per_sec
    return None


def failures(rows: dict[Run, results.BatchSale], is_quick: bool) -> list[str]:
    found = [f"{run}: {violation}" for run, row in rows.items() for violation in row.violations]
    required = Run("Ticketing", "empty", True)
    if not is_quick and (ratio := gain(required, rows)) is not None and ratio < MIN_GAIN:
        found.append(f"{required}: the gain is {ratio:.2f}, and must be at least {MIN_GAIN}")
    return found


def table(rows: dict[Run, results.BatchSale]) -> str:
    lines = ["| run | sales | sales/s | gain | longest wait | errors | checks |", "|---|--:|--:|--:|--:|---|---|"]
    for run, row in rows.items():
        errors = ", ".join(f"{count:,} `{kind}`" for kind, count in row.errors.items()) or "0"
        ratio = gain(run, rows)
        cells = [f"{sum(row.timeline):,}", f"{row.per_sec:,.0f}", "" if ratio is None else f"{ratio:.1f}×"]
        cells += [f"{row.longest_wait_secs:.2f} s", errors, "FAILED" if row.violations else "passed"]
        lines.append(f"| {run} | {' | '.join(cells)} |")
    return "\n".join(lines)


def sections(rows: dict[Run, results.BatchSale]) -> dict[str, dict[str, results.BatchSale]]:
    """The rows of the plot, under the title of their workload."""
    found: dict[str, dict[str, results.BatchSale]] = {}
    for run, row in rows.items():
        found.setdefault(WORKLOADS[run.workload], {})[str(run).replace(f"{run.workload}, ", "")] = row
    return found
