"""Context managers and decorators that hold one or more locks."""

import annotationlib
import asyncio
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Self, overload

from ._call_site import call_site, is_discarded
from ._calls import run, run_sync
from ._canceller import Canceller
from ._django_transaction import reject_open_transaction
from ._holder_threads import record_block
from ._holding import TicketBase
from ._inherited import enter_block
from ._keys import describe_keys, read_keys, to_key
from ._loop import loop_mailbox, require_loop
from ._misuse import HOLD_USAGE, is_generator_function, result_checker, warn_discarded, warn_in_loop, warn_of_template
from ._scope import guarded_exit
from ._stop import StopEvent
from ._telemetry import subscribers
from ._ticket import Ticket, Tickets
from ._ticketing import Client, Request, Scope, check_acquire, to_secs
from ._types import Options
from ._unawaited import acquiring


class LockBase[H: TicketBase]:
    """Base class of `Lock`, `Locks` and `Campaign`. `H` is the ticket."""

    __slots__ = ("_canceller", "_client", "_keys", "_options", "_origin", "_permit", "_stop", "_ticket")

    _result_type: type[H]

    def __init__(self, client: Client, keys: Any = None, options: Any = None, stop: object = None) -> None:
        # The defaults let `Lock(broker, key)` reach this check.
        if type(client) is not Client:
            raise TypeError(f"{type(self).__name__} cannot be created directly: use a method of TicketBroker")
        if stop is not None and not isinstance(stop, StopEvent):
            raise TypeError(f"stop must be a ticketing.StopEvent, not {type(stop).__name__}")
        if "keep" in options:
            to_secs("keep", options["keep"])
        self._stop = stop
        self._client = client
        #: Lazy strings are evaluated for each acquire, because a decorator is applied at import time.
        self._keys: Any = read_keys(keys) if self._result_type is Tickets else keys
        self._options: Options = options
        self._ticket: H | None = None
        self._canceller: Canceller | None = None
        #: Empty while this object is in use. `del` is atomic, cheaper than a mutex, and runs no signal handler.
        self._permit = [None]
        #: The call that created this object, until it is used.
        self._origin = call_site()

    def __copy__(self) -> Self:
        """Returns an unused lock with the same settings."""
        self._origin = None
        return type(self)(self._client, self._keys, self._options, self._stop)

    def __bool__(self) -> bool:
        self._origin = None
        raise TypeError(f"this call alone acquires nothing: use `with broker.{self._usage().format(self._keys)}:`")

    def __del__(self) -> None:
        try:
            origin = self._origin
        except AttributeError:
            # `__init__` rejected an argument.
            return
        if origin is not None and is_discarded(origin):
            warn_discarded(self._keys, "was never acquired", self._usage())

    def _request(self) -> Request:
        raise NotImplementedError

    def _usage(self) -> str:
        return HOLD_USAGE

    def _mark_in_use(self) -> None:
        """The acquire counts as use, because two concurrent blocks would release each other's ticket."""
        self._origin = None
        try:
            del self._permit[0]
        except IndexError:
            remedy = f"call {self._usage().format(self._keys)} for each block"
            raise RuntimeError(f"{self!r} is already in use; {remedy}") from None

    async def __aenter__(self) -> H:
        self._mark_in_use()
        stop, handle = self._stop, None
        try:
            loop = require_loop()
            mailbox = loop_mailbox(loop)
            if stop is not None or subscribers:
                handle = await (run if stop is None else stop._run)(self._request)
            else:
                # Like `run`, whose coroutine would slow down every block.
                future, call, tag = mailbox.start(loop, self._request())
                try:
                    await future
                    while (result := call.claim()) is ...:
                        await mailbox.wait_again(loop, tag)
                except BaseException:
                    mailbox.withdraw(call, tag)
                    raise
                handle = result
            handle.enter()
            ticket = self._result_type(handle, self._client, True)
            ticket._own_workers()
            if stop is not None:
                stop._add_block(ticket)
            self._canceller = Canceller(asyncio.current_task(loop), ticket, mailbox, True)
        except BaseException:
            if handle is not None:
                handle.abandon()
            self._permit.append(None)
            raise
        self._ticket = ticket
        return ticket

    async def _exit(self, scope: Scope, error: BaseException | None) -> None:
        ticket, canceller = self._ticket, self._canceller
        if ticket is None:
            return
        is_cancelled = canceller is not None and canceller.finish() and isinstance(error, asyncio.CancelledError)
        self._ticket = self._canceller = None
        self._permit.append(None)
        if error is not None:
            outcome = ticket._handle.cancel(describe_keys(ticket._keys())) if is_cancelled else None
            try:
                await ticket._exit(scope, error, True)
                if outcome is not None:
                    raise outcome from error
            finally:
                # Its traceback refers to this frame.
                del outcome
        elif end := ticket._end_block(scope, False, True):
            # Like `_exit`, whose coroutine would slow down every block.
            await run(end)

    @guarded_exit("self._ticket")
    @inspect.markcoroutinefunction
    def __aexit__(self, scope: Scope, error: BaseException | None) -> Coroutine[Any, Any, None]:
        # An `await` here would cost every block another coroutine.
        return self._exit(scope, error)

    def _acquire_sync(self) -> H:
        handle = (run_sync if self._stop is None else self._stop._run_sync)(self._request)
        try:
            handle.enter()
            ticket = self._result_type(handle, self._client, True)
            if self._stop is not None:
                self._stop._add_block(ticket)
            enter_block(ticket)
        except BaseException:
            handle.abandon()
            raise
        return ticket

    def __enter__(self) -> H:
        self._mark_in_use()
        ticket = None
        try:
            warn_in_loop("`with`", "use `async with`")
            ticket = self._acquire_sync()
            ticket._watch_abandoned_workers()
        except BaseException:
            if ticket is not None:
                ticket._handle.abandon()
            self._permit.append(None)
            raise
        self._ticket = ticket
        return ticket

    @guarded_exit("self._ticket")
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        if (ticket := self._take_ticket()) is not None:
            ticket._exit_sync(scope, error, True)

    def _take_ticket(self) -> H | None:
        """Makes this object available for another block."""
        if (ticket := self._ticket) is not None:
            self._ticket = self._canceller = None
            self._permit.append(None)
        return ticket

    def _abort(self, ticket: H | None, scope: Scope) -> None:
        if ticket is None:
            return
        if self._ticket is ticket:
            if self._canceller is not None:
                self._canceller.finish()
            self._take_ticket()
        ticket._fail_in_background(scope, True)

    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[H, P], Coroutine[Any, Any, R]], /
    ) -> Callable[P, Coroutine[Any, Any, R]]: ...

    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[H, P], R], /) -> Callable[P, R]: ...

    def __call__(self, function: Callable[..., Any], /) -> Callable[..., Any]:
        self._origin = None
        if is_generator_function(function):
            raise TypeError(
                f"{function!r} is a generator function: its body would run after the release; use `with` inside it"
            )
        for outer in (classmethod, staticmethod):
            if isinstance(function, outer):
                raise TypeError(f"place the lock decorator below @{outer.__name__}, directly above the function")
        signature = _signature_of(function)
        if signature:
            _check_ticket_is_first(function, *signature.parameters)
        check_result = result_checker(function)
        warn_of_template(self._keys, signature.parameters if signature else ())
        wrapper: Callable[..., Any]
        if inspect.iscoroutinefunction(function):

            async def locked_async(*args: Any, **kwargs: Any) -> Any:
                async with self.__copy__() as ticket:
                    result = await function(ticket, *args, **kwargs)
                    check_result(result)
                    return result

            wrapper = locked_async
        else:
            name = repr(function)

            def locked(*args: Any, **kwargs: Any) -> Any:
                warn_in_loop(name, "make it `async`")
                with _CallBlock(self) as ticket:
                    result = function(ticket, *args, **kwargs)
                    check_result(result)
                    return result

            wrapper = locked
        functools.update_wrapper(wrapper, function)
        if signature:
            _hide_ticket_parameter(wrapper, signature)
        return wrapper

    def __repr__(self) -> str:
        return f"<{type(self).__name__} key={self._keys!r}>"


