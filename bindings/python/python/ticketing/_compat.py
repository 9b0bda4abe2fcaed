"""Everything that inspects the stack, guesses from a name, or uses the private API of another project.

Released programs rely on these functions. Each says how it fails safe, and which test fails if its assumption
breaks. Add nothing here for a new feature: give that an explicit parameter.
"""

from __future__ import annotations

import asyncio
import errno
import importlib
import inspect
import sys
from collections.abc import Callable
from types import CodeType
from typing import Any

from ._errors import TicketClientCapacity
from ._log import logger

#: A code object and a line number.
CallSite = tuple[CodeType, int]


def call_site() -> CallSite | None:
    """Identifies the line that is running two frames above the caller."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    frame = frame and frame.f_back
    return (frame.f_code, frame.f_lineno) if frame else None


def is_discarded(origin: CallSite | None) -> bool:
    """Called from a finalizer. An object that is finalized on the line that created it was never stored.

    The result only selects a warning. See `test_discarded_ticket_warns`.
    """
    return origin is not None and origin == call_site()


def guess_ticket_index(first: str = "", second: str = "", *_: str) -> int:
    """Returns the position of the ticket among these parameters: after one that Python or a framework binds.

    After a wrong guess, the function still runs under the lock, with two arguments swapped. See
    `test_decorator_passes_the_ticket_after_a_bound_task`.
    """
    if first in ("self", "cls") or second and first.endswith("task"):
        return 1
    # The second name alone is not enough: in `def close(lock, ticket)`, it is the program's own kind of ticket.
    return int(first in ("context", "ctx", "request", "this") and second in ("leadership", "ticket", "tickets"))


def at_worker_exit(callback: Callable[[], None]) -> None:
    """Registers an exit hook in a `multiprocessing` worker, which skips `atexit` and has no documented hook.

    Without the hook, the leases of the worker's remaining tickets expire. See
    `test_multiprocessing_worker_releases_after_its_threads_finish`.
    """
    try:
        importlib.import_module("multiprocessing.util").Finalize(None, callback, exitpriority=-1000)
    except (ImportError, AttributeError, TypeError) as error:
        logger.warning("cannot register an exit hook; close the client before this worker exits: %s", error)


def wrap_anyio_threads(wrap: Callable[[Any], Callable[..., Any]]) -> None:
    """Wraps the function behind `anyio.to_thread.run_sync`, which callers may have imported by name.

    Raises `RuntimeError` if that function has moved, because a block could then release its lock while its thread
    is running. Raises `ImportError` if AnyIO itself cannot load its backend, and therefore runs no threads.
    See `test_lock_outlasts_an_anyio_worker`.
    """
    backend = None
    try:
        backend = importlib.import_module("anyio._backends._asyncio")
    except Exception as error:
        if isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE):
            raise TicketClientCapacity(f"cannot load AnyIO's backend: {error}") from error
        if not _is_anyio_usable():
            raise ImportError("AnyIO has no asyncio backend") from error
    try:
        # Before AnyIO 4, the module itself is the backend.
        target: Any = getattr(backend, "backend_class", backend)
        original = target.run_sync_in_worker_thread
    except AttributeError as error:
        remedy = "upgrade ticketing, or install an older AnyIO"
        raise RuntimeError(f"cannot track the worker threads of this AnyIO version: {remedy}") from error
    target.run_sync_in_worker_thread = staticmethod(wrap(original))


def _is_anyio_usable() -> bool:
    """Calls a public function that needs the backend of the running loop."""
    try:
        return sys.modules["anyio"].get_cancelled_exc_class() is asyncio.CancelledError
    except Exception:
        return False
