"""The object that a task waits on while its request is pending.

Creating, scheduling and completing an `asyncio.Future` costs as much as the request. A task also accepts
any future-like object (see `asyncio.isfuture`), so the common case uses a reusable one that only stores
the task's callback. Every other use, including a cancellation, delegates to a real future.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator
from contextvars import Context
from typing import TYPE_CHECKING, Any

Callback = Callable[["asyncio.Future[None]"], object]


class Waiter:
    """A future-like object for one request at a time. Its `LoopMailbox` resets it."""

    __slots__ = ("_asyncio_future_blocking", "callback", "completion", "context", "delegate", "get_loop", "tag")

    def __init__(self, get_loop: Callable[[], asyncio.AbstractEventLoop], tag: int) -> None:
        self.get_loop = get_loop
        self.tag = tag
        self.completion = Completion((self,))
        #: The callback and context of the waiting task, unless there is a delegate.
        self.callback: Callback | None = None
        self.context: Any = None
        #: Set for each request. A task clears it before it adds its callback.
        self._asyncio_future_blocking = False
        self.delegate: asyncio.Future[None] | None = None

    def add_done_callback(self, callback: Callback, /, *, context: Context | None = None) -> None:
        if context is None or self._asyncio_future_blocking or self.callback is not None or self.delegate is not None:
            self.future().add_done_callback(callback, context=context)
        else:
            self.callback, self.context = callback, context

    def future(self) -> asyncio.Future[None]:
        """Returns the real future, which takes over the task's callback."""
        if self.delegate is None:
            self.delegate = self.get_loop().create_future()
            if self.callback is not None:
                self.delegate.add_done_callback(self.callback, context=self.context)
                self.callback = self.context = None
        return self.delegate

    def retire(self) -> None:
        """Completes the real future. Other code may hold this waiter, so it is not reused."""
        # Breaks the reference cycle, for programs that disable the garbage collector.
        del self.completion
        if not self.done():
            self.future().set_result(None)

    # Not `__getattr__`, which would slow down the other attributes.

    def remove_done_callback(self, callback: Callback, /) -> int:
        return self.future().remove_done_callback(callback)

    def cancel(self, msg: object = None) -> bool:
        return self.future().cancel(msg)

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
