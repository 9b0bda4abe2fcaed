"""
The extension module. `cargo xtask docs` generates its stub, `_ticketing.pyi`, from the Rust source.
"""

from _typeshed import SupportsGetItem
from datetime import timedelta
from os import PathLike
from typing import Any, Final, SupportsFloat, SupportsIndex, final

__all__ = ["MAX_KEY_LIST", "VERSION", "Call", "Candidate", "Client", "Fence", "GuardedMethod", "Handle", "LocalServer", "LogQueue", "Queue", "Request", "Scope", "Subscription", "Unresolved", "WatchState", "check_acquire", "check_min_hold", "fork_generation", "format_grant", "install_fork_gate", "key_for", "kinds", "parse_grant", "register_error", "set_python_forking", "to_secs"]

MAX_KEY_LIST: Final[int]
VERSION: Final[str]

@final
class Call:
    """
    A submitted request.
    """
    def cancel(self, /) -> None: ...
    def claim(self, /) -> Any:
        """
        Returns the result (a `Handle`, a queue position, a key status or `None`), or raises the error. After `...`,
        the call is pending again, and completes once more under the same tag.
        """
    def is_complete(self, /) -> bool: ...
    def position(self, /) -> Request: ...
    def set_limit(self, /, limit: Any) -> Request: ...
    def wait(self, /, is_main_thread: bool, timeout_secs: SupportsFloat | SupportsIndex | None) -> Any:
        """
        Blocks until the call has a result, and claims it. The call is cancelled if `timeout_secs` elapses or a
        signal handler raises.
        """

@final
class Candidate:
    """
    The core of an `Elector`.
    """
    def is_stopped(self, /) -> bool: ...
    def next_term(self, /) -> Request:
        """
        The result is a `Handle`, or `None` once the elector is stopped.
        """
    def start(self, /) -> None: ...
    def stop(self, /) -> None: ...
    def token(self, /) -> int | None: ...

@final
class Client:
    """
    The core client.
    """
    def __new__(cls, /, addrs: SupportsGetItem[int, str], secret: bytes | bytearray | None, secret_file: str | PathLike[str] | None, tls: tuple[str | PathLike[str] | None, bytes | bytearray | None, str | None, bool, str | PathLike[str] | None, str | PathLike[str] | None] | None, expect_domain: str | None, max_pending: int | None, only_configured: bool, client_name: str | None, drain_secs: SupportsFloat | SupportsIndex) -> Client: ...
    def acquire(self, /, key: str, options: dict[str, Any]) -> Request: ...
    def acquire_all(self, /, keys: SupportsGetItem[int, str], options: dict[str, Any]) -> Request: ...
    def adopt(self, /, grant: str, lease: int | float | timedelta) -> Request:
        """
        Adopts a JSON object as one lock, and a JSON array as a set.
        """
    def campaign(self, /, name: str, value: str, options: dict[str, Any]) -> Request: ...
    def close(self, /) -> Request: ...
    @staticmethod
    def close_collected() -> list[Request]:
        """
        Closes each client that has a garbage-collected ticket, even if the client was collected too.
        """
    def connections(self, /) -> list[tuple[str, bool, str | None, int | None, bool | None, bool, str | None]]: ...
    def elector(self, /, name: str, value: str, options: dict[str, Any]) -> Candidate: ...
    @staticmethod
    def from_env(variables: SupportsGetItem[int, tuple[str, str]], max_pending: int | None, only_configured: bool, drain_secs: SupportsFloat | SupportsIndex) -> tuple[Client, list[str]]:
        """
        Returns the client, and the addresses that `variables` name.
        """
    def is_started(self, /) -> bool:
        """
        Whether the client has been created or used in this process.
        """
    def join(self, /) -> None:
        """
        Waits for the thread of a closed client to exit.
        """
    def next_leader(self, /, name: str, watch: WatchState) -> Request:
        """
        Like `status`, but first waits until the leader differs from the last result of `watch`.
        """
    def release(self, /, key: str, token: int) -> Request: ...
    def renew(self, /, key: str, token: int, lease: int | float | timedelta) -> Request: ...
    def status(self, /, key: str) -> Request:
        """
        The result is the leader's value and token (`None` and 0 if there is none), the holders and the waiters.
        """
    def subscribe(self, /) -> Subscription:
        """
        Subscribes to the client's events in this process. A fork from C waits until the reader has started.
        """
    def wait_ready(self, /, timeout: int | float | timedelta) -> Request: ...

