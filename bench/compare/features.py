"""The comparison of single features in Node.js, on loopback and on a network. `features.mjs` has the workloads."""

import contextlib
import json
import subprocess
from dataclasses import dataclass

import clients
import relay
import results
import servers
from report import Column, Row, Table

DATABASE = "PostgreSQL"

TIME = Column("median_ms", "Median time, ms", has_ratio=True)
RATE, LONGEST = Column("per_sec", "Calls per second", has_ratio=True), Column("longest_ms", "Longest wait, ms")
ONE_CALLER = Table("The time of one call", "Fencing token", (TIME,), (RATE._replace(has_ratio=False), TIME))
CONTENDED = Table("Concurrent callers hold their locks for 5 ms", "Fencing token", (RATE, LONGEST), (RATE, LONGEST))


@dataclass(frozen=True)
class Workload:
    title: str
    #: Its name in `features.mjs`.
    name: str
    #: The label of each other client, by its name in `worker.mjs`.
    rivals: tuple[tuple[str, str], ...]
    keys: int = 1
    tasks: int = 1
    #: The servers of Ticketing and of its rivals, for each durability class.
    systems: tuple[tuple[str, str], ...] = (("Ticketing", "Redis"), ("Ticketing on disk", "Redis on disk"))


@dataclass(frozen=True)
class Run:
    workload: Workload
    label: str
    client: str
    system: str
    has_delay: bool
    is_published: bool = True

    def __str__(self) -> str:
        return f"{self.group}: {self.label}"

    @property
    def group(self) -> str:
        storage = "on disk" if servers.SYSTEMS[self.system].durability == servers.ONE_ON_DISK else "in memory"
        return f"{self.workload.title}, {storage}, {'2 ms' if self.has_delay else 'loopback'}"

    @property
    def systems(self) -> list[str]:
        return [self.system, DATABASE] if self.workload.name == "guard" else [self.system]

    def row(self) -> Row:
        tasks = self.workload.tasks
        return Row(ONE_CALLER if tasks == 1 else CONTENDED, self.group, self.label, tasks, "yes" if self.system.startswith("Ticketing") else "no")

    def measure(self, addresses: dict[str, str], secs: float) -> results.Sample:
        workload = self.workload
        with contextlib.ExitStack() as relays:
            targets = [relays.enter_context(relay.start(addresses[each])) if self.has_delay else addresses[each] for each in self.systems]
            command = [*clients.WORKERS["Node"], self.client, *targets, f"--feature={workload.name}"]
            command += [f"--tasks={workload.tasks}", f"--keys={workload.keys}", f"--secs={secs}"]
            report = json.loads(subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=clients.TIMEOUT_SECS))
        overlaps = report["violations"]
        return results.Sample(report["figures"], results.describe_overlaps(overlaps), versions=report["versions"].split("; "), overlaps=overlaps)


REDLOCK, SEMAPHORE, UPSERT = ("redlock", "redlock"), ("redis_semaphore", "redis-semaphore"), ("upsert", "one hand-written upsert")
IN_MEMORY = (("Ticketing", "Redis"),)

WORKLOADS = [
    *(Workload(f"Hold of {keys}", "hold", (REDLOCK,), keys) for keys in (1, 2, 4, 32, 256)),
    *(Workload(f"Guard of {keys}", "guard", (UPSERT,), keys, systems=(("Ticketing", "Ticketing"),)) for keys in (1, 8)),
    Workload("Skip", "skip", (("redlock", "`SET NX`"),), systems=IN_MEMORY),
    Workload("Permit", "permit", (SEMAPHORE,)),
    Workload("Cold start", "cold_start", (REDLOCK,), systems=IN_MEMORY),
    Workload("Seats", "seats", (REDLOCK, ("redlock_5ms", "redlock, 5 ms retries")), keys=4, tasks=16),
    Workload("Pool", "pool", (SEMAPHORE,), tasks=16),
]

RUNS = [
    Run(workload, label, client, ours if client == "ticketing" else theirs, has_delay)
    for workload in WORKLOADS
    for ours, theirs in workload.systems
    for has_delay in (False, True)
    for client, label in (("ticketing", "Ticketing"), *workload.rivals)
]
