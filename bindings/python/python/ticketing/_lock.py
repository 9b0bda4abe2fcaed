"""Context managers and decorators that hold one or more locks."""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import threading
import warnings
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from ._acquire import Acquire, AcquireAll, AcquireBase
from ._errors import TicketNotHeld, TicketWarning
from ._holding import TicketBase, describe_keys, is_discarded, with_statement
from ._kept import LossCanceller, to_secs
from ._ticket import Ticket
from ._tickets import Tickets
from ._types import Seconds

if TYPE_CHECKING:
    from ._broker import TicketBroker

if sys.version_info >= (3, 14):
    import annotationlib

H = TypeVar("H", bound=TicketBase)
P = ParamSpec("P")
R = TypeVar("R")
S = TypeVar("S")


class LockBase(Generic[H]):
    """Base class of `Lock` and `Locks`."""

    __slots__ = ("_broker", "_canceller", "_in_use", "_is_used", "_keep", "_keys", "_options", "_ticket")

    def __init__(self, broker: TicketBroker, wanted: Any, keep: Seconds | None = None, **options: Any) -> None:
        self._is_used = True  # Suppresses the warning in `__del__` if `keep` is invalid.
        self._keep = None if keep is None else to_secs("keep", keep)
        self._is_used = False
        self._canceller: LossCanceller | None = None
        self._broker = broker
        self._keys = wanted
        self._options = options
        self._ticket: H | None = None
        self._in_use = threading.Lock()

    def __del__(self, _warn: Any = warnings.warn) -> None:
        if not getattr(self, "_is_used", True) and is_discarded(inspect.currentframe()):
            _warn(
                f"{describe_keys(self._keys)} was never acquired: "
                f"use {with_statement(self._keys)} around the critical section",
                TicketWarning,
                stacklevel=2,
            )

    def _acquire(self) -> AcquireBase[H]:
        raise NotImplementedError

    def _acquire_sync(self) -> H:
        raise NotImplementedError

    def _start_renewal(self, ticket: H, canceller: LossCanceller | None = None) -> H:
        if self._keep is not None:
            try:
                if canceller is None:
                    ticket.keep(self._keep)
                else:
                    canceller.keeping = ticket.keep(self._keep, canceller.trigger)._keeping
            except BaseException:
                ticket._held.let_go()
                raise
        return ticket

    async def __aenter__(self) -> H:
        self._mark_in_use()
        try:
            if self._keep is None:
                self._ticket = await self._acquire()
            else:
                self._canceller = LossCanceller()
                self._ticket = self._start_renewal(await self._acquire(), self._canceller)
        except BaseException:
            self._in_use.release()
            raise
        return self._ticket

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        canceller = self._canceller
        if (ticket := self._take_ticket()) is None:
            return
        if canceller is not None and canceller.finish(error):
            # Release in the background, because the servers may be unreachable.
            ticket._held.let_go()
            raise TicketNotHeld(
                f"{ticket._describe()} was lost, and its block was cancelled: {canceller.reason()}",
                key=ticket._held.key,
                token=ticket._held.token,
            ) from error
        await ticket.__aexit__(kind, error, trace)

    def __enter__(self) -> H:
        self._mark_in_use()
        try:
            _warn_in_loop("`with` blocks the event loop until the lock is acquired: use `async with`")
            self._ticket = self._start_renewal(self._acquire_sync())
        except BaseException:
            self._in_use.release()
            raise
        return self._ticket

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if (ticket := self._take_ticket()) is not None:
            ticket.__exit__(kind, error, trace)

    @overload
    def __call__(
        self, function: Callable[Concatenate[H, P], Coroutine[Any, Any, R]], /
    ) -> Callable[P, Coroutine[Any, Any, R]]: ...

    @overload
    def __call__(self, function: Callable[Concatenate[H, P], R], /) -> Callable[P, R]: ...

    @overload
    def __call__(
        self, method: Callable[Concatenate[S, H, P], R], /
    ) -> Callable[Concatenate[S, P], R]: ...

    def __call__(self, function: Callable[..., Any], /) -> Callable[..., Any]:
        self._is_used = True
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(
                f"{function!r} is a generator function: its body would run after the release; use `with` inside it"
            )
        for outer in (classmethod, staticmethod):
            if isinstance(function, outer):
                raise TypeError(f"place the lock decorator below @{outer.__name__}, directly above the function")
        signature = _signature_of(function)
        # The ticket goes after `self` or `cls`.
        ticket_index = 1 if signature and next(iter(signature.parameters), "") in ("self", "cls") else 0
        wrapper: Callable[..., Any]
        if inspect.iscoroutinefunction(function):

            async def locked_async(*args: Any, **kwargs: Any) -> Any:
                async with type(self)(self._broker, self._keys, self._keep, **self._options) as ticket:
                    return await function(*args[:ticket_index], ticket, *args[ticket_index:], **kwargs)

            wrapper = locked_async
        else:

            def locked(*args: Any, **kwargs: Any) -> Any:
                _warn_in_loop(f"{function!r} blocks the event loop until the lock is acquired: make it `async`")
                with self._start_renewal(self._acquire_sync()) as ticket:
                    result = function(*args[:ticket_index], ticket, *args[ticket_index:], **kwargs)
                    if inspect.iscoroutine(result):
                        result.close()
                        raise TypeError(
                            f"{function!r} returned a coroutine, which would run after the release: "
                            "decorate an `async def`"
                        )
                    return result

            wrapper = locked
        functools.update_wrapper(wrapper, function)
        if signature:
            _hide_ticket_parameter(wrapper, signature, ticket_index)
        return wrapper

    def _mark_in_use(self) -> None:
        self._is_used = True
        # Held during the acquire too: two concurrent blocks would release each other's ticket.
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError("this Lock is already in use; call lock() again for a new one")

    def _take_ticket(self) -> H | None:
        ticket, self._ticket = self._ticket, None
        if ticket is not None:
            self._in_use.release()
        return ticket

    def __repr__(self) -> str:
        return f"<{type(self).__name__} key={self._keys!r}>"


