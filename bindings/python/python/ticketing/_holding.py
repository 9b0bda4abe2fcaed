"""Renewal, release and loss of held locks, shared by `Ticket` and `Tickets`."""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import opcode
import warnings
import weakref
from collections.abc import Callable
from types import FrameType
from typing import Any, NoReturn, TypeVar

from . import _exit
from ._calls import on_completion, run_call, run_call_sync
from ._errors import TicketError, TicketInvalidInput, TicketWarning, to_exception
from ._greenlets import start_soon
from ._kept import Kept
from ._ticketing import Failure, Held, Keeping
from ._types import Grant, Seconds

logger = logging.getLogger("ticketing")

H = TypeVar("H", bound="TicketBase")


class TicketBase:
    """Base class of `Ticket` and `Tickets`."""

    __slots__ = (
        "__weakref__",
        "_failure",
        "_held",
        "_is_in_task",
        "_keeping",
        "_kept",
        "_on_lost",
        "_raise_on_release_error",
    )

    _held: Held
    _failure: Failure | None
    """Set if the lease had already expired when the ticket was about to be used."""

    _on_lost: Callable[[], object] | None
    """Stored only here: the callback may reference the ticket, and must not keep it alive."""

    def __init__(self, held: Held, raise_on_release_error: bool = False) -> None:
        self._held = held
        self._keeping: Keeping | None = None
        #: Weak, because `Kept` holds a strong reference to this ticket.
        self._kept: weakref.ref[Kept] | None = None
        self._on_lost = None
        self._failure = None
        self._is_in_task = False
        self._raise_on_release_error = raise_on_release_error

    @classmethod
    def _from_held(cls: type[H], held: Held, raise_on_release_error: bool = False) -> H:
        """Creates the ticket when the caller resumes. Raises if too little of the lease is left by then."""
        failure = held.check_lease()
        if failure is not None:
            raise to_exception(failure)
        return cls(held, raise_on_release_error)

    def _mark_in_task(self) -> None:
        """Marks the ticket as a task result, whose lease may expire before the task is awaited."""
        self._is_in_task = True

    def _claim(self) -> None:
        """On the first use of a task result, raises if its lease has expired."""
        if self._is_in_task:
            self._check_not_expired()
            self._is_in_task = False

    def _check_not_expired(self) -> None:
        if self._held.is_here() and not self._held.remaining():
            self._failure = self._held.check_lease()
        if self._failure is not None:
            raise to_exception(self._failure)

    def _enter(self: H) -> H:
        """Enters a block, or raises if the lock is no longer held."""
        self._check_not_expired()
        if not self._held.is_here():
            raise to_exception(self._held.why_gone())
        self._is_in_task = False
        return self

    def _keys(self) -> str | list[str]:
        """Returns the key or keys, in the form that `broker.lock` accepts."""
        raise NotImplementedError

    def _repr_fields(self) -> str:
        """Formats the fields for `repr`."""
        raise NotImplementedError

    def _describe(self) -> str:
        return describe_keys(self._keys())

    @property
    def domain(self) -> str | None:
        """The fencing domain (32 hexadecimal digits) in which tokens are comparable, if the server reported one."""
        return self._held.domain

    def remaining(self) -> float:
        """Returns a lower bound on the remaining lease in seconds; 0 if it has expired or was released.

        The lease is measured from before the request was sent, minus 0.5% for clock
        drift. On Linux, the clock keeps running while the machine is suspended.
        """
        return self._held.remaining()

    async def renew(self, lease: Seconds) -> None:
        """Extends the lease to `lease` seconds from now (1 to 250). The token does not change.

        `remaining` reports the result. A renewal never shortens the lease. It grants less
        than requested if the lock reaches the server's maximum hold time (`--max-hold`, one
        day by default). The client retries for up to 5 s on every usable connection. For
        work of unknown duration, use `keep`.

        If the renewal fails, the previous expiry stands. Raises:

        - `TicketNotHeld`: the lease has expired, and another client may hold the lock
        - `TicketNotConnected`: no response within 5 s
        - `TicketBusy`: the server will not extend the lease further, or cannot renew yet
        - `TicketUnsupported`: the server is too old to support renewal
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, and the
          configuration errors

        >>> async def sell(broker: "TicketBroker") -> None:
        ...     async with broker.lock("seat:12", lease=10) as ticket:
        ...         await ticket.renew(60)
        ...         print(f"{ticket.remaining():.0f} s left")
        """
        await run_call(self._held.renew, lease)

    def renew_sync(self, lease: Seconds) -> None:
        """Blocking variant of `renew`."""
        run_call_sync(self._held.renew, lease)

    def keep(self, up_to: Seconds, on_lost: Callable[[], object] | None = None) -> Kept:
        """Auto-renews the lease until the ticket is released, detached or dropped, for at most `up_to` seconds.

        Renewal runs outside the interpreter, so a busy program keeps its lock and a dead
        one loses it. For a block, use `broker.lock(…, keep=…)`.

        If the lock is lost anyway, the returned `Kept` reports it while there is still time
        to stop. `on_lost` is then called once, if the ticket still exists. It runs on the
        event loop that called `keep`, or on its own thread if there was none. Exceptions
        from it are logged.

        Raises `TicketUnsupported` if the server does not support renewal, `TicketInvalidInput`
        if the ticket is already auto-renewed, `TicketNotHeld` if it was already released or
        detached, and `TicketClosed`.

        >>> async def report(broker: "TicketBroker", write: "asyncio.Task[None]") -> None:
        ...     async with await broker.acquire("report") as ticket:
        ...         ticket.keep(6 * 3600, on_lost=write.cancel)
        ...         await write
        """
        if on_lost is not None and (not callable(on_lost) or inspect.iscoroutinefunction(on_lost)):
            raise TypeError(f"on_lost must be a synchronous callable, not {on_lost!r}; in a coroutine, await `lost()`")
        self._claim()
        keeping = self._held.keep(up_to)
        if isinstance(keeping, Failure):
            raise to_exception(keeping)
        self._keeping = keeping
        if on_lost is not None:
            self._on_lost = on_lost
            on_completion(keeping.lost, functools.partial(_notify_lost, weakref.ref(self)))
        return self.kept

    @property
    def kept(self) -> Kept:
        """The `Kept` that `keep` returned. Also available in a `broker.lock(…, keep=…)` block.

        Raises `TicketInvalidInput` if the lock is not auto-renewed.
        """
        if self._keeping is None:
            message = f"{self._describe()} is not auto-renewed: call `keep`, or use `broker.lock(…, keep=…)`"
            raise TicketInvalidInput(message, key=self._held.key, token=self._held.token)
        kept = None if self._kept is None else self._kept()
        if kept is None:
            kept = Kept(self, self._keeping)
            self._kept = weakref.ref(kept)
        return kept

    async def release(self) -> None:
        """Releases the lock, and raises if it was no longer held.

        The client retries for up to 5 s on every usable connection. If the task is
        cancelled, the release continues in the background.

        Raises `TicketNotHeld` if the lease had expired (another client may have acquired
        the lock since), and `TicketReleaseUnconfirmed` if no response arrived.
        """
        await run_call(self._held.release)

    def release_sync(self) -> None:
        """Blocking variant of `release`."""
        run_call_sync(self._held.release)

    def _detach(self) -> list[Grant]:
        self._claim()
        grants = self._held.detach()
        if grants is None:
            raise to_exception(self._held.why_gone())
        return [Grant(*grant) for grant in grants]

    async def __aenter__(self: H) -> H:
        return self._enter()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._held.is_here():
            return
        try:
            await self.release()
        except TicketError as failure:
            self._report_release_failure(failure, error)

    def __enter__(self: H) -> H:
        return self._enter()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._held.is_here():
            return
        try:
            self.release_sync()
        except TicketError as failure:
            self._report_release_failure(failure, error)

    def _report_release_failure(self, failure: TicketError, error: BaseException | None) -> None:
        """Reports a failed release on block exit, without masking an exception from the block."""
        if error is not None:
            logger.warning("release failed while %s was propagating: %s", type(error).__name__, failure)
        elif self._raise_on_release_error:
            raise failure
        else:
            logger.warning("release failed on block exit: %s", failure)

    def __repr__(self) -> str:
        state = f"{self.remaining():.1f} s left" if self._held.is_here() else "not held here"
        return f"<{type(self).__name__} {self._repr_fields()} {state}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{type(self).__name__} cannot be pickled; pickle the result of detach() instead")

    def __del__(self, _warn: Any = warnings.warn) -> None:
        # `_held` is unset if `__init__` was called with invalid arguments.
        held: Held | None = getattr(self, "_held", None)
        if held is None or not held.is_here():
            return
        description = repr(self)
        # Release first: if warnings are errors, the traceback keeps this ticket alive.
        self._held.let_go()
        if is_discarded(inspect.currentframe()):
            _warn(
                f"{self._describe()} was released immediately because its ticket was discarded: "
                f"use {with_statement(self._keys())} around the critical section",
                TicketWarning,
                stacklevel=2,
            )
        else:
            _warn(f"{description} was never released", ResourceWarning, source=self, stacklevel=2)


