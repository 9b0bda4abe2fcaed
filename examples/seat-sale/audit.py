"""Audits a sale by comparing the seats in the database with the buyers' responses.

The audit knows nothing about locks, shops or injected faults.
"""

from collections import Counter, defaultdict

from sqlalchemy import Engine, text


def recount(database: Engine, seats: int, responses: dict[str, str]) -> dict[int, str]:
    """Returns a description of each violation in seats 1 to `seats`. `responses` maps each buyer to its response."""
    with database.connect() as connection:
        owners = {row.id: row.buyer for row in connection.execute(text("SELECT id, buyer FROM seats"))}
    seats_per_owner = Counter(owners.values())
    sold_to = defaultdict(list)
    for buyer, response in responses.items():
        if response.startswith("yours "):
            sold_to[int(response.removeprefix("yours "))].append(buyer)

    wrong = {}
    for seat in sorted({*range(1, seats + 1), *owners, *sold_to}):
        owner, buyers = owners.get(seat), sold_to[seat]
        if seat not in owners or seat > seats:
            wrong[seat] = "was not for sale"
        elif owner is None:
            wrong[seat] = "was not sold"
        elif buyers not in ([], [owner]):
            wrong[seat] = f"was sold to {' and to '.join(buyers)}, and belongs to {owner}"
        elif seats_per_owner[owner] > 1:
            wrong[seat] = f"belongs to {owner}, who has {seats_per_owner[owner]} seats"
        elif not buyers and responses.get(owner) not in ("nothing", "unknown"):
            wrong[seat] = f"belongs to {owner}, whose response was: {responses.get(owner)}"
    return wrong
