"""Audits the sale from the buyers' clock readings and receipts, and the seats in the database.

It uses no token, slot or queue position: those come from the mechanism under test.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from dataclasses import dataclass
from itertools import accumulate
from math import inf
from typing import NamedTuple

#: A younger waiter may lose its position in a failover: replication starts within 100 ms, and must then commit.
REPLICATION_SECS = 1.0


@dataclass
class Visit:
    """One attempt to pass through the queue. Times are seconds on one clock, and `inf` until the event occurs."""

    buyer: int
    #: Just before the buyer asked to join.
    sent: float
    #: When the buyer first saw a position, or was admitted.
    confirmed: float = inf
    #: Just after the buyer received a permit.
    admitted: float = inf
    #: Just before the buyer released the permit.
    left: float = inf
    #: Whether the attempt failed because the position was lost.
    is_lost: bool = False
    #: The number of position updates that the buyer saw.
    updates: int = 0
    #: The seat on the buyer's receipt.
    seat: int | None = None


class Check(NamedTuple):
    name: str
    passed: bool
    evidence: str


def audit(visits: list[Visit], owners: dict[int, int], limit: int, crash: float) -> list[Check]:
    """Runs all checks. `owners` maps each sold seat to its buyer, and `crash` is when the leader was killed."""
    admitted = [visit for visit in visits if visit.admitted < inf]
    peak = max((count for _, count in _occupancy([(visit.admitted, visit.left) for visit in admitted])), default=0)
    # An overfull room is reported once, by the second check.
    overtaken = _overtaken(admitted, max(limit, peak))
    lost = [visit for visit in visits if visit.is_lost]
    replicated = sum(visit.confirmed < crash - REPLICATION_SECS for visit in lost)
    too_new = f", and {len(lost) - replicated:,} too new to be replicated" if len(lost) > replicated else ""
    conflicts = _conflicts(visits, owners)
    return [
        Check("Admitted in arrival order", not overtaken, f"{len(admitted):,} admitted, {overtaken:,} overtaken"),
        Check(f"Never more than {limit} inside", peak <= limit, f"at most {peak} inside"),
        Check("No seat sold twice", not conflicts, f"{len(owners):,} sold, {conflicts:,} in conflict"),
        Check("Positions survived the crash", not replicated, f"{replicated:,} lost{too_new}"),
    ]


def _occupancy(stays: list[tuple[float, float]]) -> list[tuple[float, int]]:
    """Each time at which a stay starts or ends, in order, with the number of stays in progress from then on."""
    changes = sorted([(start, 1) for start, _ in stays] + [(end, -1) for _, end in stays])
    return list(zip((time for time, _ in changes), accumulate(change for _, change in changes)))


def _overtaken(visits: list[Visit], limit: int) -> int:
    """Counts the buyers who certainly had no permit while a later arrival had one.

    A buyer arrived later only if it asked to join after the other's arrival was confirmed. Grants travel on different
    connections, so a later arrival may be notified first. In a FIFO queue the earlier buyer's permit is then in flight,
    and counts toward the limit. If that exceeds the limit, the permit did not exist.
    """
    visits = sorted(visits, key=lambda visit: visit.sent)
    sent = [visit.sent for visit in visits]
    # For each index, the first admission of that visit or a later one.
    first_admission = [*accumulate((visit.admitted for visit in reversed(visits)), min, initial=inf)][::-1]
    due = [min(visit.admitted, first_admission[bisect_right(sent, visit.confirmed)]) for visit in visits]
    occupancy = _occupancy([(start, visit.left) for start, visit in zip(due, visits)])
    overfull = [time for time, count in occupancy if count > limit]
    return sum(
        bisect_left(overfull, start) < bisect_left(overfull, visit.admitted) for start, visit in zip(due, visits)
    )


def _conflicts(visits: list[Visit], owners: dict[int, int]) -> int:
    """Counts the seats that were promised to a buyer other than their one owner."""
    receipts = defaultdict(list)
    for visit in visits:
        if visit.seat is not None:
            receipts[visit.seat].append(visit.buyer)
    return sum(buyers != [owners.get(seat)] for seat, buyers in receipts.items())
