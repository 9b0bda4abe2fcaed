"""The object that a task waits on while its request is pending.

Creating, scheduling and completing an `asyncio.Future` costs as much as the request. A task also accepts
any future-like object (see `asyncio.isfuture`), so the common case uses a reusable one that only stores
the task's callback. Every other use, including a cancellation, delegates to a real future.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator
from contextvars import copy_context
from types import MethodType
from typing import TYPE_CHECKING, Any

from ._ticketing import append_callback

Callback = Callable[["asyncio.Future[None]"], object]


class Waiter:
    """A future-like object for one request at a time. Its `LoopMailbox` resets it."""

    __slots__ = (
        "_asyncio_future_blocking", "_table", "add_done_callback", "callbacks", "completion", "delegate", "get_loop",
        "next_idle", "tag",
    )  # fmt: skip

    def __init__(
        self, get_loop: Callable[[], asyncio.AbstractEventLoop | None], table: dict[int, Waiter], tag: int
    ) -> None:
        self._table = table
        self.get_loop = get_loop
        self.tag = tag
        self.next_idle: Waiter | None = None
        self.completion = Completion((self,))
        #: Each callback, followed by its context. The first pair is preallocated.
        self.callbacks: list[Any] = [None, None]
        self.add_done_callback: Callable[..., None] = MethodType(append_callback, self.callbacks)
        #: Set for each request. A task clears it before it adds its callback.
        self._asyncio_future_blocking = False
        self.delegate: asyncio.Future[None] | None = None

    def future(self) -> asyncio.Future[None]:
        """Returns the real future, which takes over the callbacks."""
        if self.delegate is None:
            self.delegate = asyncio.Future(loop=self.get_loop())
            self.add_done_callback = self.delegate.add_done_callback
            self._move_callbacks(self.delegate)
        return self.delegate

    def complete(self) -> None:
        """Completes the real future."""
        self._retire()
        future = self.future()
        # A caller may have looked up `add_done_callback` before it was replaced.
        self._move_callbacks(future)
        if not future.done():
            future.set_result(None)

    def _retire(self) -> None:
        """Prevents reuse, because other code may hold this waiter."""
        if self._table.pop(self.tag, None):
            # Breaks the reference cycle, for programs that disable the garbage collector.
            del self.completion, self.next_idle

    def _move_callbacks(self, future: asyncio.Future[None]) -> None:
        entries, self.callbacks[:] = self.callbacks[:], (None, None)
        for callback, context in zip(entries[::2], entries[1::2], strict=True):
            if callback is not None:
                future.add_done_callback(callback, context=copy_context() if context is None else context)

    # Not `__getattr__`, which would slow down the other attributes.

    def remove_done_callback(self, callback: Callback, /) -> int:
        return self.future().remove_done_callback(callback)

    def cancel(self, msg: object = None) -> bool:
        if is_cancelled := self.future().cancel(msg):
            # The real future would keep a loop alive that never runs again.
            self._retire()
        return is_cancelled

    def cancelled(self) -> bool:
        return self.future().cancelled()

    def done(self) -> bool:
        return self.future().done()

    def result(self) -> None:
        return self.future().result()

    def exception(self) -> BaseException | None:
        return self.future().exception()

    def __await__(self) -> Generator[Any, None, None]:
        return self.future().__await__()


class Completion(tuple[Waiter]):
    """Yields its waiter to the task, without the cost of a generator. Await it once, right after the submission."""

    __slots__ = ()

    if TYPE_CHECKING:

        def __await__(self) -> Generator[Any, None, None]: ...

    else:
        __await__ = tuple.__iter__