@final
class Fence:
    """
    The check of one or more locks against a fence table. Invalid arguments raise `ValueError`.
    """
    def __new__(cls, /, dialect: str, placeholder: str, table: str, locks: SupportsGetItem[int, tuple[str, str, str | None]], grants: SupportsGetItem[int, str], in_transaction: bool | None) -> Fence:
        """
        Each of `locks` is a key, a decimal token and a domain. Each of `grants` is JSON text.
        """
    @staticmethod
    def abort_statement() -> str:
        """
        Returns the statement that aborts a PostgreSQL transaction.
        """
    @staticmethod
    def default_table() -> str:
        """
        Returns the default name of the fence table.
        """
    def fail(self, /, message: str) -> None:
        """
        Records that the statement failed, with the driver's message.
        """
    def is_accepted(self, /) -> bool:
        """
        Returns whether the write may proceed.
        """
    def record(self, /, row: SupportsGetItem[int, str | None]) -> None:
        """
        Records the first row of the statement, which is empty if it has none.
        """
    def rejection(self, /) -> tuple[str, str, str, int, int | None, tuple[str, str] | None] | None:
        """
        Returns the reason if the fence rejected the write.
        """
    @staticmethod
    def savepoint_probe() -> str:
        """
        Returns the statement that fails within a PostgreSQL savepoint.
        """
    @staticmethod
    def schema(dialect: str, table: str) -> str:
        """
        Returns the statement that creates the fence table.
        """
    def statement(self, /) -> tuple[str, list[tuple[str, str, bool]], bool] | None:
        """
        Returns the statement to execute, or `None` once there is a verdict.
        """

@final
class GuardedMethod:
    """
    A method that calls `function(owner, scope)` for `__enter__`, or `function(owner, scope, error)` for `__exit__`.
    """
    def __call__(self, /, owner: Any, _kind: Any | None = None, error: Any | None = None, _trace: Any | None = None) -> Any: ...
    def __get__(self, owner: Any | None, _class: Any | None = None, /) -> Any: ...
    def __new__(cls, /, function: Any, is_entry: bool, is_async: bool, path: SupportsGetItem[int, str] | None) -> GuardedMethod: ...

@final
class Handle:
    """
    One held lock, or a set. A method that describes one lock describes the first.
    """
    def abandon(self, /) -> None: ...
    def cancel(self, /, name: str) -> Any: ...
    def check_expiry(self, /) -> None: ...
    def detach(self, /) -> list[tuple[tuple[str, int, int, str | None, float], tuple[int, int, int] | None]]: ...
    def discard(self, /) -> None: ...
    def domain(self, /) -> str | None: ...
    def enter(self, /) -> None: ...
    def generation(self, /) -> int: ...
    def grants(self, /) -> list[str]:
        """
        The JSON of each grant.
        """
    def is_auto_renewed(self, /) -> bool: ...
    def is_hold(self, /) -> bool: ...
    def is_nested(self, /) -> bool: ...
    def is_owned(self, /) -> bool: ...
    def is_set(self, /) -> bool: ...
    def keep(self, /, up_to: int | float | timedelta) -> None: ...
    def key(self, /) -> str: ...
    def let_expire(self, /) -> None: ...
    def limit(self, /) -> int: ...
    def loss_reason(self, /, is_loss_only: bool, includes_exit: bool) -> str | None: ...
    def lost(self, /, is_loss_only: bool) -> Request: ...
    def mark_received(self, /) -> None:
        """
        Records that a ticket exists. Until then, dropping the handle undoes the acquire.
        """
    def outcome(self, /) -> Request: ...
    def owner(self, /) -> int: ...
    def release(self, /) -> Request: ...
    def remaining(self, /) -> float: ...
    def renew(self, /, lease: int | float | timedelta) -> Request: ...
    def request_stop(self, /) -> None: ...
    def should_stop(self, /) -> bool: ...
    def slot(self, /) -> int: ...
    def subscribe(self, /, queue: Queue, tag: SupportsIndex) -> None: ...
    def token(self, /) -> int: ...
    def tokens(self, /) -> list[tuple[str, int]]: ...
    def warning(self, /) -> str | None: ...

@final
class LocalServer:
    """
    An in-process server that runs until it is stopped.
    """
    def __new__(cls, /) -> LocalServer: ...
    @property
    def address(self, /) -> str:
        """
        The listen address, as `host:port`.
        """
    def stop(self, /) -> None:
        """
        Stops the server and closes its connections. Does nothing in a forked child.
        """

