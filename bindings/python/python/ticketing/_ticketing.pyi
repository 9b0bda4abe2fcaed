"""
The extension module: the core client and the delivery of outcomes.

Each method that starts a request takes a `CompletionQueue` and a call number, under which the
outcome is delivered. Without a queue, `Call.wait` blocks for the outcome.

`cargo xtask docs` generates the stub, `_ticketing.pyi`, from the Rust source.
"""

from _typeshed import SupportsGetItem
from datetime import timedelta
from os import PathLike
from types import EllipsisType
from typing import Final, SupportsFloat, SupportsIndex, final

__all__ = ["VERSION", "Broker", "Call", "CompletionQueue", "Failure", "Held", "Keeping", "LocalServer", "close_log", "defaults", "forks", "kinds", "open_log", "python_forks", "read_log", "read_secs", "settle", "watch_forks", "yield_to_forks"]

VERSION: Final[str]

@final
class Broker:
    """
    The core client and the thread that runs its connections.
    """
    def acquire(self, /, queue: CompletionQueue | None, number: SupportsIndex, key: str, wait: int | float | timedelta, lease: int | float | timedelta, min_remaining: int | float | timedelta | None) -> Call:
        """
        Acquires a lock.
        """
    def acquire_all(self, /, queue: CompletionQueue | None, number: SupportsIndex, keys: SupportsGetItem[int, str], wait: int | float | timedelta, lease: int | float | timedelta, min_remaining: int | float | timedelta | None) -> Call:
        """
        Acquires several locks, all or none.
        """
    def close(self, /, queue: CompletionQueue | None, number: SupportsIndex) -> Call:
        """
        Closes the client gracefully; its thread then exits.
        """
    def connections(self, /) -> list[tuple[str, bool, str | None, int | None, bool | None, bool, str | None]] | Failure:
        """
        Returns the status of each connection.
        """
    def is_here(self, /) -> bool:
        """
        Whether the client was created in this process.
        """
    def join(self, /) -> None:
        """
        Waits for the thread of a closed client to exit.
        """
    def release(self, /, queue: CompletionQueue | None, number: SupportsIndex, key: str, token: int) -> Call:
        """
        Releases a lock by key and token.
        """
    @staticmethod
    def start(addresses: SupportsGetItem[int, str], secret: bytes | bytearray | None, older_secret: bytes | bytearray | None, tls: tuple[str | PathLike[str] | None, bytes | bytearray | None, str | None, bool] | None, expect_domain: str | None, max_pending: int | None, only_configured: bool, client_name: str | None) -> Broker | Failure:
        """
        Starts a client, which connects in the background.
        """
    def wait_ready(self, /, queue: CompletionQueue | None, number: SupportsIndex, timeout: int | float | timedelta) -> Call:
        """
        Waits until a session is open.
        """

@final
class Call:
    """
    An in-flight request.

    The outcome is delivered to the queue if there is one, and returned by `wait` otherwise. It is
    `None`, a `Held`, a `Failure`, a queue position with the number of waiters, whether an auto-renewed
    lock was lost, or `...` if the request was cancelled.
    """
    def abandon(self, /) -> None:
        """
        Cancels the request and discards its outcome. A lock that was already granted, or is granted
        later, is released.
        """
    def cancel(self, /) -> None:
        """
        Cancels the request from any thread and notifies its waiter.
        """
    def place(self, /, queue: CompletionQueue | None, number: SupportsIndex) -> Call:
        """
        Queries the queue position of an acquire.
        """
    def wait(self, /, sees_signals: bool, timeout_secs: SupportsFloat | SupportsIndex | None = None) -> Held | Failure | tuple[int, int] | bool | EllipsisType | None:
        """
        Blocks until there is an outcome. On the thread that receives signals, their handlers run, and an
        exception from a handler aborts the call. The call is abandoned, and therefore cancelled, if it
        has not completed after `timeout_secs`.
        """

@final
class CompletionQueue:
    """
    The completion queue of one event loop. Unusable in a forked child, which shares its pipe with the
    parent's loop.
    """
    def __new__(cls, /) -> CompletionQueue: ...
    def close(self, /) -> None:
        """
        Closes the queue. Undelivered tickets, including those that arrive later, are released.
        """
    def fileno(self, /) -> int:
        """
        The file descriptor that becomes readable when outcomes are available.
        """
    def gather(self, /) -> None:
        """
        Starts a batch. Subsequent requests may be deferred briefly, because waking a client thread costs
        a system call.
        """
    def is_here(self, /) -> bool:
        """
        Whether the queue was created in this process.
        """
    def send_gathered(self, /) -> None:
        """
        Sends the batched requests.
        """
    def take(self, /) -> list[tuple[int, Held | Failure | tuple[int, int] | bool | EllipsisType | None]]:
        """
        Takes the completed calls, as pairs of call number and outcome.
        """

