"""Fencing: enforces mutual exclusion in your own database, in the transaction that writes.

A process can pause past its lease and then resume writing. Each ticket therefore has a token
higher than all earlier ones, and the database rejects a token lower than one it has seen:

>>> import ticketing, ticketing.fencing
>>> def sell(connection, broker: "ticketing.TicketBroker", buyer: str) -> None:
...     with broker.hold("seat:12") as ticket, connection:
...         ticketing.fencing.guard(connection, ticket)
...         connection.execute("UPDATE seats SET buyer = ? WHERE id = 12", (buyer,))

`guard` takes a sqlite3, psycopg, psycopg2 or PyMySQL connection, and `guard_async` takes an
async psycopg connection. For SQLAlchemy sessions and Django transactions, with any driver, use
`ticketing.fencing.sqlalchemy` and `ticketing.fencing.django`. `guard_postgres` and
`guard_postgres_async` work with any other PostgreSQL library. All of them need a fence table
(see `schema`), and none has additional dependencies.

docs/concepts/fencing.md explains the fencing rule.
"""

from ._check import TABLE, Claims, Held, schema
from ._dbapi import Connection, guard, guard_async
from ._errors import FencingError, ForeignDomain, NoTransaction, StaleToken, UnusableFence
from ._postgres import guard_postgres, guard_postgres_async

__all__ = [
    "TABLE",
    "Claims",
    "Connection",
    "FencingError",
    "ForeignDomain",
    "Held",
    "NoTransaction",
    "StaleToken",
    "UnusableFence",
    "guard",
    "guard_async",
    "guard_postgres",
    "guard_postgres_async",
    "schema",
]

# Show the public import path in tracebacks, documentation and pickles.
for _name in __all__:
    if isinstance(_public := globals()[_name], type):
        _public.__module__ = __name__