@final
class LogQueue:
    """
    The log events of all clients in this process.
    """
    def __new__(cls, /, has_thread: bool) -> LogQueue:
        """
        Subscribes to the log. With `has_thread`, there is no descriptor, and a fork waits until a thread has
        called `wait`.
        """
    def fileno(self, /) -> int: ...
    def finish(self, /) -> None:
        """
        Closes the queue once its current events have been popped. A completed call marks that position.
        """
    def is_closed(self, /) -> bool: ...
    def pop(self, /) -> tuple[int, str, bool] | None:
        """
        Removes the oldest event, and returns its `logging` level, its message, and whether it is routine.
        """
    def wait(self, /) -> None:
        """
        Blocks until there is an event.
        """

@final
class Queue:
    """
    A completion queue, whose descriptor is readable while it has completions.
    """
    def __new__(cls, /) -> Queue: ...
    def close(self, /) -> None: ...
    def drain(self, /) -> list[int]:
        """
        Returns the tags of the completed calls and of the signalled blocks.
        """
    def enable_loans(self, /) -> None:
        """
        For an event loop, which must call it before `fileno`.
        """
    def end_batch(self, /) -> None: ...
    def fileno(self, /) -> int: ...
    def has_loan(self, /) -> bool: ...
    def is_closed(self, /) -> bool: ...
    def start_batch(self, /) -> None: ...

@final
class Request:
    """
    An operation that has not started.
    """
    def run(self, /, is_main_thread: bool) -> Any:
        """
        Like `submit` followed by `Call.wait`, with no point in between at which a signal handler could raise.
        """
    def set_context(self, /, context: str) -> None:
        """
        Attaches `context` to the telemetry events of an acquire and its grant.
        """
    def submit(self, /, queue: Queue | None = None, tag: SupportsIndex = 0) -> Call:
        """
        Starts the request. Its completion is reported to `queue` under `tag`.
        """

@final
class Scope:
    """
    One scope of a ticket. It closes at most once, so an interrupted exit can be repeated without closing another.
    """
    def dismiss(self, /) -> None:
        """
        Keeps a later exception from closing the scope.
        """
    def end(self, /) -> Request:
        """
        Closes the scope of a block that has returned.
        """
    def enter(self, /) -> None:
        """
        Opens the scope.
        """
    def fail(self, /) -> Request:
        """
        Closes the scope of a block that has raised.
        """

@final
class Subscription:
    """
    A bounded queue of one client's events. In a forked child, an inherited one is finished.
    """
    def close(self, /) -> None:
        """
        Unsubscribes, and wakes the reader. Queued events remain readable.
        """
    def drain(self, /) -> list[tuple[str, list[str], int, str, str, int, float, str, int]]:
        """
        Removes the queued events: kind, keys, token, mode, outcome, start (Unix nanoseconds), duration (seconds),
        context and count.
        """
    def fileno(self, /) -> int:
        """
        A descriptor that is readable when there are events or the subscription ends, for a reader without a
        thread of its own. Call this once.
        """
    def is_finished(self, /) -> bool:
        """
        Whether the subscription or its client is closed, and no event remains.
        """
    def wait(self, /) -> None:
        """
        Blocks until there is an event or the subscription is finished.
        """

@final
class Unresolved:
    """
    An acquire whose outcome is unknown.
    """
    def verify(self, /, timeout: int | float | timedelta) -> Request: ...

@final
class WatchState:
    """
    The core of a `Watch`.
    """
    def __new__(cls, /) -> WatchState: ...

def check_acquire(key: str, options: dict[str, Any]) -> None:
    """
    Raises the error that an acquire with these arguments would raise for invalid input.
    """

def check_min_hold(name: str, hold: SupportsFloat | SupportsIndex, interval: SupportsFloat | SupportsIndex) -> None:
    """
    Raises unless the minimum hold, whose option is `name`, is below a schedule's interval. Both are in seconds.
    """

def fork_generation() -> int:
    """
    Returns a number that is greater in a forked child than in its parent.
    """

def format_grant(json: str) -> str:
    """
    Rewrites the JSON of a grant in the form that all SDKs produce.
    """

def install_fork_gate() -> None: ...

def key_for(name: bytes) -> str:
    """
    Maps any name to a valid key.
    """

def kinds() -> list[tuple[str, bool]]:
    """
    The name of each error kind, and whether it is transient.
    """

def parse_grant(json: str) -> tuple[tuple[str, int, int, str | None, float], tuple[int, int, int] | None]: ...

def register_error(code: str, error_class: type) -> None:
    """
    Sets the exception class for an error code.
    """

def set_python_forking(is_forking: bool) -> None: ...

def to_secs(name: str, value: int | float | timedelta) -> float:
    """
    Validates a duration that the Python layer needs itself, and returns it in seconds.
    """
