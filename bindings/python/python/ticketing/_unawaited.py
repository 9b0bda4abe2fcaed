"""Rejects a call that takes or releases a lock, and is not awaited. The work would run unlocked, or the lock stay held."""

import asyncio
import contextlib
import functools
import gc
import inspect
from collections.abc import Callable, Coroutine, Generator
from typing import Any, cast

from ._loop import running_loop


def truth_test_error(method: str) -> TypeError:
    return TypeError(f"{method}() acquires nothing until it is awaited: await it, or call `{method}_sync`")


def has_task(coroutine: object) -> bool:
    """Whether a task owns the coroutine, which then counts as awaited. The `repr` of a task tests its truth.

    A coroutine is not notified when a task adopts it, so this searches for the task.
    """

    def owns(candidate: object) -> bool:
        return isinstance(candidate, asyncio.Task) and candidate.get_coro() is coroutine

    with contextlib.suppress(RuntimeError):
        if any(map(owns, asyncio.all_tasks())):
            return True
    # The task's loop may not be running in this thread. A search of the heap takes milliseconds.
    return any(map(owns, gc.get_referrers(coroutine)))


class _Acquiring(Coroutine[Any, Any, Any]):
    """A coroutine without a truth value."""

    __slots__ = ("_coroutine", "_is_rejected")

    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._coroutine = coroutine
        self._is_rejected = False

    def __await__(self) -> Generator[Any, Any, Any]:
        return self._coroutine.__await__()

    def send(self, value: Any, /) -> Any:
        return self._coroutine.send(value)

    def throw(self, *args: Any) -> Any:
        return self._coroutine.throw(*args)

    def close(self) -> None:
        self._coroutine.close()

    def __getattr__(self, name: str) -> Any:
        # asyncio and AnyIO read a task's name and state from its coroutine.
        return getattr(object.__getattribute__(self, "_coroutine"), name)

    def __bool__(self) -> bool:
        if not self._is_rejected and (inspect.getcoroutinestate(self) != inspect.CORO_CREATED or has_task(self)):
            return True
        self._is_rejected = True
        # Suppresses the "never awaited" warning, which would repeat the error.
        self.close()
        raise truth_test_error(self.__name__)


def needs_loop[F: Callable[..., Coroutine[Any, Any, Any]]](method: F) -> F:
    """Decorates an `async def` that has a `_sync` variant, so that a call from blocking code raises `RuntimeError`."""

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        if running_loop() is None:
            name = method.__name__
            raise RuntimeError(
                f"no running event loop for {name}(): Ticketing's async calls require asyncio. In blocking code, call `{name}_sync`. "
                "For asyncio.run, run_until_complete, run_coroutine_threadsafe or async_to_sync, wrap the call: "
                f"`async def call(): return await x.{name}(…)`"
            )
        return method(*args, **kwargs)

    # `unittest.mock` then replaces it with an `AsyncMock`.
    return cast("F", inspect.markcoroutinefunction(call))


def acquiring[F: Callable[..., Coroutine[Any, Any, Any]]](method: F) -> F:
    """Like `needs_loop`, for a method that returns a ticket. Its coroutine has no truth value, which would always be true."""

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> _Acquiring:
        return _Acquiring(method(*args, **kwargs))

    return cast("F", needs_loop(call))
