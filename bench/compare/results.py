"""Aggregates the measurements of a client."""

from __future__ import annotations

import statistics
from bisect import bisect, insort
from dataclasses import dataclass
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
