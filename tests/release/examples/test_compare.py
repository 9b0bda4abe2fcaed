"""The comparison benchmark runs with the installed systems and detects a broken lock."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from conftest import ROOT
from support import BIN

sys.path.insert(0, str(ROOT / "bench" / "compare"))

import batch_sale  # noqa: E402
import features  # noqa: E402
import packet_loss  # noqa: E402
import report  # noqa: E402
import results  # noqa: E402
import wire  # noqa: E402
import worker  # noqa: E402
import worker_asyncio  # noqa: E402


def compare(*options: str | Path) -> Any:
    compared = subprocess.run(
        [sys.executable, ROOT / "bench/compare/run.py", "--quick", "--json", *options],
        env={**os.environ, "PATH": os.pathsep.join((str(BIN), os.environ["PATH"]))},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert compared.returncode == 0, compared.stderr
    return json.loads(compared.stdout)


def test_every_system_grants_locks(tmp_path: Path) -> None:
    plot = tmp_path / "compare.svg"
    rows = compare("--only=Python", "--only=Node", "--plot", plot)["rows"]
    assert {row["system"] for row in rows} >= {"Ticketing", "Ticketing on disk", "Redis", "Redlock", "PostgreSQL", "etcd"}
    assert {row["language"] for row in rows} == {"Python", "Node"}
    assert all(row["longest_wait_ms"] > 0 and row["violations"] == 0 for row in rows)
    assert plot.read_text().count('class="range"') == 2 * len(rows)


def test_every_sdk_is_compared_with_redis_and_a_bare_client(tmp_path: Path) -> None:
    plot = tmp_path / "callers.svg"
    rows = compare("--callers", "--rounds=2", "--plot", plot)["rows"]
    for language in "Python", "asyncio", "Node", "Go":
        measured = [row for row in rows if row["language"] == language]
        assert {row["client"] for row in measured} > {"ticketing", "bare"}
        assert all(row.keys() >= {"per_sec_1", "per_sec_16", "per_sec_64"} and row["violations"] == 0 for row in measured)
    assert "lower is better" not in plot.read_text()


def test_every_feature_is_timed() -> None:
    rows = compare("--features", "--only=in memory, 2 ms", "--only=Hold of 4, on disk, loopback")
    assert rows.keys() >= {str(run) for run in features.RUNS if "in memory, 2 ms" in str(run)}
    assert "Redis on disk" in {row["system"] for row in rows.values()}
    # Every call takes a round trip, so none has bypassed the relay.
    assert all(row["median_ms"] >= 2 for row in rows.values() if row["has_delay"])


def test_two_holders_of_one_lock_are_counted() -> None:
    measured = worker.measure(lambda key: nullcontext(), tasks=8, keys=1, secs=0.2)
    measured["versions"] = ""
    assert results.read(measured, measured).violations


def test_two_asyncio_holders_of_one_lock_are_counted() -> None:
    assert asyncio.run(worker_asyncio.measure(lambda key: nullcontext(), tasks=2, keys=1, secs=0.01))["violations"]


def test_the_bare_client_decodes_split_responses_with_line_feeds_in_their_headers() -> None:
    token, decoder = b"\n" * 8, wire.Decoder()
    stream = b"A" + token + token + b"a\n" + b"\n" + b"R" + token + b"b\n"
    assert [each for byte in stream for each in decoder.feed(bytes([byte]))] == [(b"a\n", token), (b"b\n", token)]


def test_overtaken_counts_fifo_violations() -> None:
    assert results.overtaken([0, 1, 2, 3]) == 0
    # The first arrival was overtaken three times, and the last one never.
    assert results.overtaken([1, 2, 3, 0, 4]) == 3


def test_overlapping_sales_are_counted_by_their_order_alone() -> None:
    def violations(*events: str) -> list[str]:
        return results.read_sale("".join(f"{event} 0.5 0\n" for event in events), 0, 1).violations

    assert violations("enter killed", "enter a", "exit a", "enter b", "exit b") == []
    assert violations("enter a", "enter b", "exit a", "exit b") == ["mutual exclusion violations: 1"]
    assert violations("enter a", "enter b", "exit b", "exit a") == ["mutual exclusion violations: 1"]


def test_every_system_sells_orders_and_batches(tmp_path: Path) -> None:
    plot = tmp_path / "sale.svg"
    systems = "Ticketing", "Redis", "PostgreSQL"
    runs = [f"--only={system}: {workload}" for system in systems for workload in ("orders, unbatched", "empty, batched")]
    options = "--sale", *runs, f"--results={tmp_path / 'results.jsonl'}"
    rows = compare(*options)
    assert compare(*options, "--redraw", "--plot", plot) == rows
    assert len(rows) == len(runs)
    assert plot.read_text().count('class="range"') == 2 * len(systems)
    assert not any(row["errors"] for row in rows.values())
    assert all(row["per_sec"] > 0 and row["timeline"] and row["longest_wait_secs"] > 0 for row in rows.values())


def test_both_clusters_grant_locks_despite_packet_loss() -> None:
    runs = [packet_loss.Run(system, 5) for system in ("Ticketing", "etcd")]
    if os.geteuid() != 0:
        assert {run.missing() for run in runs} == {"root"}
        return
    rows = compare("--network", *(f"--only={run}" for run in runs))
    assert list(rows) == [str(run) for run in runs]
    assert all(row["violations"] == 0 and row["longest_stall_ms"] > 0 for row in rows.values())


def test_lost_leases_are_counted_apart_from_errors() -> None:
    sample = packet_loss.read("".join(f"error 0 0.5 {kind}\n" for kind in ("lost_5s", "lost_5s", "lost_electors", "acquire")), 0, 1)
    assert [sample.figures[column.figure] for column in packet_loss.LOSSES] == [2, 1, 0]
    assert sample.errors == {"acquire": 1}


def test_the_audit_finds_each_kind_of_damage() -> None:
    def audit(remaining: int, **orders: int) -> list[str]:
        return results.audit(9, remaining, orders, confirmed={"a": 9}, waiters=1)

    assert audit(7, a=9, b=8) == []
    assert audit(8, a=9, b=8) == ["orders minus the decrease of the stock: 1"]
    assert audit(7, a=9, b=9) == ["seats sold twice: 1"]
    assert audit(9) == audit(7, a=8, b=9) == ["confirmations without their order: 1"]
    assert audit(6, a=9, b=8, c=7) == ["excess orders without a confirmation: 1"]


def test_the_longest_wait_includes_a_starved_waiter() -> None:
    trace = "confirmed - 1 a/0=9,b/0=8\nconfirmed - 3 a/1=7\n"
    assert [results.read_batch_sale(trace, 0, 4, survivors)[0].figures["longest_wait_ms"] for survivors in (1, 2, 3)] == [2000, 3000, 4000]


def sale_row(system: str, *rates: float) -> report.Row:
    row = batch_sale.Run(system, "orders", True).row()
    row.samples = {number: results.Sample({"per_sec": rate, "longest_wait_ms": 1}) for number, rate in enumerate(rates)}
    return row


def test_a_ratio_pairs_the_rounds_of_one_durability_class() -> None:
    rows = [sale_row("Ticketing", 100, 200, 900), sale_row("etcd", 100, 400, 300), sale_row("Redis", 100, 100)]
    table = report.markdown(rows, rounds=3)
    assert "| etcd | yes | 100 | 300 (100–400) | 1.00 (0.50–3.00) |" in table
    assert "| Redis | no | 100 | 100 (100–100) |  |" in table
    assert "Redis, 100 waiters: only 2 of 3 rounds completed" in table


def test_a_gain_below_ten_fails() -> None:
    def failures(batched_per_sec: int) -> list[str]:
        return batch_sale.check_gain(sale_row("Ticketing", batched_per_sec), sale_row("Ticketing", 100))

    assert failures(999) and not failures(1000)
