#!/usr/bin/env python3
"""Measures the cost of a cycle: CPU time, context switches and system calls.

    export CARGO_PROFILE_RELEASE_STRIP=false CARGO_PROFILE_RELEASE_DEBUG=line-tables-only  # symbols, for --flame
    cargo xtask bench-languages                 # builds servers and clients in release
    sudo python3 bench/costs.py
    sudo python3 bench/costs.py --flame DIR     # also writes a flame graph for each row

Requires Linux and perf. Flame graphs also require `cargo install inferno`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from sizing import CLIENT, TARGET, Server, cluster, standalone

ROUNDS = 3
EVENTS = ("task-clock", "context-switches", "raw_syscalls:sys_enter")


class Row(NamedTuple):
    """One configuration. `cycles` is chosen to take a few seconds."""

    name: str
    nodes: int
    has_disk: bool
    workload: str
    cycles: int
    client: str = "Rust"


ROWS = [
    Row("standalone, one task", 1, False, "sequential", 30_000),
    Row("standalone, 64 tasks", 1, False, "contended", 600_000),
    Row("standalone on disk, one task", 1, True, "sequential", 4_000),
    Row("standalone on disk, 64 tasks", 1, True, "contended", 150_000),
    Row("three nodes, one task", 3, False, "sequential", 6_000),
    Row("three nodes, 64 tasks", 3, False, "contended", 200_000),
    Row("three nodes on disk, one task", 3, True, "sequential", 2_000),
    Row("three nodes on disk, 64 tasks", 3, True, "contended", 90_000),
    Row("Node, 64 tasks", 1, False, "contended", 400_000, "Node"),
    Row("Python, 64 tasks", 1, False, "contended", 200_000, "Python, asyncio"),
]


@contextlib.contextmanager
def servers_of(row: Row, directory: Path) -> Iterator[list[Server]]:
    data = directory / "data"
    if row.nodes == 1:
        with standalone(*(["--data-dir", str(data)] if row.has_disk else []), has_secret=False) as server:
            yield [server]
    else:
        with cluster(data=data if row.has_disk else None, has_secret=False) as nodes:
            yield nodes


def client_of(row: Row, servers: list[Server]) -> list[str]:
    clients = {each["name"]: each["command"] for each in json.loads((TARGET / "bench-clients.json").read_text())}
    clients["Rust"] = [str(CLIENT), "--server", "{server}", "--json", "bench", "{workload}", "--cycles", "{cycles}"]
    addresses = ",".join(server.client for server in servers)
    return [word.format(server=addresses, workload=row.workload, cycles=row.cycles) for word in clients[row.client]]


def output(command: list[str], given: str = "") -> str:
    run = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if run.returncode:
        raise SystemExit(f"{command[0]} failed: {run.stderr}")
    return run.stdout


def pids(servers: list[Server]) -> str:
    return ",".join(str(server.process.pid) for server in servers)


def measure(row: Row, servers: list[Server], directory: Path) -> list[float]:
    """Returns the throughput, then µs, switches and syscalls per cycle for all servers and for the client."""
    stat = ["perf", "stat", "--field-separator", ";", "--event", ",".join(EVENTS), "--output"]
    client = [*stat, str(directory / "client"), "--", *client_of(row, servers)]
    report = output([*stat, str(directory / "servers"), "--pid", pids(servers), "--", *client])
    figures = [float(json.loads(report)["cycles_per_sec"])]
    for side in ("servers", "client"):
        counts = [line.split(";") for line in (directory / side).read_text().splitlines() if ";" in line]
        figures += [float(count) * (1000 if unit == "msec" else 1) / row.cycles for count, unit, *_ in counts]
    return figures


def flame_graph(row: Row, servers: list[Server], directory: Path) -> str:
    """Profiles the servers, or the client if it is not the Rust client."""
    samples = str(directory / "samples")
    targets = ["--pid", pids(servers)] if row.client == "Rust" else []
    record = ["perf", "record", "--freq", "997", "--call-graph", "dwarf,32768", "--output", samples]
    output([*record, *targets, "--", *client_of(row, servers)])
    stacks = output(["inferno-collapse-perf"], output(["perf", "script", "--no-inline", "--input", samples]))
    return output(["inferno-flamegraph", "--title", row.name, "--minwidth", "0.5"], stacks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flame", type=Path, metavar="DIR", help="write flame graphs to this directory")
    flames: Path | None = parser.parse_args().flame
    columns = [f"{side} {cost}" for side in ("server", "client") for cost in ("CPU µs", "switches", "syscalls")]
    print("CPU time, context switches and system calls are per cycle; server columns total all nodes.\n")
    print(f"| configuration | cycles/s | {' | '.join(columns)} |\n" + "|---" * 8 + "|")
    for row in ROWS:
        with tempfile.TemporaryDirectory(dir=TARGET) as directory, servers_of(row, Path(directory)) as servers:
            rate, *costs = map(statistics.median, zip(*(measure(row, servers, Path(directory)) for _ in range(ROUNDS))))
            cells = [row.name, f"{round(rate, -2):,.0f}", *(f"{cost:.{2 if cost < 1 else 1}f}" for cost in costs)]
            print(f"| {' | '.join(cells)} |", flush=True)
            if flames:
                flames.mkdir(parents=True, exist_ok=True)
                name = re.sub(r"\W+", "-", row.name.lower())
                (flames / f"{name}.svg").write_text(flame_graph(row, servers, Path(directory)))


if __name__ == "__main__":
    try:
        main()
    except FileNotFoundError as missing:
        raise SystemExit(f"{missing.filename} not found: see --help for the requirements") from None