class _CallBlock[H: TicketBase]:
    """The block around one call of a decorated `def`. Concurrent calls share the `Lock`."""

    __slots__ = ("_lock", "_ticket")

    def __init__(self, lock: LockBase[H]) -> None:
        self._lock = lock

    def __enter__(self) -> H:
        self._ticket = self._lock._acquire_sync()
        return self._ticket

    @guarded_exit("self._ticket")
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        self._ticket._exit_sync(scope, error, True)

    def _abort(self, ticket: H, scope: Scope) -> None:
        ticket._fail_in_background(scope, True)


class HoldBase[H: TicketBase](LockBase[H]):
    """Base class of `Lock` and `Locks`, which also have an unscoped form."""

    __slots__ = ()

    def _acquire_sync(self) -> H:
        if "django.db" in sys.modules:
            reject_open_transaction()
        return super()._acquire_sync()

    @acquiring
    async def acquire(self) -> H:
        """Starts an unscoped hold, for a program that locks in one function and unlocks in another.

        It has the options and errors of `TicketBroker.hold`, so with `wait=0` a held key raises `TicketTimeout`.
        Each call returns a new ticket, which is auto-renewed until its `release`. Any thread, task or event loop may
        call that, and it raises `TicketNotHeld` after a loss. A `with ticket:` also releases on exit, and
        only logs a release that gets no response, for which `release` raises `TicketReleaseUnconfirmed`.
        In a forked child, both raise `TicketForked`, and the parent keeps the lock.

        No task is cancelled: check `ticket.should_stop()`, or use `ticket.on_lost`. `release` does not wait for
        threads or executor jobs, so finish the work first.

        Garbage collection does not end the hold, and neither does the end of its thread, task or loop. If it is never
        released, it lasts until `keep` or the server's `--max-hold`. `close` and the interpreter's exit request a stop,
        wait for `drain_timeout`, and then leave the lease to expire.

        A cancelled call holds nothing. However, a separate task or thread can complete after you stop waiting for it,
        as with `asyncio.gather`, `shield` or `to_thread`, and you must then release its result. To avoid that, await
        this call directly, with `deadline` for a time limit and a list for several keys.

        Without an `await`, the work would run unlocked. The call therefore raises `RuntimeError` if no event loop is
        running, and a truth test of its result raises `TypeError`.

        >>> async def start_import(broker: "TicketBroker") -> "Ticket":
        ...     return await broker.hold("import", keep=3600).acquire()
        >>> async def finish_import(ticket: "Ticket") -> None:
        ...     async with ticket:
        ...         print("commit with the token", ticket.token)
        """
        self._origin = None
        handle = await (run if self._stop is None else self._stop._run)(self._request)
        try:
            return self._register_unscoped(self._result_type(handle, self._client))
        except BaseException:
            handle.abandon()
            raise

    def acquire_sync(self) -> H:
        """Blocking variant of `acquire`.

        It may start inside Django's `atomic()`. A `release_sync` before the commit emits a `TicketWarning`.
        """
        self._origin = None
        warn_in_loop("`acquire_sync`", "await `acquire`")
        handle = (run_sync if self._stop is None else self._stop._run_sync)(self._request)
        try:
            return self._register_unscoped(self._result_type(handle, self._client))
        except BaseException:
            handle.abandon()
            raise

    def _register_unscoped(self, ticket: H) -> H:
        if self._stop is not None:
            self._stop._add_block(ticket)
        record_block(ticket._handle)
        return ticket

    def _validate(self) -> None:
        """Rejects invalid keys and options before the first acquire."""
        self._origin = None
        for key in self._keys if self._result_type is Tickets else [self._keys]:
            # A lazy string cannot be evaluated at import time.
            check_acquire(key if type(key) is str else "lazy", self._options)


