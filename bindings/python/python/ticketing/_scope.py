"""Entries and exits of blocks that a signal handler cannot leave half done.

A handler, such as that of Ctrl-C or of Celery's soft time limit, can raise when a Python function starts, when a native
call returns, and at the end of a loop iteration. A `try` covers all of these except a function's first instruction. The
lock of an `__exit__` that is interrupted there would be renewed for a day, so these methods start in native code.

Use a real `with` statement for a lock. `ExitStack` and `contextmanager` are Python code, and have the same gap.
"""

import functools
import inspect
import sys
from collections.abc import Callable
from typing import Any, Protocol, cast

from ._ticketing import GuardedMethod, Scope


def _guarded(method: Callable[..., object], ticket: str | None, is_entry: bool = False) -> Any:
    path = None if ticket is None else [sys.intern(name) for name in ticket.split(".")[1:]]
    is_async = inspect.iscoroutinefunction(method)
    guarded = GuardedMethod(method, is_entry, is_async, path)
    vars(guarded).update(__name__=method.__name__, __doc__=method.__doc__)
    # `unittest.mock` then replaces it with an `AsyncMock`.
    return inspect.markcoroutinefunction(guarded) if is_async else guarded


def guarded_entry[S, R](method: Callable[[S, Scope], R]) -> Callable[[S], R]:
    """Decorates the `__enter__` or `__aenter__` of a ticket. It must open its `Scope`, which fails as for `guarded_exit`."""
    return cast("Callable[[S], R]", _guarded(method, "self", is_entry=True))


class _ExitDecorator(Protocol):
    def __call__[S, R](
        self, method: Callable[[S, Scope, BaseException | None], R], /
    ) -> Callable[[S, object, BaseException | None, object], R]: ...


def guarded_exit(ticket: str | None) -> _ExitDecorator:
    """Decorates an `__exit__` or `__aexit__`, which must close or dismiss its `Scope`.

    `ticket` is the path to the block's ticket, such as `self` or `self._ticket`, through attributes that run no Python code.
    If the method raises too early, `self._abort(ticket, scope)` is called, and the scope is then closed in any case.
    """
    return functools.partial(_guarded, ticket=ticket)