def _notify_lost(reference: weakref.ref[TicketBase]) -> None:
    """Runs when auto-renewal stops. Calls `on_lost` if the lock was lost and has not been released since."""
    ticket = None if _exit.is_exiting() else reference()
    if ticket is None or ticket._on_lost is None or not ticket._held.is_here() or not ticket.kept.is_lost():
        return
    if asyncio._get_running_loop() is None:
        # Several locks can be lost at once, and their callbacks must not wait for this one to start or finish.
        start_soon("ticketing-lost", _call_on_lost, ticket, ticket._on_lost)
    else:
        _call_on_lost(ticket, ticket._on_lost)


def _call_on_lost(ticket: TicketBase, on_lost: Callable[[], object]) -> None:
    try:
        on_lost()
    except BaseException as error:
        if not isinstance(error, Exception) and asyncio._get_running_loop() is not None:
            # Let it stop the loop, as it would from any other callback. On a thread it is only logged.
            raise
        logger.exception("%s was lost, and its on_lost callback failed", ticket._describe())


def describe_keys(keys: str | list[str]) -> str:
    """Describes one or more locks for use in a message."""
    return f"the set of locks {', '.join(map(repr, keys))}" if isinstance(keys, list) else f"lock {keys!r}"


def with_statement(keys: str | list[str]) -> str:
    """Formats the `with` statement that would hold these locks."""
    return f"`with broker.lock({keys!r}):` (`async with` in a coroutine)"


def is_discarded(finalizer: FrameType | None) -> bool:
    """Returns whether the object being finalized was a bare expression statement or condition.

    The bytecode instruction that dropped the last reference identifies these cases. A variable that
    goes out of scope or is reassigned drops its value through other instructions.
    """
    frame = finalizer and finalizer.f_back
    if frame is None:
        return False
    instruction = opcode.opname[frame.f_code.co_code[frame.f_lasti]]
    return instruction in ("POP_TOP", "TO_BOOL") or instruction.startswith("POP_JUMP")
