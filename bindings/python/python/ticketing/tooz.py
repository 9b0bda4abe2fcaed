"""The tooz driver for `ticketing://host:port,host:port`. It provides locks only."""

import contextlib
import threading
from collections.abc import Generator
from typing import Any, NoReturn
from urllib.parse import parse_qs

from ._adapter import KEEP_SECS, LEASE_SECS, require
from ._broker import DEFAULT_DRAIN_TIMEOUT, TicketBroker
from ._calls import run_sync
from ._errors import TicketBusy, TicketError, TicketNotConnected, TicketNotHeld, TicketTimeout
from ._indeterminate import TicketIndeterminate
from ._keys import key_for
from ._scope import guarded_exit
from ._ticket import Ticket
from ._ticketing import Scope
from ._types import TlsOptions

require("tooz")

import tooz  # noqa: E402
from tooz import coordination, locking, utils  # noqa: E402

__all__ = ["TicketingDriver", "TicketingLock"]

_MAX_WAIT_SECS = 24 * 3600
_TLS_FILES = ("ca_file", "cert_file", "key_file")
_OPTIONS = (*_TLS_FILES, "drain_timeout", "lock_timeout", "secret_file", "timeout", "tls")
#: The acquired locks, which `stop` releases even if the caller has kept no reference.
_held: set[TicketingLock] = set()


@contextlib.contextmanager
def _tooz_errors(context: str) -> Generator[None]:
    try:
        yield
    except (TicketError, ValueError) as error:
        is_outage = isinstance(error, (TicketBusy, TicketNotConnected, TicketIndeterminate))
        raise (coordination.ToozConnectionError if is_outage else tooz.ToozError)(f"{context}: {error}") from error


class TicketingLock(locking.Lock):
    """An auto-renewed lock, which threads can share. A thread's shared acquires are re-entrant. Errors are `ToozError`.

    Other readers queue behind a waiting writer. A blocking acquire raises `ToozError` after 24 hours, and
    `ToozConnectionError` if the server rejects it, as it can during a leader change. During an outage, an acquire with a
    timeout also raises that error instead of returning `False`. After a loss, a `with` block raises `ToozError`.
    """

    def __init__(self, driver: TicketingDriver, name: bytes) -> None:
        super().__init__(name)
        self._driver = driver
        self._mutex = threading.Lock()
        #: The thread and ticket of each acquire. A thread that lost the lock must not use its successor's ticket.
        self._holds: list[tuple[int, Ticket]] = []

    @property
    def ticket(self) -> Ticket | None:
        """The ticket, with the fencing token, or `None` if the lock is not acquired."""
        hold = self._current_hold()
        return hold[1] if hold else None

    def acquire(self, blocking: bool | float = True, shared: bool = False, timeout: float | None = None) -> bool:
        """Returns whether the lock was acquired. A number as `blocking`, or `timeout`, limits the wait in seconds."""
        blocking, timeout = utils.convert_blocking(blocking, timeout)
        timeout = timeout if blocking else 0
        thread, hold, granted = threading.get_ident(), None, None
        try:
            with _tooz_errors("acquire failed"):
                with self._mutex:
                    # This thread's second share would queue behind a writer that waits for the first.
                    # Other threads must queue, or overlapping readers would starve the writer.
                    for _, ticket in self._own_holds()[-1:]:
                        if shared and ticket.limit > 1 and not ticket.should_stop():
                            self._holds.append(hold := (thread, ticket))
                            return True
                try:
                    granted = self._driver.broker.hold(
                        key_for(self.name),
                        wait=_MAX_WAIT_SECS if timeout is None else timeout,
                        lease=self._driver._lease_secs,
                        keep=KEEP_SECS,
                        shared=shared,
                        deadline=timeout or None,
                    ).acquire_sync()
                except TicketTimeout:
                    if timeout is None:
                        # The caller of a blocking acquire does not check the result.
                        raise
                    return False
                granted.__enter__()
                with self._mutex:
                    self._holds.append(hold := (thread, granted))
                    _held.add(self)
                return True
        except BaseException:
            # A signal handler can raise after any step, and the caller would then never release the lock.
            if granted is not None:
                granted._handle.abandon()
            if hold is not None:
                with self._mutex:
                    self._holds.remove(hold)
            raise

    def release(self) -> bool:
        """Undoes one acquire. Returns `False` if there is none, or if the lock was lost."""
        with _tooz_errors("release failed"), contextlib.suppress(TicketNotHeld):
            return self._release(None)
        return False

    def __call__(self, blocking: bool = True, shared: bool = False, timeout: int | None = None) -> Any:
        """Returns a context manager that acquires the lock with these arguments."""
        return _Block(self, blocking, shared, timeout)

    def _exit(self, scope: Scope, error: BaseException | None) -> None:
        """Releases the lock, and raises `ToozError` if it was lost. An exception from the block takes precedence."""
        with _tooz_errors("the block may be incomplete"):
            self._release(error, scope)

    __exit__: Any = guarded_exit(None)(_exit)

    def _abort(self, _: object, scope: Scope) -> None:
        self._release(InterruptedError(), scope)

    def is_still_owner(self) -> bool:
        """Returns whether the lock is acquired and not lost."""
        return (ticket := self.ticket) is not None and not ticket.loss_only.is_lost()

    def _release(self, error: BaseException | None, scope: Scope | None = None) -> bool:
        ended = None
        try:
            with self._mutex:
                if (hold := self._current_hold()) is None:
                    return False
                ticket, is_last, index = hold[1], self._holds.count(hold) == 1, self._holds.index(hold)
                # These steps make no call before the last one, so a signal handler cannot separate them.
                del self._holds[index]
                ended = ticket if is_last else None
                if scope is not None:
                    scope.dismiss()
                if not self._holds:
                    _held.discard(self)
        finally:
            if ended is not None:
                ended.__exit__(None, error, None)
        if not is_last and error is None:
            run_sync(ticket._handle.outcome)
        return True

    def _own_holds(self) -> list[tuple[int, Ticket]]:
        return [hold for hold in self._holds.copy() if hold[0] == threading.get_ident()]

    def _current_hold(self) -> tuple[int, Ticket] | None:
        return next(iter(self._own_holds()[-1:] or self._holds[:1]), None)


