"""Detects a Django transaction that commits after a release, so that the next holder can read old data.

Delaying the release until the commit would deadlock a transaction that locks one key twice, or two keys in turn.
Django also has no hook for a rollback, and none that could prevent a commit after a loss.
"""

import functools
import warnings
from typing import Any

from ._errors import TicketInvalidInput, TicketWarning
from ._ticketing import Handle

_REMEDY = (
    "acquire it outside atomic(). With ATOMIC_REQUESTS, apply transaction.non_atomic_requests to the view function, "
    "or for a class-based view to its dispatch method or the result of as_view(). "
    "The admin calls save_model inside atomic(), so lock around super() in a change_view that has non_atomic_requests"
)


@functools.cache
def _django() -> tuple[Any, Any, Any]:
    """Cached, because the check runs on each release."""
    from django.conf import settings
    from django.db import connections, transaction

    return settings, connections, transaction.atomic


def open_transaction() -> str | None:
    """Returns the alias of a database on which this thread is inside `atomic()`. Requires Django."""
    settings, connections, atomic = _django()
    if not settings.configured:
        return None
    for connection in connections.all(initialized_only=True):
        if connection.in_atomic_block:
            try:
                # A durable block rejects every enclosing transaction, except that of a `TestCase`.
                with atomic(connection.alias, savepoint=False, durable=True):
                    pass
            except RuntimeError:
                return str(connection.alias)
    return None


def reject_open_transaction() -> None:
    """Called before a `hold` block. Other calls warn at the release, which can follow the commit."""
    if alias := open_transaction():
        raise TicketInvalidInput(f"a hold would release its lock before the transaction on {alias!r} commits: {_REMEDY}")


def warn_if_uncommitted(handle: Handle, stacklevel: int) -> None:
    """Called after a release, or the exit of a block, in a program that has imported `django.db`."""
    if not handle.is_owned() and (alias := open_transaction()):
        # Without the key, so that each call site warns once.
        cause = f"a lock was released before the transaction on {alias!r} committed"
        warnings.warn(f"{cause}, so the next holder can read old data: {_REMEDY}", TicketWarning, stacklevel=stacklevel)
