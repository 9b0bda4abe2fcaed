"""Awaitable acquire requests."""

import asyncio
import concurrent.futures
import warnings
from collections.abc import Coroutine, Generator
from typing import TYPE_CHECKING, Any

from ._calls import run, run_sync, submit_sync, wait
from ._errors import TicketInvalidInput, TicketWarning
from ._holding import TicketBase
from ._loop import running_loop
from ._ticket import Ticket, Tickets
from ._ticketing import Call, Client, Request
from ._types import Options, Place
from ._unawaited import has_task, truth_test_error

#: The queue position of an acquire that has not started.
NOT_QUEUED = Place(0, 0)


class AcquireBase[H: TicketBase](Coroutine[Any, Any, H]):
    """Base class of `Acquire` and `AcquireAll`."""

    __slots__ = ("_call", "_cancelled", "_client", "_generator", "_has_started", "_is_reported", "_keys", "_method", "_options")

    _result_type: type[H]
    """`Ticket` or `Tickets`."""

    def __init__(self, client: Client, keys: Any, options: Options, method: str) -> None:
        self._client = client
        self._keys = keys
        self._options = options
        self._method = method
        self._has_started = False
        #: Whether an error has reported the missing `await`, so that a warning would only repeat it.
        self._is_reported = False
        self._cancelled = False
        self._call: Call | None = None
        self._generator: Generator[Any, Any, H] | None = None

    def _request(self) -> Request:
        raise NotImplementedError

    def __await__(self) -> Generator[Any, Any, H]:
        self._mark_started(asyncio.CancelledError)
        try:
            handle = yield from run(self._request, on_submit=self._set_call).__await__()
        except concurrent.futures.CancelledError:
            raise asyncio.CancelledError from None
        return self._result_type(handle, self._client)

    def _set_call(self, call: Call) -> None:
        self._call = call
        if self._cancelled:
            call.cancel()

    def send(self, value: Any, /) -> Any:
        if self._generator is None:
            self._generator = self.__await__()
        try:
            return self._generator.send(value)
        except StopIteration as stop:
            # Tasks drive coroutines through `send`, and store the result until they are awaited.
            stop.value._is_in_task = True
            raise

    def throw(self, *args: Any) -> Any:
        if self._generator is None:
            # Thrown before the first step, so no request is sent.
            self._has_started = True
            self._generator = self.__await__()
        return self._generator.throw(*args)

    def close(self) -> None:
        self._has_started = True
        if self._generator is not None:
            self._generator.close()

    def wait_sync(self) -> H:
        """Blocks the calling thread until the lock is acquired, like the corresponding `_sync` method.

        Raises `concurrent.futures.CancelledError` if the acquire is cancelled.
        """
        self._mark_started(concurrent.futures.CancelledError)
        call, future = submit_sync(self._request)
        self._set_call(call)
        return self._result_type(wait(call, future), self._client)

    def cancel(self) -> None:
        """Cancels the acquire, from any thread. It leaves the queue, and the caller gets `CancelledError`.

        Under asyncio, cancelling its task has the same effect.
        """
        self._cancelled = True
        if self._call is not None:
            self._call.cancel()

    def __bool__(self) -> bool:
        if self._has_started or has_task(self):
            return True
        self._is_reported = True
        raise truth_test_error(self._method)

    if not TYPE_CHECKING:
        # Hidden from type checkers, which would otherwise stop reporting these misuses.

        def _reject_with(self) -> None:
            self._is_reported = True
            name = self._method
            if running_loop() is None:
                block, alternative = "with", f"with broker.{name}_sync(…):"
            else:
                block, alternative = "async with", f"async with await broker.{name}(…):"
            raise TypeError(
                f"{name}() is not a context manager: use `{block} broker.hold({self._keys!r}):`, or `{alternative}`"
            )

        __aenter__ = __enter__ = _reject_with
        # Looked up before a block is entered, but never called.
        __aexit__ = __exit__ = None

        def __getattr__(self, name: str) -> Any:
            message = f"{type(self).__name__!r} object has no attribute {name!r}"
            # Private attributes may be unset if `__init__` failed.
            if not name.startswith("_") and hasattr(self._result_type, name):
                method = self._method
                message = f"{message}; its result does: use `await broker.{method}(…)`, or `broker.{method}_sync(…)`"
            raise AttributeError(message)

    def _mark_started(self, cancelled: type[BaseException]) -> None:
        if self._has_started:
            raise RuntimeError("this acquire has already started; call acquire() again for a new one")
        self._has_started = True
        if self._cancelled:
            # Do not send the request: the grant could arrive before the cancellation.
            raise cancelled

    def __repr__(self) -> str:
        return f"<{type(self).__name__} key={self._keys!r}{'' if self._has_started else ' not started'}>"

    def __del__(self, _warn: Any = warnings.warn) -> None:
        if not (getattr(self, "_has_started", True) or self._is_reported):
            _warn(f"{self!r} was never awaited: nothing was acquired", TicketWarning, stacklevel=2)


