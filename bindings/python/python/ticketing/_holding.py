"""Renewal, release and loss of held locks, shared by `Ticket` and `Tickets`."""

import functools
import inspect
import sys
import threading
import warnings
import weakref
from collections.abc import Callable
from typing import Any, ClassVar, NoReturn, Self

from ._anyio_threads import UnknownAnyio
from ._call_site import call_site, is_discarded
from ._calls import on_completion, run, run_sync
from ._django_transaction import warn_if_uncommitted
from ._errors import TicketClientCapacity, TicketError, TicketInvalidInput
from ._grant import Grant
from ._inherited import enter_block, leave_block
from ._keys import describe_keys
from ._log import logger
from ._loop import call_without_self_cancellation, loop_mailbox, require_loop, running_loop
from ._loss import Kept, LossCallback, StopSource, call_before_release
from ._misuse import warn_discarded
from ._process import current_process
from ._scope import guarded_entry, guarded_exit
from ._ticketing import Client, Handle, Request, Scope
from ._types import Seconds
from ._unawaited import needs_loop
from ._workers import WorkerOwner, after_all

#: How long executor jobs can delay a release without a warning. A short delay is normal after a cancellation.
DELAY_WARNING_SECS = 5


class TicketBase(WorkerOwner, StopSource):
    """Base class of `Ticket` and `Tickets`."""

    __slots__ = (
        "_block_depth", "_block_thread", "_client", "_is_in_task", "_kept", "_on_lost", "_origin", "_other_threads",
    )  # fmt: skip

    #: While a pytest fixture is active, the latest handle and ticket of each key and slot.
    _recorded: ClassVar[dict[tuple[str, int], tuple[Handle, weakref.ref[TicketBase]]] | None] = None

    def __init__(self, handle: Handle, client: Client | None = None, in_block: bool = False) -> None:
        if type(handle) is not Handle:
            raise TypeError(f"{type(self).__name__} cannot be created directly: use a method of TicketBroker")
        self._handle = handle
        #: Referenced so that the client is closed at interpreter exit.
        self._client = client
        #: The call that acquired the lock, until the ticket is used.
        self._origin = None if in_block else call_site()
        #: Whether this is the unused result of a task, whose lease may expire before the task is awaited.
        self._is_in_task = False
        #: Weak, because `Kept` holds a strong reference to this ticket.
        self._kept: weakref.ref[Kept] | None = None
        #: Stored only here: a callback may reference the ticket, and must not keep it alive.
        self._on_lost: tuple[LossCallback, ...] = ()
        self._workers = {}
        self._abandoned_before = self._entry_thread = self._entry_task = None
        #: The core counts the scopes, but `__exit__` must also recognize the outermost one, whose failure stops the others.
        #: This is the depth on the thread of the first `with ticket`. A `Lock` counts as one block without a thread.
        self._block_depth = 1 if in_block else 0
        self._block_thread: int | None = None
        #: The thread of each other `with ticket` block.
        self._other_threads: list[int] = []
        self._has_outer_exited = False
        if TicketBase._recorded is not None:
            TicketBase._recorded.update(((key, handle.slot()), (handle, weakref.ref(self))) for key, _ in handle.tokens())
        handle.mark_received()

    def _use(self) -> None:
        """Raises if this is the first use of a task result and its lease has expired."""
        if self._is_in_task:
            self._handle.check_expiry()
        self._is_in_task, self._origin = False, None

    def _keys(self) -> str | list[str]:
        """Returns the key or keys, in the form that `broker.hold` accepts."""
        return [key for key, _ in self._handle.tokens()] if self._handle.is_set() else self._handle.key()

    def _signal_end(self) -> None:
        """Signals the work that outlives a failed block or a term. The release must follow, not precede it."""
        self._handle.request_stop()
        if self._on_lost and self._handle.is_owned() and not current_process().is_exiting:
            call_before_release(self._on_lost)

    @property
    def domain(self) -> str | None:
        """The fencing domain (32 hexadecimal digits) in which tokens are comparable, if the server reported one."""
        return self._handle.domain()

    def remaining(self) -> float:
        """Returns a lower bound on the remaining lease in seconds; 0 if it has expired or was released.

        The lease is measured from before the request was sent, minus 0.5% for clock
        drift. On Linux, the clock keeps running while the machine is suspended.
        """
        return self._handle.remaining()

    async def renew(self, lease: Seconds) -> None:
        """Extends the lease to `lease` seconds from now (1 to 250). A `hold` does this automatically.

        The token does not change, and `remaining` reports the result. A renewal never shortens the lease.
        It grants less than requested if the lock reaches the server's maximum hold time (`--max-hold`, one
        day by default). The client retries for up to 5 s on every usable connection. For
        work of unknown duration, use `broker.hold`.

        If the renewal fails, the previous expiry stands. Raises:

        - `TicketNotHeld`: the lease has expired, and another client may hold the lock
        - `TicketNotConnected`: no response within 5 s
        - `TicketBusy`: the server will not extend the lease further, or cannot renew yet
        - `TicketUnsupported`: the server is too old to support renewal
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, and the
          configuration errors

        >>> async def sell(broker: "TicketBroker") -> None:
        ...     async with await broker.acquire("seat:12", lease=10) as ticket:
        ...         await ticket.renew(60)
        ...         print(f"{ticket.remaining():.0f} s left")
        """
        await run(self._handle.renew, lease)

    def renew_sync(self, lease: Seconds) -> None:
        """Blocking variant of `renew`."""
        run_sync(self._handle.renew, lease)

    def keep(self, up_to: Seconds, on_lost: Callable[[], object] | None = None) -> Kept:
        """Auto-renews the lease until the ticket is released, detached or dropped, for at most `up_to` seconds.

        Prefer `broker.hold`, which renews from the start.
        Renewal runs outside the interpreter, so a busy program keeps its lock and a dead
        one loses it.

        If the lock is lost anyway, the returned `Kept` reports it while there is still time
        to stop. `on_lost` is passed to the method of that name.

        Raises `TicketUnsupported` if the server does not support renewal, `TicketInvalidInput`
        if the ticket already has a `keep`, `TicketNotHeld` if it was already released or
        detached, and `TicketClosed`.

        >>> async def report(broker: "TicketBroker", write: "asyncio.Task[None]") -> None:
        ...     async with await broker.acquire("report") as ticket:
        ...         ticket.keep(6 * 3600, on_lost=write.cancel)
        ...         await write
        """
        if on_lost is not None:
            _check_callback(on_lost)
        self._use()
        self._handle.keep(up_to)
        if on_lost is not None:
            self.on_lost(on_lost)
        return self.kept

    def on_lost(self, callback: Callable[[], object]) -> None:
        """Calls `callback` once when `is_lost` becomes true, unless the lock is released by then.

        It runs on the current event loop if that loop is still running, and otherwise on its
        own thread, so callbacks can run concurrently. Exceptions from it are logged. A failed block and
        the end of an elector's term call it before the release, and wait for it for up to 1 s. For an action that
        only a loss justifies, such as exiting the process, let a thread wait in `loss_only.lost_sync()`.

        Raises `TicketClientCapacity` if the process has no free thread or descriptor.
        """
        _check_callback(callback)
        if self._handle.is_owned():
            registered = LossCallback(callback, self._handle)
            self._on_lost += (registered,)
            # An unscoped hold reports its loss even if the program has dropped the ticket.
            retained = self if self._handle.is_hold() and not self._block_depth else None
            notify = functools.partial(_notify_lost, weakref.ref(registered), retained)
            on_completion(notify, self._handle.lost, self._is_loss_only)

    @property
    def kept(self) -> Kept:
        """The `Kept` that `keep` returned. Also available in a `hold`.

        Raises `TicketInvalidInput` if the lock is not auto-renewed.
        """
        if not self._handle.is_auto_renewed():
            message = f"{describe_keys(self._keys())} is not auto-renewed: use `broker.hold`, or call `keep`"
            raise TicketInvalidInput(message, key=self._handle.key(), token=self._handle.token())
        kept = None if self._kept is None else self._kept()
        if kept is None:
            kept = Kept(self)
            self._kept = weakref.ref(kept)
        return kept

    @needs_loop
    async def release(self) -> None:
        """Releases the lock, and raises if it was no longer held.

        The client retries for up to 5 s on every usable connection. If the task is
        cancelled, the release continues in the background. Within `hold_at_least`, this
        returns once the server has deferred the release to the end of that time.

        Raises `TicketNotHeld` if the lease had expired (another client may have acquired
        the lock since), and `TicketReleaseUnconfirmed` if no response arrived. A second release
        raises `TicketNotHeld`.

        The ticket of a `hold` raises `TicketNotHeld` with a `loss_reason` after any loss. Any thread, task or event loop
        may release it. `TicketReleaseUnconfirmed` does not undo the work, so never repeat work because of it. To only log
        it, end the hold by leaving a `with ticket:` block.

        Without a running event loop, the call itself raises `RuntimeError`. Use `release_sync` there.
        """
        await run(self._handle.release)

    def release_sync(self) -> None:
        """Blocking variant of `release`."""
        run_sync(self._handle.release)
        if "django.db" in sys.modules:
            warn_if_uncommitted(self._handle, stacklevel=3)

    def _detach(self) -> list[Grant]:
        self._use()
        return [Grant._from_native(*fields) for fields in self._handle.detach()]

    def _is_released(self) -> bool:
        """Whether a hold has released its lock, so that only a minimum hold can remain under its token.

        A lost lock is left to expire, because its work may still be stopping.
        """
        return not (self._handle.is_owned() or self._handle.loss_reason(is_loss_only=True, includes_exit=False))

    @guarded_entry
    def __enter__(self, scope: Scope) -> Self:
        self._start_block(scope)
        return self

    def _start_block(self, scope: Scope) -> None:
        scope.enter()
        self._is_in_task = False
        if not self._block_depth:
            self._block_thread = threading.get_ident()
            self._watch_abandoned_workers()
        if self._block_thread == threading.get_ident():
            self._block_depth += 1
        else:
            self._other_threads.append(threading.get_ident())
        enter_block(self)

    @guarded_exit("self")
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        self._exit_sync(scope, error, self._leave_block())

    @guarded_entry
    async def __aenter__(self, scope: Scope) -> Self:
        # After these errors, the program can still use the ticket in another way.
        if running_loop() is None:
            scope.dismiss()
        try:
            # Tracks the loop's jobs, and keeps a descriptor shortage from failing the exit.
            loop_mailbox(require_loop())
            self._own_workers()
        except (TicketClientCapacity, UnknownAnyio):
            scope.dismiss()
            raise
        self._start_block(scope)
        if self._block_thread is not None:
            self._watch_entry_task()
        return self

    @guarded_exit("self")
    async def __aexit__(self, scope: Scope, error: BaseException | None) -> None:
        await self._exit(scope, error, self._leave_block() or self._has_outer_exited)

    def _abort(self, _: object, scope: Scope) -> None:
        self._fail_in_background(scope, not self._handle.is_nested())

    def _fail_in_background(self, scope: Scope, is_outermost: bool) -> None:
        """Ends a block whose entry or exit was interrupted, as if its body had raised."""
        self._own_abandoned_workers()
        if is_outermost:
            leave_block(self)
            self._signal_end()
        if end := self._end_block(scope, True, is_outermost):
            end().submit()

    def _leave_block(self) -> bool:
        """Returns whether the block was the outermost one. Cancelling another must not stop the holder."""
        is_nested = self._handle.is_nested()
        if (thread := threading.get_ident()) == self._block_thread:
            self._block_depth -= 1
            if not self._block_depth or is_nested:
                return not self._block_depth
        elif thread in self._other_threads:
            self._other_threads.remove(thread)
            if is_nested:
                return False
        # A generator has exited on another thread, so this may be the outermost block, which must outlast abandoned jobs.
        self._own_abandoned_workers()
        is_last = not (is_nested or self._has_outer_exited)
        return self._block_thread is not None and (is_last or bool(self._running_workers(only_abandoned=True)))

    def _end_block(self, scope: Scope, has_failed: bool, is_outermost: bool) -> Callable[[], Request] | None:
        """Returns the request that the caller has to run, if any."""
        if is_outermost:
            self._has_outer_exited = True
            if self._entry_task is not None and (task := self._entry_task[0]()):
                task.remove_done_callback(self._entry_task[1])
            if (has_failed or self._workers) and self._stop_workers(scope, has_failed):
                return None if has_failed else self._handle.outcome
        if not has_failed:
            return scope.end
        if self._handle.is_owned():
            return scope.fail
        # The exception takes precedence over the outcome of a lock that has already ended.
        scope.dismiss()
        return None

    def _exit_sync(self, scope: Scope, error: BaseException | None, is_outermost: bool) -> None:
        leave_block(self)
        self._own_abandoned_workers()
        try:
            if error is not None and is_outermost:
                self._signal_end()
        finally:
            if end := self._end_block(scope, error is not None, is_outermost):
                try:
                    if isinstance(error, GeneratorExit) and self._entry_thread != threading.get_ident() and running_loop():
                        # The loop has dropped a thread's generator. Waiting for the server would stall all its tasks.
                        scope.end().submit()
                    else:
                        run_sync(end)
                except TicketError:
                    # The block's own exception takes precedence, and the core has logged the loss.
                    if error is None:
                        raise
                if error is None and "django.db" in sys.modules:
                    warn_if_uncommitted(self._handle, stacklevel=4)

    async def _exit(self, scope: Scope, error: BaseException | None, is_outermost: bool) -> None:
        try:
            if error is not None and is_outermost:
                self._handle.request_stop()
                if self._on_lost:
                    # `on_lost=task.cancel` must not replace the block's exception.
                    await call_without_self_cancellation(self._signal_end)
        finally:
            if end := self._end_block(scope, error is not None, is_outermost):
                try:
                    if running_loop() is None:
                        # The task of a closed loop is being destroyed.
                        end().submit()
                    else:
                        await run(end)
                except TicketError:
                    # The block's own exception takes precedence, and the core has logged the loss.
                    if error is None:
                        raise

    def _stop_workers(self, scope: Scope, has_failed: bool) -> bool:
        """Signals the threads of an interrupted block. Returns whether its last worker will release the lock.

        The block does not wait for them: that would defeat timeouts, and deadlock a program that stops its
        workers after the block.
        """
        # A job that a successful block leaves running, without having cancelled it, is background work.
        list_running = functools.partial(self._running_workers, only_abandoned=not has_failed)
        workers = list_running()
        if workers:
            self._handle.request_stop()
        if not workers or self.loss_only.is_lost():
            return False
        logger.info("%s stays held for %d running executor jobs", describe_keys(self._keys()), len(workers))
        after_all(list_running, lambda: scope.end().submit())
        scope.dismiss()
        if loop := running_loop():
            loop.call_later(DELAY_WARNING_SECS, self._warn_if_delayed)
        return True

    def _warn_if_delayed(self) -> None:
        if self.remaining() and (workers := self._running_workers()):
            message = "%s is still held %d s after its block ended: waiting for %d executor jobs"
            logger.warning(message, describe_keys(self._keys()), DELAY_WARNING_SECS, len(workers))

    def __repr__(self) -> str:
        handle = self._handle
        locks = f"tokens={dict(handle.tokens())}" if handle.is_set() else f"key={handle.key()!r} token={handle.token()}"
        state = f"{self.remaining():.1f} s left" if handle.is_owned() else "not held here"
        return f"<{type(self).__name__} {locks} {state}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{type(self).__name__} cannot be pickled; pickle the result of detach() instead")

    def __del__(self, _warn: Any = warnings.warn) -> None:
        try:
            if not self._handle.is_owned() or self._handle.is_hold():
                return
        except AttributeError:
            # The constructor was called with invalid arguments.
            return
        if is_discarded(getattr(self, "_origin", None)):
            warn_discarded(self._keys(), "stays held until its lease expires, because its ticket was discarded")
        else:
            _warn(f"{self!r} was never released, so its lease expires", ResourceWarning, source=self, stacklevel=2)


def _check_callback(callback: object) -> None:
    if not callable(callback) or inspect.iscoroutinefunction(callback):
        raise TypeError(f"on_lost must be a synchronous callable, not {callback!r}; in a coroutine, await `lost()`")


def _notify_lost(reference: Callable[[], LossCallback | None], _retained: TicketBase | None) -> None:
    """Runs after a loss or the release. The close at interpreter exit does not count as a loss."""
    if current_process().is_exiting or (callback := reference()) is None:
        return
    # A block can notice its loss, and end, before this runs.
    if callback._handle.is_owned() or callback._handle.loss_reason(is_loss_only=False, includes_exit=False):
        callback.schedule()
