"""The stop and loss signals: polling, waiting and callbacks."""

import concurrent.futures
import contextlib
import contextvars
import threading
import time
from collections.abc import Callable, Sequence

from ._calls import run, submit_sync, wait
from ._errors import TicketClosed, TicketNotHeld
from ._greenlets import start_thread_soon
from ._log import logger
from ._loop import running_loop
from ._process import current_process
from ._ticketing import Handle, to_secs
from ._types import Seconds

#: How long a release waits for the `on_lost` callbacks that run on other threads.
CALLBACK_WAIT_SECS = 1


class LossSource:
    """The methods that `Ticket`, `Tickets`, `Kept` and `LossOnly` share."""

    __slots__ = ()

    _handle: Handle
    _is_loss_only = False
    #: Whether a loss counts that only the release has revealed.
    _includes_exit = True

    def is_lost(self) -> bool:
        """Returns whether the lock is lost, in which case the protected work must stop.

        A lock is lost when another client may soon acquire it. Loss is final, and is reported ahead of
        expiry by a fifth of the lease or 2 s, whichever is less. A release is not a loss.
        A stop request is also reported, as `closed`, except by `loss_only`.
        """
        return self.loss_reason is not None

    @property
    def loss_reason(self) -> str | None:
        """Why the lock is lost, or `None` if it is not. Later versions may add reasons.

        - `lease_expiring`: the lease is about to expire, and is not auto-renewed
        - `time_limit`: the duration passed to `keep` has elapsed
        - `renewal_rejected`: the server declined a renewal, usually because of its `--max-hold`
        - `renewal_unconfirmed`: the server was unreachable, or this process was paused
        - `not_held`: the server no longer has this grant
        - `revoked`: an operator released the lock by force
        - `closed`: the client was closed, the block failed or was cancelled, or its term is ending
        - `forked`: this is a forked child, and the lock belongs to the parent
        """
        return self._handle.loss_reason(self._is_loss_only, self._includes_exit)

    async def lost(self) -> bool:
        """Waits until the lock is lost (`True`) or released normally (`False`)."""
        with contextlib.suppress(TicketClosed, TicketNotHeld):
            await run(self._handle.lost, self._is_loss_only)
        return self.is_lost()

    def lost_sync(self, timeout: Seconds | None = None) -> bool:
        """Blocking variant of `lost`. Also returns `False` if `timeout` elapses first."""
        timeout_secs = None if timeout is None else to_secs("timeout", timeout)
        with contextlib.suppress(TicketClosed, TicketNotHeld, concurrent.futures.CancelledError):
            wait(*submit_sync(self._handle.lost, self._is_loss_only), timeout_secs)
        return self.is_lost()


class LossOnly(LossSource):
    """Reports the loss of a lock, and ignores stop requests. Returned by `Ticket.loss_only`.

    After a stop request, a block still holds its lock and may finish its work. After a loss,
    it must end immediately. Here, `closed` means that the lock of a closed client is no longer renewed.
    """

    __slots__ = ("_handle", "_includes_exit", "_source")
    _is_loss_only = True

    def __init__(self, source: LossSource) -> None:
        self._source, self._handle, self._includes_exit = source, source._handle, source._includes_exit


class StopSource(LossSource):
    """The methods that distinguish a stop request from a loss."""

    __slots__ = ()

    @property
    def loss_only(self) -> LossOnly:
        """The loss signal without stop requests, for work that is finishing after one."""
        return LossOnly(self)

    def should_stop(self) -> bool:
        """Returns `True` after a stop request, a loss or the release. Start no further work then."""
        return self._handle.should_stop()

    async def wait_for_stop(self) -> None:
        """Waits until `should_stop` is true."""
        await self.lost()

    def wait_for_stop_sync(self, timeout: Seconds | None = None) -> bool:
        """Blocks until `should_stop` is true or `timeout` has elapsed, and returns `should_stop`."""
        return self.lost_sync(timeout) or self.should_stop()


class Kept(StopSource):
    """A handle to an auto-renewed lock, returned by `Ticket.keep`. It reports the loss of the lock.

    The handle keeps the ticket alive, and therefore the lock renewed.

    >>> def write_report(broker: "TicketBroker", pages: list[str]) -> None:
    ...     with broker.acquire_sync("report") as ticket:
    ...         kept = ticket.keep(6 * 3600)
    ...         for page in pages:
    ...             if kept.is_lost():
    ...                 raise RuntimeError(f"the report is not complete: {kept.loss_reason}")
    ...             print("write the page with the token", ticket.token)
    """

    __slots__ = ("__weakref__", "_handle", "_ticket")
    _includes_exit = False

    def __init__(self, ticket: LossSource) -> None:
        self._ticket, self._handle = ticket, ticket._handle

    @property
    def warning(self) -> str | None:
        """A message if the duration passed to `keep` exceeds the server's `--max-hold`. It is also logged."""
        return self._handle.warning()

    def __repr__(self) -> str:
        return f"<Kept{' lost' if self.is_lost() else ''}>"


class LossCallback:
    """An `on_lost` callback. It runs on the loop that created it if that is still running, or on a new thread."""

    def __init__(self, function: Callable[[], object], handle: Handle) -> None:
        self._function = function
        self._handle = handle
        self._once = threading.Lock()
        self._finished = threading.Event()
        self._loop = running_loop()
        self._context = contextvars.copy_context()

    def schedule(self) -> None:
        if self._loop is not None and self._loop.is_running():
            # If the loop has just closed, the finalizer of `_LoopCall` takes over.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(_LoopCall(self))
        else:
            self.start_thread()

    def call_if_on_loop(self) -> None:
        """Calls it early, because the cancellation could otherwise end the block before the notification arrives."""
        if self._loop is not None and self._loop is running_loop():
            self.call()

    def start_thread(self) -> None:
        if self._handle.is_owned() and not current_process().is_exiting:
            # Several locks can be lost at once, and their callbacks must not wait for this one.
            start_thread_soon("ticketing-lost", self.call)

    def call(self) -> None:
        try:
            if self._handle.is_owned() and self._once.acquire(blocking=False):
                try:
                    self._context.run(self._function)
                finally:
                    self._finished.set()
        except BaseException as error:
            if not isinstance(error, Exception) and running_loop() is not None:
                # Let it stop the loop, as it would from any other callback. On a thread it is only logged.
                raise
            logger.exception("lock %r: its on_lost callback failed", self._handle.key())


def call_before_release(callbacks: Sequence[LossCallback]) -> None:
    """Runs the callbacks of a signalled lock that is about to be released, which would drop them."""
    deadline = time.monotonic() + CALLBACK_WAIT_SECS
    for callback in callbacks:
        callback.call_if_on_loop()
        if not callback._once.locked():
            callback.schedule()
    for callback in callbacks:
        callback._finished.wait(max(deadline - time.monotonic(), 0))


class _LoopCall:
    """A scheduled callback, which moves to a thread if its loop closes first and drops it."""

    def __init__(self, callback: LossCallback) -> None:
        self._callback = callback
        self._has_run = False

    def __call__(self) -> None:
        self._has_run = True
        self._callback.call()

    def __del__(self) -> None:
        if not getattr(self, "_has_run", True):
            self._callback.start_thread()
