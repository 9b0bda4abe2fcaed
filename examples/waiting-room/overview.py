"""The state of the whole sale, as the page shows it."""

from math import inf
from time import monotonic

from buyers import Buyer
from sale import Sale
from shop import SEATS

#: How many of the latest visitors the page lists.
LISTED_VISITORS = 4


def overview(sale: Sale) -> dict[str, object]:
    """Returns JSON data. Times are seconds since the start of the run."""

    def elapsed(time: float) -> float:
        return round(time - sale.started, 2)

    owners, buyers, size = sale.owners(), sale.buyers(), len(sale.crowd)
    return {
        "phase": sale.phase,
        "opensIn": max(0, round(sale.opens - monotonic())),
        "crowd": size,
        "limit": sale.limit,
        "waiting": sale.waiting(),
        "done": sum(buyer.is_done for buyer in buyers),
        "inside": [
            {"slot": buyer.slot, "number": buyer.number, "isVisitor": buyer.number > size}
            for buyer in buyers
            if buyer.slot is not None
        ],
        "seats": "".join("1" if seat in owners else "0" for seat in range(SEATS)),
        "samples": [(buyer.name, _status(buyer)) for buyer in (*sale.samples, *sale.visitors[-LISTED_VISITORS:])],
        "roles": sale.roles,
        "crash": sale.killed and {"node": sale.killed, "time": elapsed(sale.crash)},
        "events": [(elapsed(time), event) for time, event in sale.events],
        "history": [(elapsed(time), waiting) for time, waiting in sale.history],
        "checks": [check._asdict() for check in sale.checks],
    }


def _status(buyer: Buyer) -> str:
    if buyer.position is not None:
        return f"position {buyer.position:,}"
    if buyer.slot is not None:
        return "inside"
    if buyer.is_done:
        return "left" if buyer.visits[-1].seat is None else "bought a seat"
    return "leaving" if buyer.visits and buyer.visits[-1].left < inf else "arriving"