class Acquire(AcquireBase[Ticket]):
    """An acquire request. Await it, or run it as a task, to get a `Ticket`.

    >>> import asyncio
    >>> async def queue(broker: "TicketBroker") -> "Ticket":
    ...     acquire = broker.acquire("seat:12", wait=60)
    ...     task = asyncio.create_task(acquire)
    ...     await asyncio.sleep(1)
    ...     print("queue position", (await acquire.place()).place)
    ...     return await task

    Without an event loop, one thread calls `wait_sync`, while other threads can
    query the queue position, change the limit or cancel the acquire.

    The lease keeps running while the ticket sits in a finished task. If it has expired by the time you await the task,
    `token`, `detach` and `with` raise `TicketInsufficientLease`. `min_remaining` is checked when the task receives the
    ticket, so await the acquire directly if you depend on it.
    """

    # Shown in the repr of a task.
    __name__ = "acquire"
    __slots__ = ()
    _result_type = Ticket

    def _request(self) -> Request:
        return self._client.acquire(self._keys, self._options)

    async def place(self) -> Place:
        """Queries the server for the queue position of this pending acquire.

        Raises `TicketUnsupported` if the server does not report queue positions,
        `TicketNotConnected` if there is no response within 5 s,
        `TicketClientCapacity`, `TicketClosed`, and the configuration errors.
        """
        return NOT_QUEUED if self._call is None else Place(*await run(self._call.position))

    def place_sync(self) -> Place:
        """Blocking variant of `place`."""
        return NOT_QUEUED if self._call is None else Place(*run_sync(self._call.position))

    async def set_limit(self, limit: int) -> Place:
        """Changes the limit of this pending shared acquire, and returns its queue position, which is unaffected.

        `limit` is 2 to 65,535. An increase takes effect once the holders with a lower limit
        have left. A grant that is already decided keeps the previous limit.

        Raises `TicketInvalidInput` if the limit is out of range, or the acquire is exclusive or
        has not started. After the errors of `place`, the limit may still change.
        """
        return Place(*await run(self._limit_request, limit))

    def set_limit_sync(self, limit: int) -> Place:
        """Blocking variant of `set_limit`."""
        return Place(*run_sync(self._limit_request, limit))

    def _limit_request(self, limit: int) -> Request:
        if self._call is None:
            raise TicketInvalidInput("cannot change the limit of an acquire that has not started: pass `limit` to it")
        return self._call.set_limit(limit)


class AcquireAll(AcquireBase[Tickets]):
    """An acquire request for multiple locks. Await it to get `Tickets`.

    >>> import asyncio
    >>> async def transfer(broker: "TicketBroker") -> None:
    ...     task = asyncio.create_task(broker.acquire_all(["account:7", "account:12"]))
    ...     async with await task as both:
    ...         print("write with the tokens", both.tokens)
    """

    __name__ = "acquire_all"
    __slots__ = ()
    _result_type = Tickets

    def _request(self) -> Request:
        return self._client.acquire_all(self._keys, self._options)