class Lock(LockBase[Ticket]):
    """Holds a lock around a block or a function. Returned by `TicketBroker.lock`.

    >>> async def sell(broker: "TicketBroker") -> None:
    ...     async with broker.lock("seat:12", lease=10) as ticket:
    ...         print("write with the token", ticket.token)

    Without an event loop, use `with`. In a coroutine, `with` blocks the loop and emits
    a `TicketWarning`. As a decorator, it acquires the lock for each call and passes the
    ticket as the first argument (after `self` in a method), so that the function can
    fence its writes:

    >>> def nightly(broker: "TicketBroker") -> None:
    ...     @broker.lock("nightly-report", wait=0)
    ...     def report(ticket: "Ticket", title: str) -> None:
    ...         print(title, "with the token", ticket.token)
    ...
    ...     report("Sales")

    Acquiring raises the same errors as `TicketBroker.acquire`. The lock is released on
    block exit, and the block's result or exception is preserved. A failed release (the
    lease had expired, or no response arrived) is logged as a warning. With
    `raise_on_release_error=True` it is raised, unless the block itself raised.

    With `keep`, the lease is auto-renewed while the block runs, as by `Ticket.keep`. If
    the lock is lost anyway, the work must stop. In an `async with` block or a decorated
    `async def`, the task is cancelled as by `asyncio.timeout`, and the block raises
    `TicketNotHeld`. Threads cannot be interrupted, so under `with`, check
    `ticket.kept.is_lost()` between steps.

    >>> async def report(broker: "TicketBroker", pages: list[str]) -> None:
    ...     async with broker.lock("report", keep=6 * 3600) as ticket:
    ...         for page in pages:
    ...             print("write the page with the token", ticket.token)
    ...             await asyncio.sleep(1)
    """

    __slots__ = ()

    def _acquire(self) -> Acquire:
        return self._broker.acquire(self._keys, **self._options)

    def _acquire_sync(self) -> Ticket:
        return self._broker.acquire_sync(self._keys, **self._options)


class Locks(LockBase[Tickets]):
    """Holds multiple locks around a block or a function. Returned by `TicketBroker.lock` for multiple keys.

    Behaves like `Lock`, with `Tickets` instead of a `Ticket`. The locks are acquired all
    or nothing, as by `TicketBroker.acquire_all`. With `keep`, the block is cancelled as
    soon as one lock is lost, and the others are released.

    >>> async def transfer(broker: "TicketBroker") -> None:
    ...     async with broker.lock(["account:7", "account:12"], keep=3600) as both:
    ...         print("write with the tokens", both.tokens["account:7"], both.tokens["account:12"])
    """

    __slots__ = ()

    def _acquire(self) -> AcquireAll:
        return self._broker.acquire_all(self._keys, **self._options)

    def _acquire_sync(self) -> Tickets:
        return self._broker.acquire_all_sync(self._keys, **self._options)


def _signature_of(function: Callable[..., Any]) -> inspect.Signature | None:
    """Returns `None` for C functions that have no signature."""
    try:
        if sys.version_info >= (3, 14):
            # Do not evaluate annotations, which may use names imported only for type checking.
            return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
        return inspect.signature(function)
    except (TypeError, ValueError):
        return None


def _hide_ticket_parameter(wrapper: Any, signature: inspect.Signature, ticket_index: int) -> None:
    """Removes the ticket from the wrapper's signature, which web frameworks inspect. Callers do not pass it."""
    parameters = list(signature.parameters.values())
    if parameters[ticket_index:] and parameters[ticket_index].kind is not inspect.Parameter.VAR_POSITIONAL:
        del parameters[ticket_index]
    wrapper.__signature__ = signature.replace(parameters=parameters)
    annotations = {parameter.name: parameter.annotation for parameter in parameters}
    annotations["return"] = signature.return_annotation
    wrapper.__annotations__ = {
        name: annotation for name, annotation in annotations.items() if annotation is not signature.empty
    }


def _warn_in_loop(message: str) -> None:
    """Warns the caller's caller if an event loop is running on this thread."""
    if asyncio._get_running_loop() is not None:
        warnings.warn(message, TicketWarning, stacklevel=3)
