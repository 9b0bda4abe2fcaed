#!/usr/bin/env python3
"""Benchmarks Ticketing against other lock services, with the same workload, in alternating rounds.

    cargo xtask compare                 # builds and installs the dependencies, then runs this

Prints a table. Exits with 1 if a key had more holders than its limit, or if a check of the sale failed.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import batch_sale
import plot
import results
import sale
import servers

HERE = Path(__file__).resolve().parent

#: The timeout of one worker.
TIMEOUT_SECS = 300

#: The command of each language's worker. `cargo xtask compare` sets the variables if it has built those workers.
WORKERS = {"Python": [sys.executable, f"{HERE}/worker.py"]}
if (node := shutil.which(os.environ.get("COMPARE_NODE", "node"))) and (HERE / "node_modules").exists():
    WORKERS["Node"] = [node, f"{HERE}/worker.mjs"]
if go_worker := os.environ.get("COMPARE_GO_WORKER"):
    WORKERS["Go"] = [go_worker]
if java_worker := os.environ.get("COMPARE_JAVA_WORKER"):
    WORKERS["Java"] = ["java", "-jar", java_worker]

TOOLCHAINS = {"Node": "Node 20.9 or newer with npm", "Go": "Go 1.26 or newer", "Java": "JDK 17 or newer with Maven"}


@dataclass(frozen=True)
class Contender:
    name: str
    language: str
    system: str
    #: The client's name in that language's worker.
    client: str

    def measure(self, address: str, sizes: list[str]) -> dict[str, Any]:
        command = [*WORKERS[self.language], self.client, address, *sizes]
        run = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, timeout=TIMEOUT_SECS)
        if run.returncode != 0:
            raise SystemExit(f"{self.language}, {self.name}: worker exited with status {run.returncode}")
        report: dict[str, Any] = json.loads(run.stdout)
        return report


#: Each group has one language and one level of durability, and starts with Ticketing.
CONTENDERS = [
    Contender("Ticketing", "Python", "Ticketing", "ticketing"),
    Contender("redis-py, `Lock`", "Python", "Redis", "redis_py"),
    Contender("redis-py, `Lock(sleep=0.001)`", "Python", "Redis", "redis_py_eager"),
    Contender("python-redis-lock", "Python", "Redis", "python_redis_lock"),
    Contender("PostgreSQL, advisory lock", "Python", "PostgreSQL", "psycopg"),
    Contender("Ticketing, on disk", "Python", "Ticketing on disk", "ticketing"),
    Contender("ZooKeeper, kazoo's `Lock`", "Python", "ZooKeeper", "kazoo"),
    Contender("etcd lock service", "Python", "etcd", "etcd"),
    Contender("Ticketing", "Node", "Ticketing", "ticketing"),
    Contender("redlock, one Redis", "Node", "Redis", "redlock"),
    Contender("redlock, `retryDelay: 1`", "Node", "Redis", "redlock_eager"),
    Contender("redis-semaphore, auto-pipelining", "Node", "Redis", "redis_semaphore"),
    Contender("Ticketing", "Go", "Ticketing", "ticketing"),
    Contender("redsync, one Redis", "Go", "Redis", "redsync"),
    Contender("redsync, 1 ms retry delay", "Go", "Redis", "redsync_eager"),
    Contender("Ticketing, on disk", "Go", "Ticketing on disk", "ticketing"),
    Contender("etcd, `Mutex`", "Go", "etcd", "etcd"),
    Contender("Ticketing, three nodes on disk", "Go", "Ticketing cluster", "ticketing"),
    Contender("etcd, three nodes", "Go", "etcd cluster", "etcd"),
    Contender("Ticketing", "Java", "Ticketing", "ticketing"),
    Contender("Redisson, fair lock", "Java", "Redis", "redisson_fair"),
    Contender("Ticketing, semaphore", "Java", "Ticketing", "ticketing_semaphore"),
    Contender("Redisson, expirable semaphore", "Java", "Redis", "redisson_semaphore"),
    Contender("Ticketing, read/write lock", "Java", "Ticketing", "ticketing_read_write"),
    Contender("Redisson, read/write lock", "Java", "Redis", "redisson_read_write"),
]


def between(kind: type[int] | type[float], minimum: float, maximum: float) -> Callable[[str], float]:
    """Returns an argparse type for a number in this range."""

    def number(text: str) -> float:
        value = kind(text)
        if not minimum <= value <= maximum:
            raise argparse.ArgumentTypeError(f"must be between {minimum} and {maximum}")
        return value

    return number


def compare(contenders: list[Contender], rounds: int, sizes: list[str]) -> dict[Contender, list[dict[str, Any]]]:
    """Returns the measurements of each contender whose server is installed."""
    with servers.start(dict.fromkeys(each.system for each in contenders)) as addresses:
        reports: dict[Contender, list[dict[str, Any]]] = {each: [] for each in contenders if each.system in addresses}
        for number in range(rounds):
            for contender, samples in reports.items():
                print(f"round {number + 1} of {rounds}: {contender.language}, {contender.name}", file=sys.stderr)
                samples.append(contender.measure(addresses[contender.system], sizes))
    return reports


def table(rows: dict[Contender, results.Figures], tasks: int, keys: int) -> str:
    lines = [
        f"| client | cycles/s, {tasks} locks | cycles/s, {keys} locks | median wait | p99 wait | max wait | overtaken by |",
        "|---|---|---|---|---|---|---|",
    ]
    for contender, row in rows.items():
        waits = [f"{wait:,.1f} ms" for wait in (row.median_wait_ms, row.p99_wait_ms, row.longest_wait_ms)]
        cells = [f"{row.alone_per_sec:,.0f}", f"{row.contended_per_sec:,.0f}", *waits, f"{row.most_overtaken:,.0f}"]
        name = f"{contender.language}: {contender.name}"
        lines.append(f"| {'**' + name + '**' if contender.client.startswith('ticketing') else name} | {' | '.join(cells)} |")
    return "\n".join(lines)


def compare_sales(arguments: argparse.Namespace) -> int:
    def starts(name: str) -> bool:
        if is_selected := not arguments.only or any(text in name for text in arguments.only):
            print(name, file=sys.stderr)
        return is_selected

    queues: dict[str, results.Sale] = {}
    for system, scenario in sale.RUNS:
        name = f"{system}: {scenario}"
        if starts(name) and (queue := sale.measure(system, scenario, sale.QUICK if arguments.quick else sale.Size())):
            queues[name] = queue
    secs = batch_sale.QUICK_SECS if arguments.quick else batch_sale.SECS
    batches = {run: row for run in batch_sale.RUNS if starts(str(run)) and (row := batch_sale.measure(run, secs))}
    if not queues and not batches:
        raise SystemExit("nothing to run: no installed system matches --only")

    if arguments.json:
        print(json.dumps({**queues, **{str(run): row for run, row in batches.items()}}, default=dataclasses.asdict))
    else:
        print(*filter(None, [queues and sale.table(queues), batches and batch_sale.table(batches)]), sep="\n\n")
    path = arguments.plot
    if path and batches:
        path.write_text(plot.draw_batch_sales(batch_sale.sections(batches), "Ticketing"))
        path = path.with_stem(f"{path.stem}-queue")
    if path and queues:
        path.write_text(plot.draw_sales(queues, "Ticketing"))
    failures = batch_sale.failures(batches, arguments.quick)
    for failure in failures:
        print(failure, file=sys.stderr)
    return 1 if failures or any(row.violations for row in queues.values()) else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=between(int, 1, 64), default=16, help="concurrent tasks [default: %(default)s]")
    parser.add_argument("--keys", type=between(int, 1, 64), default=4, help="locks in the contended workload [default: %(default)s]")
    parser.add_argument("--secs", type=between(float, 0.1, 30), default=1.0, help="seconds per workload and round [default: %(default)s]")
    parser.add_argument("--rounds", type=between(int, 1, 1000), default=5, help="rounds per client [default: %(default)s]")
    parser.add_argument("--only", metavar="TEXT", action="append", help="run only clients whose language or name contains this; can be repeated")
    parser.add_argument("--sale", action="store_true", help="benchmark the opening of a sale instead, which has fixed sizes")
    parser.add_argument("--json", action="store_true", help="print JSON instead of the table")
    parser.add_argument("--plot", metavar="FILE", type=Path, help="write an SVG plot")
    parser.add_argument("--quick", action="store_true", help="smoke test; the results are meaningless")
    arguments = parser.parse_args()
    if arguments.plot and not arguments.plot.absolute().parent.is_dir():
        parser.error(f"--plot: directory does not exist: {arguments.plot.parent}")
    for interruption in (signal.SIGINT, signal.SIGTERM):
        # Raise an exception, so that the servers are stopped.
        signal.signal(interruption, lambda number, _: sys.exit(128 + number))
    if arguments.sale:
        return compare_sales(arguments)

    wanted = [each for each in CONTENDERS if not arguments.only or any(text in f"{each.language}: {each.name}" for text in arguments.only)]
    if not wanted:
        parser.error(f"no client matches --only {', '.join(map(repr, arguments.only))}")
    for language in sorted({each.language for each in wanted} - WORKERS.keys()):
        print(f"skipping {language} clients: install {TOOLCHAINS[language]}, and run cargo xtask compare", file=sys.stderr)
    wanted = [each for each in wanted if each.language in WORKERS]
    if not wanted:
        parser.error("no clients to run: none of the required toolchains is installed")
    rounds, secs = (1, 0.1) if arguments.quick else (arguments.rounds, arguments.secs)
    sizes = [f"--tasks={arguments.tasks}", f"--keys={arguments.keys}", f"--secs={secs}"]
    reports = compare(wanted, rounds, sizes)
    if not reports:
        parser.error("no clients to run: none of the required servers is installed")

    rows = {contender: results.medians([results.read(each) for each in samples]) for contender, samples in reports.items()}
    violations = {contender: sum(map(results.violations, samples)) for contender, samples in reports.items()}
    versions = sorted({part for samples in reports.values() for part in samples[0]["versions"].split("; ")})
    if arguments.json:
        report = [{**dataclasses.asdict(each), **dataclasses.asdict(row), "violations": violations[each]} for each, row in rows.items()]
        print(json.dumps({"versions": versions, "rows": report}))
    else:
        print(table(rows, arguments.tasks, arguments.keys))
        print(f"\nVersions: {'; '.join(versions)}.")
    if arguments.plot:
        what = f"{arguments.tasks} tasks share {arguments.keys} locks. Medians of {rounds} rounds."
        named = {f"{each.language}: {each.name}".replace("`", ""): row for each, row in rows.items()}
        arguments.plot.write_text(plot.draw(named, "Ticketing", what))
    for contender, number in violations.items():
        if number:
            print(f"{contender.language}, {contender.name}: mutual exclusion violations: {number}", file=sys.stderr)
    return 1 if any(violations.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
