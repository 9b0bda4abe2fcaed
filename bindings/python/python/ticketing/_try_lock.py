"""Blocks and functions that are skipped if their lock is held."""

import enum
import functools
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Final, overload

from ._call_site import call_site, is_discarded
from ._errors import TicketNotHeld, TicketTimeout
from ._keys import describe_keys
from ._lock import HoldBase, Lock, Locks
from ._misuse import warn_discarded
from ._scope import guarded_exit
from ._ticket import Ticket, Tickets
from ._ticketing import Scope


class Skipped(enum.Enum):
    """The type of `SKIPPED`, which a function under `try_hold` returns if it did not run."""

    SKIPPED = "skipped"

    def __bool__(self) -> bool:
        return False


SKIPPED: Final = Skipped.SKIPPED


class Attempt[H: Ticket | Tickets = Ticket]:
    """The outcome of entering a `try_hold` block. It is true if the lock was acquired."""

    __slots__ = ("_is_checked", "_keys", "_ticket")

    def __init__(self, keys: str | list[str]) -> None:
        self._keys = keys
        self._ticket: H | None = None
        self._is_checked = False

    @property
    def skipped(self) -> bool:
        """Whether the lock was not available, in which case the block must not do the protected work."""
        self._is_checked = True
        return self._ticket is None

    @property
    def ticket(self) -> H:
        """The `Ticket`, or the `Tickets` for a list of keys. Raises `TicketNotHeld` if the attempt was skipped."""
        self._is_checked = True
        if self._ticket is None:
            key = self._keys if isinstance(self._keys, str) else min(self._keys)
            raise TicketNotHeld(f"{describe_keys(self._keys)} was not acquired: check `skipped` first", key=key)
        return self._ticket

    def __bool__(self) -> bool:
        return not self.skipped


class _Contended(Exception):
    """Never leaves this module, so it cannot be confused with the timeout of a nested lock."""


class _Skippable[H: Ticket | Tickets](HoldBase[H]):
    """The lock inside a `TryLock`."""

    __slots__ = ()

    def _acquire_sync(self) -> H:
        try:
            return super()._acquire_sync()
        except TicketTimeout:
            raise _Contended from None

    async def __aenter__(self) -> H:
        try:
            return await super().__aenter__()
        except TicketTimeout:
            raise _Contended from None


class SkippableLock(_Skippable[Ticket], Lock):
    __slots__ = ()


class SkippableLocks(_Skippable[Tickets], Locks):
    __slots__ = ()


class TryLock[H: Ticket | Tickets = Ticket]:
    """Like `Lock`, but reports contention as a result. Returned by `TicketBroker.try_hold`.

    A decorated function does not run, and returns `SKIPPED`. Python cannot skip the body of a
    `with`, so a block receives an `Attempt`. A block that does not check it raises `TypeError` at its exit,
    even if the lock was acquired, so that a test finds the mistake. Test the attempt before any other condition,
    because `if enabled and attempt:` does not check it when `enabled` is false.

    >>> def refresh(broker: "TicketBroker") -> None:
    ...     with broker.try_hold("refresh") as attempt:
    ...         if not attempt.skipped:
    ...             print("write with the token", attempt.ticket.token)
    """

    __slots__ = ("_attempt", "_lock", "_origin", "_permit")

    def __init__(self, lock: HoldBase[H]) -> None:
        lock._validate()
        self._lock = lock
        self._origin = call_site()
        self._attempt: Attempt[H] | None = None
        #: As in `Lock`, but a skipped block also takes it. Its exit would otherwise release the ticket of a concurrent one.
        self._permit = [None]

    def __del__(self) -> None:
        # The validation, or an exception from a signal handler, can end `__init__` early.
        if is_discarded(getattr(self, "_origin", None)):
            warn_discarded(self._lock._keys, "was never acquired", "try_hold({!r}) as attempt")

    def __bool__(self) -> bool:
        self._origin = None
        remedy = "use `with broker.try_hold(…) as attempt:`, and test `attempt`"
        raise TypeError(f"try_hold() alone acquires nothing: {remedy}")

    def __enter__(self) -> Attempt[H]:
        attempt = self._start()
        try:
            attempt._ticket = self._lock.__enter__()
        except _Contended:
            pass
        except BaseException:
            self._finish()
            raise
        return attempt

    @guarded_exit("self._lock._ticket")
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        if (attempt := self._finish()) is not None and attempt._ticket is not None:
            self._lock._take_ticket()
            attempt._ticket._exit_sync(scope, error, True)
        self._require_check(attempt, error)

    async def __aenter__(self) -> Attempt[H]:
        attempt = self._start()
        try:
            attempt._ticket = await self._lock.__aenter__()
        except _Contended:
            pass
        except BaseException:
            self._finish()
            raise
        return attempt

    @guarded_exit("self._lock._ticket")
    async def __aexit__(self, scope: Scope, error: BaseException | None) -> None:
        if (attempt := self._finish()) is not None and attempt._ticket is not None:
            await self._lock._exit(scope, error)
        self._require_check(attempt, error)

    def _abort(self, ticket: H | None, scope: Scope) -> None:
        self._lock._abort(ticket, scope)
        self._finish()

    def _start(self) -> Attempt[H]:
        self._origin = None
        keys = self._lock._keys
        attempt: Attempt[H] = Attempt([str(key) for key in keys] if self._lock._result_type is Tickets else str(keys))
        try:
            del self._permit[0]
        except IndexError:
            raise RuntimeError(f"try_hold({attempt._keys!r}) is already in use; call it again for a new one") from None
        self._attempt = attempt
        return attempt

    def _finish(self) -> Attempt[H] | None:
        if (attempt := self._attempt) is not None:
            self._attempt = None
            self._permit.append(None)
        return attempt

    def _require_check(self, attempt: Attempt[H] | None, error: BaseException | None) -> None:
        if error is None and attempt is not None and not attempt._is_checked:
            remedy = (
                "add `as attempt`, and check `attempt.skipped` on every path; "
                "in a condition with `and` or `or`, test the attempt first, as in `if attempt and enabled:`"
            )
            raise TypeError(f"the block of try_hold({attempt._keys!r}) also runs without the lock: {remedy}")

    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[H, P], Coroutine[Any, Any, R]], /
    ) -> Callable[P, Coroutine[Any, Any, R | Skipped]]: ...

    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[H, P], R], /) -> Callable[P, R | Skipped]: ...

    def __call__(self, function: Callable[..., Any], /) -> Callable[..., Any]:
        self._origin = None
        locked: Callable[..., Any] = self._lock(function)

        def call(*args: Any, **kwargs: Any) -> Any:
            try:
                return locked(*args, **kwargs)
            except _Contended:
                return SKIPPED

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            try:
                return await locked(*args, **kwargs)
            except _Contended:
                return SKIPPED

        return functools.update_wrapper(call_async if inspect.iscoroutinefunction(function) else call, locked)