class Lock(HoldBase[Ticket]):
    """Holds a lock around a block or a function. Returned by `TicketBroker.hold`.

    To lock and unlock separately, call its `acquire`.

    >>> async def sell(broker: "TicketBroker") -> None:
    ...     async with broker.hold("seat:12") as ticket:
    ...         print("write with the token", ticket.token)

    Without an event loop, use `with`. In a coroutine, `with` blocks the loop and emits
    a `TicketWarning`. As a decorator, it acquires the lock for each call and passes the
    ticket as the first argument, so that the function can fence its writes:

    >>> def nightly(broker: "TicketBroker") -> None:
    ...     @broker.hold("nightly-report", wait=0)
    ...     def report(ticket: "Ticket", title: str) -> None:
    ...         print(title, "with the token", ticket.token)
    ...
    ...     report("Sales")

    This also works with `async def`. The wrapper's signature omits the ticket, so place decorators that inspect
    signatures (FastAPI, click) above it. Name the first parameter `ticket`. In a method, or a function whose first
    argument a framework supplies, use `with` instead: the decorator raises `TypeError` if the parameter names show that
    the ticket is not first. Celery tasks have their own decorator, in `ticketing.celery`.

    The lock is released when the function returns. A generator function, or a `def` that returns a coroutine, would run
    later, so it raises `TypeError`. Any other returned generator, coroutine or unfinished future emits a `TicketWarning`.

    If a signal handler raises, as for Ctrl-C or a time limit, the block ends as after any other exception, even during its
    entry or exit. That requires a `with` statement directly on the lock or ticket, or a decorator. `contextlib.ExitStack`
    and `contextmanager` are Python code, which an exception can interrupt before it reaches the lock's exit.

    Each `with` block needs its own `Lock`. Sharing one between tasks or threads raises `RuntimeError`.

    Acquiring raises the same errors as `TicketBroker.acquire`. The lock is released on
    block exit, and the block's result or exception is preserved. An exception first causes a stop request,
    for work that the block has started. Unless the block itself raised, the exit raises `TicketNotHeld` after a loss.
    A release without a response is only logged.

    Check `ticket.should_stop()` between steps. It reports a stop request, after which the work
    may finish, and a loss, after which it must end. `ticket.loss_only` distinguishes them.

    The lease is auto-renewed while the block runs. Either signal
    also cancels the task of an `async with` block or a decorated `async def`, as
    `asyncio.timeout` does, and the block raises `TicketNotHeld`. A stop request cancels the task once. A loss
    cancels it every 0.1 to 1.6 s until the block ends, also in cleanup code.

    `TicketNotHeld` does not mean that nothing was written. A thread of the cancelled block can still commit until a
    later holder passes the fence, so make retries idempotent.

    If an async block is cancelled while its `asyncio.to_thread` or `run_in_executor` jobs are
    running, they get a stop request, and the lock is released when the last one returns.

    >>> async def report(broker: "TicketBroker", pages: list[str]) -> None:
    ...     async with broker.hold("report", keep=6 * 3600) as ticket:
    ...         for page in pages:
    ...             print("write the page with the token", ticket.token)
    ...             await asyncio.sleep(1)
    """

    __slots__ = ()
    _result_type = Ticket

    def _request(self) -> Request:
        key = self._keys
        return self._client.acquire(key if type(key) is str else to_key(key), self._options)


