"""Intercepts the start of AnyIO's worker threads. AnyIO has no public hook for that."""

import asyncio
import errno
import importlib
import sys
from collections.abc import Callable
from typing import Any

from ._errors import TicketClientCapacity


class UnknownAnyio(RuntimeError):
    """The installed version of AnyIO starts its worker threads in another way."""


def wrap_anyio_threads(wrap: Callable[[Any], Callable[..., Any]]) -> None:
    """Wraps the function behind `anyio.to_thread.run_sync`, which callers may have imported by name.

    Does nothing if AnyIO is not installed. Raises `UnknownAnyio` if that function has moved, because a block could
    then release its lock while its thread is running. Raises `ImportError` if AnyIO itself cannot load its backend,
    and therefore runs no threads. See `test_lock_outlasts_an_anyio_worker`.
    """
    backend: Any = None
    try:
        backend = importlib.import_module("anyio._backends._asyncio")
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and error.name == "anyio":
            return
        if isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE):
            raise TicketClientCapacity(f"cannot load AnyIO's backend: {error}") from error
        if not _is_anyio_usable():
            raise ImportError("AnyIO has no asyncio backend") from error
    try:
        original = backend.backend_class.run_sync_in_worker_thread
    except AttributeError as error:
        remedy = "upgrade ticketing, or install AnyIO 4.17"
        raise UnknownAnyio(f"cannot track the worker threads of this AnyIO version: {remedy}") from error
    backend.backend_class.run_sync_in_worker_thread = staticmethod(wrap(original))


def _is_anyio_usable() -> bool:
    """Calls a public function that needs the backend of the running loop."""
    try:
        return sys.modules["anyio"].get_cancelled_exc_class() is asyncio.CancelledError
    except Exception:
        return False
