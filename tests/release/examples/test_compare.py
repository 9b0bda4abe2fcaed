"""The comparison benchmark runs with the installed systems and detects a broken lock."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

from conftest import ROOT
from support import BIN

sys.path.insert(0, str(ROOT / "bench" / "compare"))

import results  # noqa: E402
import worker  # noqa: E402


def test_every_system_grants_locks(tmp_path: Path) -> None:
    plot = tmp_path / "compare.svg"
    compared = subprocess.run(
        [sys.executable, ROOT / "bench/compare/run.py", "--quick", "--json", "--plot", plot],
        env={**os.environ, "PATH": os.pathsep.join((str(BIN), os.environ["PATH"]))},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert compared.returncode == 0, compared.stderr
    rows = json.loads(compared.stdout)["rows"]
    assert {row["system"] for row in rows} >= {"Ticketing", "Ticketing on disk", "Redis", "PostgreSQL", "etcd"}
    assert {row["language"] for row in rows} == {"Python", "Node"}
    assert all(row["longest_wait_ms"] > 0 for row in rows)
    assert plot.read_text().count("<circle") == 3 * len(rows)


def test_two_holders_of_one_lock_are_counted() -> None:
    measured = worker.measure(lambda key: nullcontext(), tasks=8, keys=1, secs=0.2)
    assert results.violations({"alone": measured, "contended": measured}) > 0


def test_overtaken_counts_fifo_violations() -> None:
    assert results.overtaken([0, 1, 2, 3]) == 0
    # The first arrival was overtaken three times, and the last one never.
    assert results.overtaken([1, 2, 3, 0, 4]) == 3


def test_overlapping_sales_are_counted_by_their_order_alone() -> None:
    def violations(*events: str) -> int:
        return results.read_sale("".join(f"{event} 0.5 0\n" for event in events), 0, 1).violations

    assert violations("enter killed", "enter a", "exit a", "enter b", "exit b") == 0
    assert violations("enter a", "enter b", "exit a", "exit b") == 1
    assert violations("enter a", "enter b", "exit b", "exit a") == 1
