"""Aggregates the measurements of a client."""

from __future__ import annotations

import statistics
from bisect import bisect, insort
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise
from typing import Any


@dataclass(frozen=True)
class Figures:
    """The results of one round, or the medians of several."""

    alone_per_sec: float
    """Throughput when each task has its own lock."""
    contended_per_sec: float
    """Throughput when tasks share locks. The remaining fields refer to this workload."""
    median_wait_ms: float
    p99_wait_ms: float
    longest_wait_ms: float
    most_overtaken: float
    """The maximum number of later arrivals that overtook one waiter."""


def read(report: dict[str, Any]) -> Figures:
    """Parses a worker's output."""
    served = report["contended"]["served"]
    waits_ms = sorted(wait_us / 1000 for key in served for _, wait_us in key)
    return Figures(
        alone_per_sec=report["alone"]["cycles_per_sec"],
        contended_per_sec=report["contended"]["cycles_per_sec"],
        median_wait_ms=waits_ms[len(waits_ms) // 2],
        p99_wait_ms=waits_ms[len(waits_ms) * 99 // 100],
        longest_wait_ms=waits_ms[-1],
        most_overtaken=max(overtaken([arrival for arrival, _ in key]) for key in served),
    )


def overtaken(arrivals: list[int]) -> int:
    """Given arrival numbers in grant order, returns the maximum number of later arrivals that overtook a waiter."""
    most = 0
    before: list[int] = []
    for arrival in arrivals:
        most = max(most, len(before) - bisect(before, arrival))
        insort(before, arrival)
    return most


def medians(rounds: list[Figures]) -> Figures:
    return Figures(**{name: statistics.median(getattr(each, name) for each in rounds) for name in Figures.__annotations__})


def violations(report: dict[str, Any]) -> int:
    """The number of mutual exclusion violations."""
    return int(report["alone"]["violations"] + report["contended"]["violations"])


@dataclass(frozen=True)
class Sale:
    """The results of one run of `sale.py`."""

    timeline: list[int]
    """The sales in each second."""
    per_sec: float
    """The median of the seconds that had a sale."""
    longest_stall_secs: float
    errors: dict[str, int]
    most_overtaken: int
    violations: int


def read_sale(trace: str, start: float, end: float) -> Sale:
    """Parses a trace. Appends are atomic, so its order shows an overlap of two holders without any clock."""
    calls: list[int] = []
    times, errors = [start], Counter[str]()
    latest, overlaps = None, 0
    for event, buyer, at, detail in map(str.split, trace.split("\n")[:-1]):
        if event == "enter":
            latest = buyer
            calls.append(int(detail))
        elif event == "exit":
            overlaps += buyer != latest
            times.append(float(at))
        elif float(at) < end:
            errors[detail] += 1
    times = [at for at in times if at < end]
    seconds = Counter(int(at - start) for at in times[1:])
    return Sale(
        timeline=[seconds[second] for second in range(int(end - start) + 1)],
        per_sec=statistics.median(seconds.values() or [0]),
        longest_stall_secs=max(later - earlier for earlier, later in pairwise([*times, end])),
        errors=dict(errors),
        most_overtaken=overtaken(calls),
        violations=overlaps,
    )


@dataclass(frozen=True)
class BatchSale:
    """The results of one run of `batch_sale.py`."""

    timeline: list[int]
    """The sales that were confirmed to their buyers in each second."""
    per_sec: float
    """The mean of the whole run."""
    longest_wait_secs: float
    errors: dict[str, int]
    violations: list[str]


def read_batch_sale(trace: str, start: float, secs: int, survivors: int) -> tuple[BatchSale, dict[str, int]]:
    """Also returns the confirmed seat of each order. `survivors` is the number of waiters that were not killed."""
    blocks, confirmed, seconds = list[str](), dict[str, int](), Counter[int]()
    # A waiter orders again at once, so a wait lasts from one of its confirmations to the next.
    latest, longest = dict[str, float](), 0.0
    for line in trace.split("\n")[:-1]:
        event, _, at, detail = line.split()
        if event == "killed":
            continue
        if event != "confirmed":
            blocks.append(f"{line}\n")
            continue
        elapsed = float(at) - start
        for order_id, seat in (each.split("=") for each in detail.split(",")):
            confirmed[order_id] = int(seat)
            if elapsed < secs:
                seconds[int(elapsed)] += 1
                waiter = order_id.partition("/")[0]
                longest, latest[waiter] = max(longest, elapsed - latest.get(waiter, 0)), elapsed
    # Count unfinished waits too, or a starved waiter would not show.
    unfinished = secs - (sorted(latest.values())[-survivors] if len(latest) >= survivors else 0)
    sale = read_sale("".join(blocks), start, start + secs)
    violations = [f"mutual exclusion violations: {sale.violations}"] if sale.violations else []
    timeline = [seconds[second] for second in range(secs)]
    return BatchSale(timeline, sum(timeline) / secs, max(longest, unfinished), sale.errors, violations), confirmed


def audit(stock: int, remaining: int, orders: dict[str, int], confirmed: dict[str, int], waiters: int) -> list[str]:
    """Compares the tables with each other and with the confirmations. Each waiter can have one order in flight."""
    counts = {
        "orders minus the decrease of the stock": len(orders) - (stock - remaining),
        "seats sold twice": len(orders) - len(set(orders.values())),
        "confirmations without their order": len(confirmed.items() - orders.items()),
        "excess orders without a confirmation": max(len(orders.keys() - confirmed.keys()) - waiters, 0),
    }
    return [f"{name}: {count}" for name, count in counts.items() if count]
