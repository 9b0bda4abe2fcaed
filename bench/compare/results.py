"""Computes the figures of one run from its output."""

from bisect import bisect, insort
from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any


@dataclass(frozen=True)
class Sample:
    """The results of one run in one round."""

    figures: dict[str, float]
    violations: list[str] = field(default_factory=list)
    errors: dict[str, int] = field(default_factory=dict)
    #: The sales in each second.
    timeline: list[int] = field(default_factory=list)
    versions: list[str] = field(default_factory=list)
    #: How often a key had too many holders. `violations` describes this too.
    overlaps: int = 0


def read(alone: dict[str, Any], contended: dict[str, Any]) -> Sample:
    """Parses a worker's output for two workloads. The waits are those of the contended one."""
    served = contended["served"]
    waits_ms = sorted(wait_us / 1000 for key in served for _, wait_us in key)
    figures = dict(
        alone_per_sec=alone["cycles_per_sec"],
        contended_per_sec=contended["cycles_per_sec"],
        median_wait_ms=waits_ms[len(waits_ms) // 2],
        p99_wait_ms=waits_ms[len(waits_ms) * 99 // 100],
        longest_wait_ms=waits_ms[-1],
        most_overtaken=max(overtaken([arrival for arrival, _ in key]) for key in served),
    )
    return sample(figures, alone, contended)


def sample(figures: dict[str, float], *reports: dict[str, Any]) -> Sample:
    """Adds the violations and the versions in one worker's reports."""
    overlaps = sum(report["violations"] for report in reports)
    return Sample(figures, describe_overlaps(overlaps), versions=reports[0]["versions"].split("; "), overlaps=overlaps)


def overtaken(arrivals: list[int]) -> int:
    """Given arrival numbers in grant order, returns the maximum number of later arrivals that overtook a waiter."""
    most = 0
    before: list[int] = []
    for arrival in arrivals:
        most = max(most, len(before) - bisect(before, arrival))
        insort(before, arrival)
    return most


def describe_overlaps(count: int) -> list[str]:
    return [f"mutual exclusion violations: {count}"] if count else []


def read_sale(trace: str, start: float, end: float) -> Sample:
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
    times = [at for at in times if start <= at < end]
    seconds = Counter(int(at - start) for at in times[1:])
    figures = dict(
        per_sec=seconds.total() / (end - start),
        longest_stall_ms=1000 * max(later - earlier for earlier, later in pairwise([*times, end])),
        most_overtaken=overtaken(calls),
    )
    return Sample(figures, describe_overlaps(overlaps), dict(errors), [seconds[second] for second in range(int(end - start) + 1)], overlaps=overlaps)


def read_batch_sale(trace: str, start: float, secs: int, survivors: int) -> tuple[Sample, dict[str, int]]:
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
            # The warm-up precedes `start`.
            if 0 <= elapsed < secs:
                seconds[int(elapsed)] += 1
                waiter = order_id.partition("/")[0]
                longest, latest[waiter] = max(longest, elapsed - latest.get(waiter, 0)), elapsed
    # Count unfinished waits too, or a starved waiter would not show.
    unfinished = secs - (sorted(latest.values())[-survivors] if len(latest) >= survivors else 0)
    sale = read_sale("".join(blocks), start, start + secs)
    timeline = [seconds[second] for second in range(secs)]
    figures = dict(per_sec=sum(timeline) / secs, longest_wait_ms=1000 * max(longest, unfinished))
    return Sample(figures, sale.violations, sale.errors, timeline, overlaps=sale.overlaps), confirmed


def audit(stock: int, remaining: int, orders: dict[str, int], confirmed: dict[str, int], waiters: int) -> list[str]:
    """Compares the tables with each other and with the confirmations. Each waiter can have one order in flight."""
    counts = {
        "orders minus the decrease of the stock": len(orders) - (stock - remaining),
        "seats sold twice": len(orders) - len(set(orders.values())),
        "confirmations without their order": len(confirmed.items() - orders.items()),
        "excess orders without a confirmation": max(len(orders.keys() - confirmed.keys()) - waiters, 0),
    }
    return [f"{name}: {count}" for name, count in counts.items() if count]
