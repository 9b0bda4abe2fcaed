"""Runs a function during each term as the leader. The core campaigns, backs off and logs its failures."""

import asyncio
import concurrent.futures
import contextvars
import inspect
import threading
from collections.abc import Callable
from typing import Any

from ._calls import hub_mailbox, run, submit_sync, wait
from ._canceller import Canceller
from ._election import Leadership
from ._errors import TicketClientCapacity, TicketError, TicketNotHeld, TicketTimeout
from ._greenlets import forward_exit, is_spawned_by, patched_gevent, running_hub, start_thread
from ._interruptible import interruptibly
from ._log import logger
from ._loop import loop_mailbox, running_loop
from ._misuse import is_generator_function, result_checker
from ._process import current_process
from ._scope import guarded_exit
from ._ticketing import Client, Scope, fork_generation, to_secs
from ._types import Options, Seconds
from ._unawaited import needs_loop
from ._workers import track_anyio_workers

#: The term whose function is running in this context.
_current: contextvars.ContextVar[Leadership | None] = contextvars.ContextVar("ticketing.term", default=None)


class Elector:
    """Campaigns in the background, and calls a function during each term. Returned by `TicketBroker.elector`.

    An `async def` runs in a task, which a stop request or a loss cancels. Any other function
    runs on a daemon thread, and must return when `Leadership.should_stop` is true. When the
    function returns or raises, the elector signals any remaining work, resigns and campaigns again.
    Exceptions are logged. Two calls never overlap, nor do their `asyncio.to_thread` workers.
    A `gevent.Timeout` is logged too. `sys.exit()` on the function's thread ends only the term, except under gevent.

    To end a term from within, call `Leadership.step_down`. `stop` would deadlock on a thread that the function
    waits for.

    `async with` and `with` call `start` and `stop`, without a timeout. For a bounded shutdown, call `start` and
    close the client. A started elector is not garbage-collected.

    >>> def schedule(leadership: "Leadership") -> None:
    ...     while not leadership.wait_for_stop_sync(timeout=1):
    ...         print("start the due jobs with the token", leadership.token)
    >>> def serve(broker: "TicketBroker", shutdown: "StopEvent") -> None:
    ...     with broker.elector("scheduler", "10.0.0.5:8080", schedule):
    ...         shutdown.wait()
    """

    def __init__(
        self, client: Client, name: str, value: str, function: Callable[[Leadership], Any], options: Options
    ) -> None:
        if not callable(function) or is_generator_function(function):
            raise TypeError(f"function must be a `def` or an `async def` without `yield`, not {function!r}")
        # In a forked child, this subscribes to the log before the client starts.
        current_process()
        self._generation = fork_generation()
        # Referenced so that the client is closed at interpreter exit.
        self._client = client
        self._candidate = client.elector(name, value, options)
        self._name = name
        self._function: Callable[[Leadership], Any] = function
        self._check_result = result_checker(function)
        self._task: asyncio.Task[None] | None = None
        self._greenlet: object = None
        self._term: Leadership | None = None
        self._function_task: asyncio.Task[None] | None = None
        #: Running from `start` until the last term has ended.
        self._activity: concurrent.futures.Future[None] = concurrent.futures.Future()

    @property
    def token(self) -> int | None:
        """The fencing token of the current term, or `None` unless this candidate is the leader."""
        return self._candidate.token()

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is the leader. The result can be outdated, so fence writes with the token."""
        return self.token is not None

    def start(self) -> None:
        """Starts to campaign, and returns immediately. An `async def` runs on the current event loop.

        Raises `TicketInvalidInput` if the elector was already started or stopped, `TicketClosed`,
        and `RuntimeError` if the function needs an event loop and none is running. After
        `TicketClientCapacity` (no free thread or descriptor), the call can be repeated.
        """
        is_async = any(map(inspect.iscoroutinefunction, (self._function, type(self._function).__call__)))
        if is_async and running_loop() is None:
            raise RuntimeError(f"{self!r} has an async function: call `start` from a coroutine that runs on asyncio")
        # The mailbox and the thread come first: an elector starts only once, and must not depend on a later allocation.
        if is_async:
            loop_mailbox(asyncio.get_running_loop())
            self._mark_started()
            self._task = asyncio.create_task(self._run(), name="ticketing-elector")
            self._task.add_done_callback(self._finish)
            return
        if (hub := running_hub()) is not None:
            hub_mailbox(hub)
        has_started, outcome = False, concurrent.futures.Future[bool]()
        try:
            # The function's child processes would inherit blocked signals.
            start_thread("ticketing-elector", lambda: self._run_sync(outcome), blocks_signals=False)
            self._mark_started()
            has_started = True
        finally:
            outcome.set_result(has_started)

    @needs_loop
    async def stop(self, timeout: Seconds | None = None) -> None:
        """Signals the function, waits for it while the lease is renewed, and resigns. A standby stops immediately.

        Raises `TicketTimeout` if the function is still running after `timeout`. The stop then
        continues in the background, as it does if this call is cancelled. It does not wait inside the function,
        or in its tasks and gevent greenlets. A second call, or one before `start`, logs a warning.
        Without a running event loop, the call itself raises `RuntimeError`.
        """
        timeout_secs = None if timeout is None else to_secs("timeout", timeout)
        self._request_stop()
        await self._join(timeout_secs)

    def stop_sync(self, timeout: Seconds | None = None) -> None:
        """Blocking variant of `stop`. Raises `RuntimeError` instead of blocking the function's own event loop."""
        timeout_secs = None if timeout is None else min(to_secs("timeout", timeout), threading.TIMEOUT_MAX)
        self._request_stop()
        self._join_sync(timeout_secs)

    async def __aenter__(self) -> Elector:
        return self.__enter__()

    @guarded_exit(None)
    async def __aexit__(self, scope: Scope, error: BaseException | None) -> None:
        self._stop_once()
        await self._join(None)

    def __enter__(self) -> Elector:
        try:
            self.start()
        except TicketError:
            raise
        except BaseException:
            # A signal handler has raised, and no exit will follow.
            if self._activity.running():
                self._stop_once()
            raise
        return self

    @guarded_exit(None)
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        self._stop_once()
        self._join_sync(None)

    def _abort(self, *_: object) -> None:
        self._stop_once()

    def __repr__(self) -> str:
        return f"<Elector name={self._name!r}>"

    def _mark_started(self) -> None:
        self._candidate.start()
        self._activity.set_running_or_notify_cancel()

    async def _run(self) -> None:
        while not self._candidate.is_stopped():
            try:
                if handle := await run(self._candidate.next_term):
                    try:
                        await self._run_term(Leadership(handle))
                    except BaseException:
                        # A signal handler can raise before the term's block has started.
                        if self._term is None or self._term._handle is not handle:
                            handle.abandon()
                        raise
            except TicketError as error:
                self._log_loss(error)

    async def _run_term(self, leadership: Leadership) -> None:
        try:
            track_anyio_workers()
        except (RuntimeError, TicketClientCapacity):
            # `async with` would raise it too, which would end the elector.
            self._log_failure()
            await leadership.release()
            return
        async with leadership:
            self._start_term(leadership)
            # A task of its own, so that cancelling the function does not cancel the elector.
            task = self._function_task = asyncio.create_task(self._call(leadership))
            Canceller(task, leadership, loop_mailbox(task.get_loop()), is_entry_task=False)
            await asyncio.gather(task, return_exceptions=True)
            if leadership._running_workers():
                await leadership._join_workers()

    async def _call(self, leadership: Leadership) -> None:
        try:
            self._check_result(await self._function(leadership))
        except (asyncio.CancelledError, GeneratorExit, KeyboardInterrupt, SystemExit):
            raise
        except BaseException:
            self._log_failure()
        finally:
            # Here, because an exit stops the loop, possibly for good.
            leadership._signal_end()

    def _run_sync(self, has_started: concurrent.futures.Future[bool]) -> None:
        if not has_started.result():
            return
        if (gevent := patched_gevent()) is not None:
            self._greenlet = gevent.getcurrent()
        try:
            while not self._candidate.is_stopped():
                try:
                    self._run_term_sync()
                except TicketError as error:
                    self._log_loss(error)
                except BaseException as error:
                    # Such as a `gevent.Timeout` that the function left running.
                    self._log_failure()
                    forward_exit(error)
        finally:
            self._finish()

    def _run_term_sync(self) -> None:
        # Unlike `run_sync`, this claims the grant with the GIL, so a hung interpreter is not renewed.
        if handle := wait(*submit_sync(self._candidate.next_term)):
            with Leadership(handle) as leadership:
                self._start_term(leadership)
                self._call_sync(leadership)
                leadership._signal_end()

    def _call_sync(self, leadership: Leadership) -> None:
        try:
            if inspect.iscoroutine(result := self._function(leadership)):
                result.close()
                raise TypeError("the function returned a coroutine: pass an `async def`, or a `functools.partial` of one")
            self._check_result(result)
        except BaseException as error:
            self._log_failure()
            forward_exit(error)

    def _log_loss(self, error: TicketError) -> None:
        # The core logs the failures of a campaign.
        if isinstance(error, TicketNotHeld):
            logger.warning("election term ended with a loss name=%r error=%s", self._name, error)

    def _log_failure(self) -> None:
        # A forked child kills its copy of the greenlet.
        if self._generation == fork_generation():
            logger.exception("election function failed; resigning name=%r", self._name)

    def _start_term(self, leadership: Leadership) -> None:
        self._term = leadership
        _current.set(leadership)

    def _request_stop(self) -> None:
        self._candidate.stop()
        term, task = self._term, self._function_task
        # A function that has released its leadership gets no signal from the core.
        if term and task and not term._handle.is_owned() and not task.done() and self._should_join():
            task.get_loop().call_soon_threadsafe(task.cancel)

    def _stop_once(self) -> None:
        if not self._candidate.is_stopped():
            self._request_stop()

    def _finish(self, _: object = None) -> None:
        self._stop_once()
        self._activity.set_result(None)

    def _should_join(self) -> bool:
        """Whether the elector is still active, and can finish while the caller waits."""
        is_in_function = self._term is not None and _current.get() is self._term or is_spawned_by(self._greenlet)
        if is_in_function or self._generation != fork_generation():
            return False
        return self._activity.running() and not (self._task and self._task.get_loop().is_closed())

    async def _join(self, timeout_secs: float | None) -> None:
        if self._should_join():
            try:
                await asyncio.wait_for(asyncio.wrap_future(self._activity), timeout_secs)
            except TimeoutError:
                raise self._timeout_error() from None

    def _join_sync(self, timeout_secs: float | None) -> None:
        if not self._should_join():
            return
        if self._task and self._task.get_loop() is running_loop():
            raise RuntimeError(f"waiting for {self!r} would block its event loop: use `await stop()` or `async with`")

        def join(secs: float | None) -> bool:
            return not concurrent.futures.wait([self._activity], secs).not_done

        if not interruptibly(join, self._activity.done, timeout_secs):
            raise self._timeout_error()

    def _timeout_error(self) -> TicketTimeout:
        message = f"election {self._name!r}: stop timed out; the leadership is renewed until the function returns"
        return TicketTimeout(message, key=self._name, token=self.token)