class Locks(HoldBase[Tickets]):
    """Holds multiple locks around a block or a function. Returned by `hold` for multiple keys.

    Behaves like `Lock`, with `Tickets` instead of a `Ticket`. The locks are acquired all
    or nothing, as by `TicketBroker.acquire_all`. An async block is cancelled as
    soon as one lock is lost, and all leases are left to expire.

    >>> async def transfer(broker: "TicketBroker") -> None:
    ...     async with broker.hold(["account:7", "account:12"]) as both:
    ...         print("write with the tokens", both.tokens["account:7"], both.tokens["account:12"])
    """

    __slots__ = ()
    _result_type = Tickets

    def _request(self) -> Request:
        return self._client.acquire_all([to_key(key, "each key") for key in self._keys], self._options)


def _signature_of(function: Callable[..., Any]) -> inspect.Signature | None:
    """Returns `None` for C functions that have no signature."""
    try:
        # Do not evaluate annotations, which may use names imported only for type checking.
        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    except (TypeError, ValueError):
        return None


def _check_ticket_is_first(function: object, /, first: str = "", second: str = "", *_: str) -> None:
    """Rejects a function that expects a bound argument first, which would be swapped with the ticket."""
    # The second name alone is not enough: in `def close(lock, ticket)`, it is the program's own kind of ticket.
    is_context = first in ("context", "ctx", "request", "this") and second in ("leadership", "ticket", "tickets")
    if first in ("self", "cls") or second and first.endswith("task") or is_context:
        raise TypeError(
            f"the lock decorator passes the ticket first, but the first parameter of {function!r} is `{first}`: "
            "name it `ticket`, or use `with` inside the function"
        )


def _hide_ticket_parameter(wrapper: Any, signature: inspect.Signature) -> None:
    """Removes the ticket from the wrapper's signature, which web frameworks inspect. Callers do not pass it."""
    parameters = list(signature.parameters.values())
    if parameters and parameters[0].kind is not inspect.Parameter.VAR_POSITIONAL:
        del parameters[0]
    wrapper.__signature__ = signature.replace(parameters=parameters)
    annotations = {parameter.name: parameter.annotation for parameter in parameters}
    annotations["return"] = signature.return_annotation
    wrapper.__annotations__ = {
        name: annotation for name, annotation in annotations.items() if annotation is not signature.empty
    }