class _Block:
    """The result of calling a lock. A signal handler could interrupt the exit of the base class's equivalent."""

    def __init__(self, lock: TicketingLock, blocking: bool, shared: bool, timeout: int | None) -> None:
        self._lock, self._blocking, self._shared, self._timeout = lock, blocking, shared, timeout
        self._abort = lock._abort

    def __enter__(self) -> TicketingLock:
        return self._lock.__enter__(self._blocking, self._shared, self._timeout)

    @guarded_exit(None)
    def __exit__(self, scope: Scope, error: BaseException | None) -> None:
        self._lock._exit(scope, error)


class TicketingDriver(coordination.CoordinationDriver):
    """Created by `get_coordinator`. Invalid options raise `ToozError` there or in `start`.

    In the URL, separate the nodes of a cluster with commas. Options go in the query string, or to `get_coordinator`:

    - `lock_timeout`: the lease in seconds (30). No heartbeat is needed.
    - `timeout`: how long `start` waits for a connection, in seconds (10).
    - `drain_timeout`: how long `stop` waits for the locks of other threads, in seconds (5). Their leases then expire.
    - `secret_file`: a file with the client secret.
    - `tls`, `ca_file`: `tls=true` uses the system trust store, and `ca_file` a private CA.
    - `cert_file`, `key_file`: TLS with a client certificate.

    Groups, elections and `break_` raise `tooz.NotImplemented`.
    """

    CHARACTERISTICS: tuple[coordination.Characteristics, ...] = (
        coordination.Characteristics.DISTRIBUTED_ACROSS_THREADS,
        coordination.Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        coordination.Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        coordination.Characteristics.LINEARIZABLE,
    )

    def __init__(self, member_id: bytes, parsed_url: Any, options: dict[str, Any]) -> None:
        super().__init__(member_id, parsed_url, options)
        self._addresses: str = parsed_url.netloc
        self._options = options = utils.collapse(options)
        self._broker: TicketBroker | None = None
        if "@" in self._addresses:
            raise tooz.ToozError("a ticketing:// URL cannot contain credentials: use the option secret_file")
        # Only the URL is checked: applications pass keyword options that are meant for other drivers.
        if unknown := sorted(parse_qs(parsed_url.query).keys() - _OPTIONS):
            raise tooz.ToozError(f"unknown option {unknown[0]!r}: use one of {', '.join(_OPTIONS)}")
        if (tls := str(options.get("tls", False)).lower()) not in ("true", "false"):
            raise tooz.ToozError(f"tls must be true or false, not {tls!r}")
        files = {name: options[name] for name in _TLS_FILES if name in options}
        self._tls = TlsOptions(**files) if files else tls == "true"
        with _tooz_errors("lock_timeout, timeout and drain_timeout must be seconds"):
            self._lease_secs = float(options.get("lock_timeout", LEASE_SECS))
            self._timeout_secs = float(options.get("timeout", 10))
            self._drain_secs = float(options.get("drain_timeout", DEFAULT_DRAIN_TIMEOUT))

    @property
    def broker(self) -> TicketBroker:
        """The client, for example to instrument it. Raises `ToozError` before `start`."""
        if self._broker is None:
            raise tooz.ToozError("the coordinator is not started: call start()")
        return self._broker

    def get_lock(self, name: bytes) -> TicketingLock:
        """Returns a new object for the lock with the key `key_for(name)`."""
        return TicketingLock(self, name)

    def _start(self) -> None:
        with _tooz_errors("start failed"), contextlib.ExitStack() as on_failure:
            secret_file = self._options.get("secret_file")
            broker = TicketBroker(self._addresses, secret_file=secret_file, tls=self._tls, drain_timeout=self._drain_secs)
            on_failure.enter_context(broker)
            with _tooz_errors("lock_timeout"):
                broker.hold("any", lease=self._lease_secs)._validate()
            broker.wait_ready_sync(self._timeout_secs)
            on_failure.pop_all()
        self._broker = broker

    def _stop(self) -> None:
        # Other threads may still be working, so the close treats their locks as running blocks.
        with self.broker, contextlib.suppress(tooz.ToozError):
            for lock in _held.copy():
                while lock._driver is self and lock._own_holds():
                    lock.release()

    def _unsupported(self, group_id: bytes, callback: object) -> NoReturn:
        raise tooz.NotImplemented("the ticketing driver provides locks only")

    # The base class accepts these callbacks, and would never call them.
    watch_join_group: Any = _unsupported
    watch_leave_group: Any = _unsupported
    watch_elected_as_leader: Any = _unsupported
