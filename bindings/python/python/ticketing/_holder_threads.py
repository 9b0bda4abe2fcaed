"""Reserves AnyIO threads for the tasks that hold a lock.

Each waiter of a sync block, such as a FastAPI dependency, occupies a thread. If waiters filled the default limiter, the
holder's job could not start. Holders therefore share another limiter of the same size. There is one for each number of
held locks, because a holder can wait for a second lock.
"""

import asyncio
import contextvars
import sys
import weakref
from typing import Any

from ._ticketing import Handle

#: The locks of the current task's sync blocks. A job runs in a copy of the context, so it modifies the set.
_held: contextvars.ContextVar[set[Handle] | None] = contextvars.ContextVar("ticketing.held", default=None)

_limiters: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, dict[int, Any]] = weakref.WeakKeyDictionary()


def record_block(handle: Handle) -> None:
    """Called when a sync block or an unscoped hold starts."""
    if (held := _held.get()) is not None:
        # Pruning only at powers of two keeps the cost of nested blocks linear.
        if len(held).bit_count() == 1:
            held -= {it for it in held.copy() if not it.is_owned()}
        held.add(handle)


def limiter_for_job(async_blocks: int) -> Any:
    """Called by a task before each AnyIO job. Returns the limiter that replaces the default one, if any."""
    held = {handle for handle in (_held.get() or set()).copy() if handle.is_owned()}
    _held.set(held)
    if not (locks := len(held) + async_blocks):
        return None
    anyio = sys.modules["anyio"]
    size = anyio.to_thread.current_default_thread_limiter().total_tokens
    limiters = _limiters.setdefault(asyncio.get_running_loop(), {})
    if locks not in limiters:
        limiters[locks] = anyio.CapacityLimiter(size)
    elif limiters[locks].total_tokens != size:
        limiters[locks].total_tokens = size
    return limiters[locks]
