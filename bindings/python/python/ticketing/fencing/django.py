"""Fencing in a Django transaction, on PostgreSQL, MySQL, MariaDB or SQLite.

>>> from django.db import transaction
>>> from ticketing import Ticket
>>> def sell(ticket: "Ticket") -> None:
...     with transaction.atomic():
...         guard(ticket)
...         # … write with the models …

Create the fence table in a migration: `migrations.RunSQL(ticketing.fencing.schema("postgresql"))`.
"""

from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections

from ._check import TABLE, Check, Claims
from ._dbapi import in_sqlite_transaction
from ._errors import FencingError

__all__ = ["guard"]


def guard(ticket: Claims, *, using: str = DEFAULT_DB_ALIAS, table: str = TABLE) -> None:
    """Like `ticketing.fencing.guard`, inside `transaction.atomic()` on the database `using`.

    Raises the same errors. After a `FencingError`, the whole atomic block is rolled back and
    rejects further queries, even if the application catches the error inside the block.
    """
    connection: Any = connections[using]
    in_transaction = connection.in_atomic_block or not connection.get_autocommit()
    if in_transaction and connection.vendor == "sqlite":
        # Some errors end SQLite's transaction without Django's knowledge.
        in_transaction = in_sqlite_transaction(connection.connection)
    check = Check(connection.vendor, "%s", ticket, table, in_transaction)
    try:
        for statement in check:
            try:
                with connection.cursor() as cursor:
                    cursor.execute(statement.sql, statement.values)
                    check.record(cursor.fetchall() if statement.returns_row else ())
            except Exception as error:
                check.fail(error)
    except FencingError:
        if connection.in_atomic_block:
            connection.set_rollback(True)
        elif in_transaction:
            connection.rollback()
        raise
