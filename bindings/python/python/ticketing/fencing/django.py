"""Fencing in a Django transaction, on PostgreSQL, MySQL, MariaDB or SQLite.

>>> from django.db import transaction
>>> from ticketing import Ticket
>>> def sell(ticket: "Ticket") -> None:
...     with transaction.atomic():
...         guard(ticket)
...         # … write with the models …

Create the fence table in a migration: `migrations.RunSQL(ticketing.fencing.schema("postgresql"))`.
"""

from __future__ import annotations

from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections

from ._dbapi import normalize_row
from ._dialects import TABLE, get_dialect
from ._errors import FencingError
from ._rule import Held, Response, next_statement, steps, to_positional

__all__ = ["guard"]


def guard(ticket: Held, *, using: str = DEFAULT_DB_ALIAS, table: str = TABLE) -> None:
    """Like `ticketing.fencing.guard`, inside `transaction.atomic()` on the database `using`.

    Raises the same errors. After a `FencingError`, the whole atomic block is rolled back and
    rejects further queries, even if the application catches the error inside the block.
    """
    connection: Any = connections[using]
    in_transaction = connection.in_atomic_block or not connection.get_autocommit()
    check = steps(get_dialect(connection.vendor), ticket, table, in_transaction)
    response: Response | Exception = None
    try:
        while (statement := next_statement(check, response)) is not None:
            try:
                with connection.cursor() as cursor:
                    cursor.execute(*to_positional(statement, "%s"))
                    response = normalize_row(cursor.fetchone()) if statement.returns_row else None
            except Exception as error:
                response = error
    except FencingError:
        if connection.in_atomic_block:
            connection.set_rollback(True)
        elif in_transaction:
            connection.rollback()
        raise