@final
class Failure:
    """
    The data of an exception.
    """
    @property
    def class_name(self, /) -> str: ...
    @property
    def key(self, /) -> str | None: ...
    @property
    def message(self, /) -> str: ...
    @property
    def others(self, /) -> list[tuple[str, str, str | None, int | None, int | None]]:
        """
        Errors for other locks in the same call.
        """
    @property
    def owner(self, /) -> int | None: ...
    @property
    def token(self, /) -> int | None: ...
    def verify(self, /, queue: CompletionQueue | None, number: SupportsIndex, timeout: int | float | timedelta) -> Call | None:
        """
        Resolves an indeterminate acquire. The outcome is a `Held`, or `None` if the lock will never be
        granted. Returns `None` instead of a call if there is nothing to verify.
        """

@final
class Held:
    """
    The core's ticket. The lock is released if the ticket is garbage-collected, except in a forked child,
    where it belongs to the parent.
    """
    def check_lease(self, /) -> Failure | None:
        """
        Rechecks the required minimum remaining lease when the caller receives the ticket, because its
        event loop or other threads may have delayed it since the grant. If too little remains, releases
        the lock and returns the error.
        """
    def detach(self, /) -> list[tuple[str, int, int, str | None, float]] | None:
        """
        Detaches each lock, so that it can be released by key and token. Returns `None` if the ticket is
        no longer usable.
        """
    @property
    def domain(self, /) -> str | None: ...
    def is_here(self, /) -> bool:
        """
        Whether this process is still responsible for releasing the lock.
        """
    def keep(self, /, up_to: int | float | timedelta) -> Keeping | Failure:
        """
        Auto-renews the lease until the lock is released or lost, for at most `up_to`.
        """
    @property
    def key(self, /) -> str:
        """
        For a multi-lock ticket, the value of the first lock.
        """
    def let_go(self, /) -> None:
        """
        Releases the lock in the background, without waiting for garbage collection.
        """
    @property
    def owner(self, /) -> int:
        """
        0 for a multi-lock ticket, where each lock has its own.
        """
    def release(self, /, queue: CompletionQueue | None, number: SupportsIndex) -> Call:
        """
        Releases the lock.
        """
    def remaining(self, /) -> float:
        """
        A lower bound on the remaining lease, in seconds. 0 if the lease has expired or this ticket is no
        longer responsible for the release.
        """
    def renew(self, /, queue: CompletionQueue | None, number: SupportsIndex, lease: int | float | timedelta) -> Call:
        """
        Renews the lease.
        """
    @property
    def token(self, /) -> int: ...
    @property
    def tokens(self, /) -> list[tuple[str, int]]:
        """
        For a multi-lock ticket, the key and fencing token of each lock.
        """
    def why_gone(self, /) -> Failure:
        """
        Returns the error that explains why the ticket is no longer usable.
        """

@final
class Keeping:
    """
    The auto-renewal of a lock. Renewal stops with the ticket, not with this object.
    """
    def is_lost(self, /) -> bool:
        """
        Whether the lock is lost. Always true in a forked child, because the parent holds the lock.
        """
    def loss_reason(self, /) -> str | None:
        """
        Describes why the lock is lost, if it is.
        """
    def lost(self, /, queue: CompletionQueue | None, number: SupportsIndex) -> Call:
        """
        Waits until the lock is no longer held: `True` if it was lost, `False` if it was released.
        """

@final
class LocalServer:
    """
    An in-process server that runs until it is stopped.
    """
    @property
    def address(self, /) -> str:
        """
        The listen address, as `host:port`.
        """
    @staticmethod
    def start() -> LocalServer:
        """
        Starts a server.
        """
    def stop(self, /) -> None:
        """
        Stops the server and closes its connections. Does nothing in a forked child, because the server
        belongs to the parent.
        """

def close_log() -> None:
    """
    Closes the pipe. Its reader sees EOF, and further events are dropped.
    """

def defaults() -> tuple[int, int]:
    """
    The defaults of `wait` and `lease`.
    """

def forks() -> int:
    """
    The number of forks between the process that loaded the module and this one.
    """

def kinds() -> list[tuple[str, str]]:
    """
    Returns the language-independent name of each error kind, with the name of its exception class.
    """

def open_log(is_threaded: bool) -> int:
    """
    Opens this process's log pipe and returns the file descriptor to read with `read_log`. Each line is a
    JSON list of the `logging` level and the message.
    """

def python_forks(begins: bool) -> None:
    """
    Called before and after a fork made by Python.
    """

def read_log(pipe: SupportsIndex) -> bytes:
    """
    Blocks until the pipe has data and returns it. The result is empty at EOF.
    """

def read_secs(name: str, value: int | float | timedelta) -> float | Failure:
    """
    Parses a duration that the Python layer needs itself, and returns it in seconds.
    """

def settle(timeout_secs: SupportsFloat | SupportsIndex) -> bool:
    """
    Waits until no thread is running in this module, and returns whether that happened in time.

    During shutdown, the interpreter kills every thread that requests the GIL, and a thread must not be
    killed with Rust frames on its stack.
    """

def watch_forks() -> None:
    """
    Registers the fork handlers. Called once, before anything else is created.
    """

def yield_to_forks() -> None:
    """
    Yields to a waiting fork, between two log lines.
    """
