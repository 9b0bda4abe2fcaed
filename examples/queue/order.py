"""Compares arrival order with grant order."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple


class Grant(NamedTuple):
    """The grant that one waiter received."""

    language: str
    key: str
    #: Queue position on arrival, as reported by the server. Starts at 1.
    place: int
    #: Fencing token, which increases with every grant.
    token: int
    #: How often the waiter lost its position.
    lost: int


class Served(NamedTuple):
    grant: Grant
    #: Grant order among the waiters of this key. Starts at 1.
    rank: int
    #: Whether a later arrival was served earlier.
    overtaken: bool


def by_service(grants: list[Grant]) -> dict[str, list[Served]]:
    """The waiters of each key, in grant order."""
    queues: defaultdict[str, list[Served]] = defaultdict(list)
    for grant in sorted(grants, key=lambda grant: grant.token):
        queue = queues[grant.key]
        last = max((served.grant.place for served in queue), default=0)
        queue.append(Served(grant, len(queue) + 1, last > grant.place))
    return dict(sorted(queues.items()))
