"""What is held, be it one lock or several: how it is renewed, given back and lost."""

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
from ._calls import ask, ask_sync, call_back
from ._errors import TicketError, TicketInvalidInput, TicketWarning, error_of
from ._greenlets import start_soon
from ._kept import Kept
from ._ticketing import Failure, Held, Keeping
from ._types import Grant, Seconds

logger = logging.getLogger("ticketing")

H = TypeVar("H", bound="Holding")


class Holding:
    """What `Ticket` and `Tickets` have in common."""

    __slots__ = ("__weakref__", "_failure", "_held", "_is_in_task", "_keeping", "_kept", "_on_lost", "_raise_on_release_error")

    _held: Held
    _failure: Failure | None
    """That its lease was over when somebody wanted to begin with it."""

    _on_lost: Callable[[], object] | None
    """Here, and nowhere else: it may lead to the ticket, and must not keep that alive."""

    def __init__(self, held: Held, raise_on_release_error: bool = False) -> None:
        self._held = held
        self._keeping: Keeping | None = None
        #: It keeps this alive, and not the other way round.
        self._kept: weakref.ref[Kept] | None = None
        self._on_lost = None
        self._failure = None
        self._is_in_task = False
        self._raise_on_release_error = raise_on_release_error

    @classmethod
    def _of(cls: type[H], held: Held, raise_on_release_error: bool = False) -> H:
        """The ticket for a caller who has control again, unless that took too much of the lease."""
        failure = held.check_lease()
        if failure is not None:
            raise error_of(failure)
        return cls(held, raise_on_release_error)

    def _is_left_in_task(self) -> None:
        """Nobody has it yet, and its lease may end before anybody does."""
        self._is_in_task = True

    def _is_taken(self) -> None:
        """Somebody begins to use it. It must not begin after its end."""
        if self._is_in_task:
            self._must_last()
            self._is_in_task = False

    def _must_last(self) -> None:
        if self._held.is_here() and not self._held.remaining():
            self._failure = self._held.check_lease()
        if self._failure is not None:
            raise error_of(self._failure)

    def _enter(self: H) -> H:
        """A block begins: nobody may enter it without the lock."""
        self._must_last()
        if not self._held.is_here():
            raise error_of(self._held.why_gone())
        self._is_in_task = False
        return self

    def _wanted(self) -> str | list[str]:
        """What `broker.lock` takes for the same."""
        raise NotImplementedError

    def _data(self) -> str:
        """As `repr` shows it."""
        raise NotImplementedError

    def _name(self) -> str:
        return name_of(self._wanted())

    @property
    def domain(self) -> str | None:
        """The fencing domain within which tokens compare, 32 hexadecimal digits, where the server named one."""
        return self._held.domain

    def remaining(self) -> float:
        """How many seconds are surely left of the lease; 0 if nothing is, or if it was released.

        Counted from before the request left, less half a percent for the drift
        of two clocks, on a clock that goes on while the machine sleeps (Linux).
        """
        return self._held.remaining()

    async def renew(self, lease: Seconds) -> None:
        """Asks for a lease that lasts `lease` seconds from now on, 1 to 250; the token stays.

        `remaining` tells what came of it. It never becomes less by that, and less than was
        asked for is left where the lock comes to the longest time for which the server
        lets it be held (its `--max-hold`, a day). Tried for up to 5 s, over every
        connection that can serve. For work of unknown length there is `keep`.

        If it fails, the lease ends as before. Raises:

        - `TicketNotHeld`: it is over already, and somebody else may have the lock
        - `TicketNotConnected`: no answer came within 5 s
        - `TicketBusy`: the server renews it no further, or not yet
        - `TicketUnsupported`: the server is of an older version
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, and the errors of
          configuration

        >>> async def sell(broker: "TicketBroker") -> None:
        ...     async with broker.lock("seat:12", lease=10) as ticket:
        ...         await ticket.renew(60)
        ...         print(f"{ticket.remaining():.0f} s left")
        """
        await ask(self._held.renew, lease)

    def renew_sync(self, lease: Seconds) -> None:
        """Like `renew`, for threads."""
        ask_sync(self._held.renew, lease)

    def keep(self, up_to: Seconds, on_lost: Callable[[], object] | None = None) -> Kept:
        """Has the lease renewed until the ticket is released, detached or dropped, for at most `up_to` seconds.

        That goes on beside the interpreter, so a busy program does not lose its lock, and
        a dead one does. For a block there is `broker.lock(…, keep=…)`.

        What it returns tells if the lock is lost in spite of it, while there is time to
        stop. `on_lost` is called then, once, if the ticket is still there: by the event
        loop that runs here and now, or else on a thread of its own. What it raises is
        logged.

        Raises `TicketUnsupported` if the server renews no leases, `TicketInvalidInput` if
        the ticket is kept already, `TicketNotHeld` if it was released or detached before,
        and `TicketClosed`.

        >>> async def report(broker: "TicketBroker", write: "asyncio.Task[None]") -> None:
        ...     async with await broker.acquire("report") as ticket:
        ...         ticket.keep(6 * 3600, on_lost=write.cancel)
        ...         await write
        """
        if on_lost is not None and (not callable(on_lost) or inspect.iscoroutinefunction(on_lost)):
            raise TypeError(f"on_lost must be a plain function, not {on_lost!r}; a coroutine can await `lost()`")
        self._is_taken()
        keeping = self._held.keep(up_to)
        if isinstance(keeping, Failure):
            raise error_of(keeping)
        self._keeping = keeping
        if on_lost is not None:
            self._on_lost = on_lost
            call_back(keeping.lost, functools.partial(_tell_lost, weakref.ref(self)))
        return self.kept

    @property
    def kept(self) -> Kept:
        """What `keep` has returned, also for a block that began with `broker.lock(…, keep=…)`.

        Raises `TicketInvalidInput` if the lock is not kept.
        """
        if self._keeping is None:
            message = f"{self._name()} is not kept: call `keep`, or write `broker.lock(…, keep=…)`"
            raise TicketInvalidInput(message, key=self._held.key, token=self._held.token)
        kept = None if self._kept is None else self._kept()
        if kept is None:
            kept = Kept(self, self._keeping)
            self._kept = weakref.ref(kept)
        return kept

    async def release(self) -> None:
        """Gives the lock back, and says whether it was still held.

        Tried for up to 5 s, over every connection that can serve. If the task is
        cancelled meanwhile, the release goes on in the background.

        Raises `TicketNotHeld` if the lease had run out (somebody else may have
        had the lock since), and `TicketReleaseUnconfirmed` if no word came.
        """
        await ask(self._held.release)

    def release_sync(self) -> None:
        """Like `release`, for threads."""
        ask_sync(self._held.release)

    def _detach(self) -> list[Grant]:
        self._is_taken()
        grants = self._held.detach()
        if grants is None:
            raise error_of(self._held.why_gone())
        return [Grant(*grant) for grant in grants]

    async def __aenter__(self: H) -> H:
        return self._enter()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._held.is_here():
            return
        try:
            await self.release()
        except TicketError as failure:
            self._tell(failure, error)

    def __enter__(self: H) -> H:
        return self._enter()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if not self._held.is_here():
            return
        try:
            self.release_sync()
        except TicketError as failure:
            self._tell(failure, error)

    def _tell(self, failure: TicketError, error: BaseException | None) -> None:
        """Tells that the release at the end of a block failed: what the block did stands."""
        if error is not None:
            logger.warning("while %s was on its way: %s", type(error).__name__, failure)
        elif self._raise_on_release_error:
            raise failure
        else:
            logger.warning("at the end of a block: %s", failure)

    def __repr__(self) -> str:
        state = f"{self.remaining():.1f} s left" if self._held.is_here() else "not held here"
        return f"<{type(self).__name__} {self._data()} {state}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{type(self).__name__} cannot be pickled; hand on what detach() gives, which is plain data")

    def __del__(self, _warn: Any = warnings.warn) -> None:
        # Without one its arguments were wrong.
        held: Held | None = getattr(self, "_held", None)
        if held is None or not held.is_here():
            return
        shown = repr(self)
        # First of all: where a warning is an error, its traceback keeps this alive.
        self._held.let_go()
        if is_thrown_away(inspect.currentframe()):
            _warn(
                f"{self._name()} is given back at once, since nothing keeps its ticket: write {block_of(self._wanted())} "
                "around what needs the lock",
                TicketWarning,
                stacklevel=2,
            )
        else:
            _warn(f"{shown} was never released", ResourceWarning, source=self, stacklevel=2)


