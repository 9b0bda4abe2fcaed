"""The sale with and without batching, with empty blocks and with orders in PostgreSQL."""

import subprocess
import tempfile
from dataclasses import dataclass

import batch_seller
import psycopg
import report
import results
import sale
import seller
import servers

WAITERS_PER_PROCESS = 20
WAITERS = WAITERS_PER_PROCESS * sale.PROCESSES
SECS, QUICK_SECS, WARM_UP_SECS = 4, 1, 0.5

#: The lease of the example, and that of a run that kills a process, which is the shortest that etcd grants by default.
LEASE_SECS, SHORT_LEASE_SECS = 10, 2

#: More than any run sells.
STOCK = 1_000_000_000

#: The required gain of batching, for Ticketing with empty blocks.
MIN_GAIN = 10

DATABASE = "PostgreSQL on disk"

#: For each system: its server, and whether its writes are fenced.
SYSTEMS = {
    "Ticketing standalone": ("Ticketing", "yes"),
    "Redis": ("Redis", "no"),
    "Redis, 1 ms polling": ("Redis", "no"),
    "Ticketing cluster in memory": ("Ticketing cluster in memory", "yes"),
    "Redlock": ("Redlock", "no"),
    "Ticketing": ("Ticketing cluster", "yes"),
    "etcd": ("etcd cluster", "yes"),
    "PostgreSQL": (DATABASE, "not needed"),
}


@dataclass(frozen=True)
class Run:
    system: str
    workload: str
    is_batched: bool
    failure: str = ""

    def __str__(self) -> str:
        words = [self.workload, "batched" if self.is_batched else "unbatched", self.failure]
        return f"{self.system}: {', '.join(filter(None, words))}"

    @property
    def client(self) -> str:
        """The name of the client in `batch_seller.py`."""
        return "Ticketing" if self.system.startswith("Ticketing") else self.system

    @property
    def is_published(self) -> bool:
        if self.workload != "orders":
            return False
        if self.failure:
            return self.failure == "killed holder" and self.system in ("Ticketing", "etcd", "PostgreSQL")
        # A hundred waiters that poll every millisecond would measure only the speed of Python.
        return self.is_batched or self.system != "Redis, 1 ms polling"

    def row(self) -> report.Row:
        server, fencing = SYSTEMS[self.system]
        has_orders = self.workload == "orders"
        title = f"{WAITERS} buyers wait for one key, and five processes "
        title += "write their orders to PostgreSQL " if has_orders else "serve them with empty blocks "
        title += "in batches" if self.is_batched else "one at a time"
        rate = report.Column("per_sec", "Sales per second", has_ratio=True)
        wait = report.Column("longest_wait_ms", "Longest wait, ms")
        if self.failure:
            # The rate would mostly reflect the arbitrary duration of the run.
            table = report.Table(f"Batched sale with a {self.failure}", "Fenced", (wait,), (rate, wait))
        else:
            table = report.Table(title, "Fenced" if has_orders else "Fencing token", (rate, wait), (rate, wait))
        return report.Row(table, servers.SYSTEMS[server].durability, self.client, WAITERS, fencing)


RUNS = [
    *(Run(system, "orders", is_batched) for is_batched in (True, False) for system in SYSTEMS),
    *(Run(system, "orders", True, "killed holder") for system in ("Ticketing standalone", "Redis", "Ticketing", "etcd", "PostgreSQL")),
    *(Run("Ticketing", "orders", True, failure) for failure in ("killed process", "leader crash")),
    *(Run(system, "empty", is_batched) for is_batched in (True, False) for system in SYSTEMS),
]

#: The runs that `check_gain` compares.
GAIN_RUNS = Run("Ticketing", "empty", True), Run("Ticketing", "empty", False)


def measure(run: Run, database: str, is_quick: bool) -> results.Sample | None:
    """Runs on new lock servers and new tables. Returns `None` if the servers are not installed."""
    server, has_orders, kills_process = SYSTEMS[run.system][0], run.workload == "orders", run.failure in sale.SIGNALS
    # A kill extends the run by the lease. With polling, the process can need seconds to become the holder.
    secs = SECS // 2 if run.failure == "killed holder" and run.system != "Redis" else SECS
    size = sale.Size(lease_secs=SHORT_LEASE_SECS if kills_process else LEASE_SECS, secs=QUICK_SECS if is_quick else secs, warm_up_secs=WARM_UP_SECS)
    nodes: dict[str, subprocess.Popen[bytes]] = {}
    with servers.start({server} - {DATABASE}, nodes) as addresses, tempfile.NamedTemporaryFile("r") as trace:
        address = database if server == DATABASE else addresses.get(server)
        if not address:
            return None
        create_tables(database)
        plan = seller.Plan(run.client, address, trace.name, size.lease_secs, 0, WAITERS_PER_PROCESS, 0, 0, None, database if has_orders else None, run.is_batched)
        start, end = sale.run(batch_seller.__file__, plan, sale.PROCESSES, run.failure, size, nodes)
        text = trace.read()
    sample, confirmed = results.read_batch_sale(text, start, int(end - start), WAITERS - WAITERS_PER_PROCESS * kills_process)
    if has_orders:
        sample.violations.extend(results.audit(STOCK, *read_tables(database), confirmed, WAITERS))
    if not is_quick:
        sample.violations.extend(check_progress(run, sample.timeline, text))
    return sample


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
        db.execute("DROP TABLE IF EXISTS ticketing_fence, stock, orders")
        db.execute((batch_seller.EXAMPLE / "tables.sql").read_bytes())
        db.execute("UPDATE stock SET remaining = %s", [STOCK])
        db.commit()
        # Otherwise, a periodic checkpoint would slow down an arbitrary run.
        db.execute("CHECKPOINT")


def read_tables(address: str) -> tuple[int, dict[str, int]]:
    """Returns the stock and the orders, from one snapshot, because a last commit can be in flight."""
    with psycopg.connect(f"postgresql://test@{address}/postgres") as db:
        [(remaining, orders)] = db.execute("SELECT remaining, (SELECT json_object_agg(id, seat) FROM orders) FROM stock")
        return remaining, orders or {}


def check_gain(batched: report.Row, unbatched: report.Row) -> list[str]:
    gain = report.ratio(batched, unbatched, "per_sec")
    return [f"the gain of batching is {gain}, and must be at least {MIN_GAIN}"] if gain and gain.median < MIN_GAIN else []