def _tell_lost(reference: weakref.ref[Holding]) -> None:
    """Its lock is over. If that was lost, and nobody has given it back since, the one is told who wanted to be."""
    ticket = None if _exit.is_ending() else reference()
    if ticket is None or ticket._on_lost is None or not ticket._held.is_here() or not ticket.kept.is_lost():
        return
    if asyncio._get_running_loop() is None:
        # Other locks may be lost at the same moment, whose turn must not wait for this one's start or end.
        start_soon("ticketing-lost", _call_on_lost, ticket, ticket._on_lost)
    else:
        _call_on_lost(ticket, ticket._on_lost)


def _call_on_lost(ticket: Holding, on_lost: Callable[[], object]) -> None:
    try:
        on_lost()
    except BaseException as error:
        if not isinstance(error, Exception) and asyncio._get_running_loop() is not None:
            # It ends the loop, as from any other callback. A thread of ours goes on.
            raise
        logger.exception("%s is lost, and its on_lost failed", ticket._name())


def name_of(wanted: str | list[str]) -> str:
    """What messages call one lock, or several."""
    return f"the set of locks {', '.join(map(repr, wanted))}" if isinstance(wanted, list) else f"lock {wanted!r}"


def block_of(wanted: str | list[str]) -> str:
    """How a block is written that holds them."""
    return f"`with broker.lock({wanted!r}):` (`async with` in a coroutine)"


def is_thrown_away(finalizer: FrameType | None) -> bool:
    """Whether no variable ever had what is finalized: it was a statement, or a condition, by itself.

    That is told by the instruction that dropped it. A variable that ends, or gets another value,
    does so by others.
    """
    frame = finalizer and finalizer.f_back
    if frame is None:
        return False
    instruction = opcode.opname[frame.f_code.co_code[frame.f_lasti]]
    return instruction in ("POP_TOP", "TO_BOOL") or instruction.startswith("POP_JUMP")
