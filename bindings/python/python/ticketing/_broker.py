"""The client, `TicketBroker`."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterable
from typing import Any, NoReturn, overload

from . import _exit
from ._acquire import Acquire, AcquireAll, key_list, to_ticket
from ._calls import run_call, run_call_sync
from ._errors import TicketClosed, TicketInvalidInput, to_exception
from ._fork import check_fork
from ._lock import Lock, Locks
from ._log import forward_log
from ._ticket import Ticket
from ._ticketing import Broker, Failure, defaults
from ._tickets import Tickets
from ._types import ConnectionStatus, Seconds, TlsOptions

DEFAULT_WAIT, DEFAULT_LEASE = defaults()


class TicketBroker:
    """A client that acquires and releases locks, and manages its own connections.

    The client connects in the background and retries until a server is reachable.
    Share one client among all threads and event loops of a process; each process
    needs its own. Call `close` when done, or use `async with` or `with`.

    - `addrs`: the `host:port` addresses of all servers, as an iterable or a
      comma-separated string. The default port is 5225. IPv6 addresses need brackets.
    - `secret`: the secret shared with the servers. `token` is its older name.
    - `tls`: `True` for the system trust store, or a `TlsOptions`.
    - `expect_domain`: use only servers in this fencing domain.
    - `max_pending`: the limit on pending acquires, and separately on pending releases.
      Requests above the limit are rejected.
    - `only_configured`: do not follow a redirect to a leader that is not in `addrs`.
    - `client_name`: the name that operators see next to this client's locks, truncated
      to 48 bytes. Defaults to program and host, such as `payroll.py@db3`. An empty
      string sends no name.

    Raises `TicketInvalidInput` for invalid settings, and `TicketTlsError` for
    unusable certificates or server names.

    >>> import asyncio, ticketing
    >>> async def main() -> None:
    ...     async with ticketing.TicketBroker(["127.0.0.1:5225"]) as broker:
    ...         async with broker.lock("seat:12", wait=30, lease=10) as ticket:
    ...             print("our turn, token", ticket.token)
    """

    _closed = True  # Until `__init__` succeeds, there is nothing to close.

    def __init__(
        self,
        addrs: str | Iterable[str],
        *,
        secret: str | bytes | None = None,
        tls: bool | TlsOptions = False,
        expect_domain: str | None = None,
        max_pending: int | None = None,
        only_configured: bool = False,
        client_name: str | None = None,
        token: str | bytes | None = None,
    ) -> None:
        self._addresses = [addrs] if isinstance(addrs, str) else list(addrs)
        check_fork()
        if _exit.is_exiting():
            raise TicketClosed("cannot create a client during interpreter shutdown")
        forward_log()
        started = Broker.start(
            self._addresses,
            _bytes("secret", secret),
            _bytes("token", token),
            _tls(tls),
            expect_domain,
            max_pending,
            only_configured,
            client_name,
        )
        if isinstance(started, Failure):
            raise to_exception(started)
        self._core = started
        self._closed = False
        _exit.register(self)

    def acquire(
        self,
        key: str,
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> Acquire:
        """Waits in the queue of `key` for up to `wait`, then holds the lock for at most `lease`.

        `wait` is 0 to 255 s, where 0 is a single attempt that never queues. `lease` is
        1 to 250 s. Fractions of a second are rounded up. A grant with less than
        `min_remaining` of its lease left is released immediately. The lock is not
        re-entrant: its holder queues like any other caller.

        Await the result: `ticket = await broker.acquire("seat:12")`. The request starts
        when it is awaited or its task runs. If cancelled, it leaves the queue, and a
        grant that still arrives is released.

        The ticket holds the lock, so keep a reference for as long as you need the lock.
        A `with` block releases it on exit; see `Ticket`, which also describes
        `raise_on_release_error`.

        Raises the following. The lock is not held, except possibly after `TicketIndeterminate`:

        - `TicketTimeout`, `TicketBusy`, `TicketNotConnected`
        - `TicketIndeterminate`: the request was sent but no response arrived. See its `verify`.
        - `TicketInsufficientLease`: the grant arrived too late to be useful, and was released
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`: nothing was sent
        - `TicketAuthError`, `TicketTlsError`, `TicketWrongDomain` (the configuration
          errors): every connection fails for that reason
        """
        return Acquire(self._core.acquire, (key, wait, lease, min_remaining), raise_on_release_error)

    def acquire_sync(
        self,
        key: str,
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> Ticket:
        """Blocking variant of `acquire`. Blocks only the calling thread."""
        outcome = run_call_sync(self._core.acquire, key, wait, lease, min_remaining)
        return to_ticket(Ticket, outcome, raise_on_release_error)

    def try_acquire(
        self, key: str, lease: Seconds = DEFAULT_LEASE, *, raise_on_release_error: bool = False
    ) -> Acquire:
        """Makes a single attempt without queueing. Raises `TicketTimeout` if the lock is held."""
        return Acquire(self._core.acquire, (key, 0, lease, None), raise_on_release_error)

    def try_acquire_sync(
        self, key: str, lease: Seconds = DEFAULT_LEASE, *, raise_on_release_error: bool = False
    ) -> Ticket:
        """Blocking variant of `try_acquire`."""
        return to_ticket(Ticket, run_call_sync(self._core.acquire, key, 0, lease, None), raise_on_release_error)

    def acquire_all(
        self,
        keys: Iterable[str],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> AcquireAll:
        """Acquires 2 to 32 distinct locks, all or nothing.

        Locks are acquired in the byte order of their keys, so calls that list the same
        keys in different orders cannot deadlock. `wait` is the total for all locks. Locks
        already acquired are renewed while the call waits for the next one, and are
        released if the call fails or is cancelled.

        Await the result: `both = await broker.acquire_all(["account:7", "account:12"])`.
        `Tickets` is used like a `Ticket`. For a block, pass multiple keys to `lock`.

        Raises the same errors as `acquire`, for the lock that was not acquired. After
        `TicketIndeterminate`, that lock is also released in the background.
        """
        return AcquireAll(self._core.acquire_all, (key_list(keys), wait, lease, min_remaining), raise_on_release_error)

    def acquire_all_sync(
        self,
        keys: Iterable[str],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> Tickets:
        """Blocking variant of `acquire_all`."""
        outcome = run_call_sync(self._core.acquire_all, key_list(keys), wait, lease, min_remaining)
        return to_ticket(Tickets, outcome, raise_on_release_error)

    # A `str` is a single key, although it is also an `Iterable[str]`.
    @overload
    def lock(  # type: ignore[overload-overlap]
        self,
        key: str,
        wait: Seconds = ...,
        lease: Seconds = ...,
        *,
        min_remaining: Seconds | None = ...,
        raise_on_release_error: bool = ...,
        keep: Seconds | None = ...,
    ) -> Lock: ...

    @overload
    def lock(
        self,
        key: Iterable[str],
        wait: Seconds = ...,
        lease: Seconds = ...,
        *,
        min_remaining: Seconds | None = ...,
        raise_on_release_error: bool = ...,
        keep: Seconds | None = ...,
    ) -> Locks: ...

    def lock(
        self,
        key: str | Iterable[str],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
        keep: Seconds | None = None,
    ) -> Lock | Locks:
        """Returns a context manager and decorator for one or more locks. See `Lock` and `Locks`.

        With `keep`, the lease is auto-renewed while the block runs, for at most that duration.

        >>> async def transfer(broker: "TicketBroker") -> None:
        ...     async with broker.lock("account:7") as ticket:
        ...         print("write with the token", ticket.token)
        ...     async with broker.lock(["account:7", "account:12"]) as both:
        ...         print("write with the tokens", both.tokens)
        """
        options: dict[str, Any] = {
            "wait": wait,
            "lease": lease,
            "min_remaining": min_remaining,
            "raise_on_release_error": raise_on_release_error,
        }
        if isinstance(key, (str, bytes)) or not hasattr(key, "__iter__"):
            # The acquire rejects a key that is not a `str`.
            return Lock(self, key, keep, **options)
        return Locks(self, list(key), keep, **options)

    async def release(self, key: str, token: int) -> None:
        """Releases the lock granted with exactly this token, whichever client acquired it.

        Use this for a `Grant`. A `Ticket` has its own `release`.

        Raises the same errors as `Ticket.release`. Also raises `TicketInvalidInput`,
        `TicketClientCapacity`, `TicketClosed` and the configuration errors, in which
        case nothing was sent.
        """
        await run_call(self._core.release, key, token)

    def release_sync(self, key: str, token: int) -> None:
        """Blocking variant of `release`."""
        run_call_sync(self._core.release, key, token)

    async def wait_ready(self, timeout: Seconds = 10) -> None:
        """Waits until a session is open that can serve lock requests.

        Raises `TicketAuthError`, `TicketTlsError` or `TicketWrongDomain` as soon
        as every connection fails for that reason, `TicketNotConnected` on timeout,
        and `TicketClosed`.
        """
        await run_call(self._core.wait_ready, timeout)

    def wait_ready_sync(self, timeout: Seconds = 10) -> None:
        """Blocking variant of `wait_ready`."""
        run_call_sync(self._core.wait_ready, timeout)

    def connections(self) -> list[ConnectionStatus]:
        """Returns the status of each connection, in the order of the addresses."""
        statuses = self._core.connections()
        if isinstance(statuses, Failure):
            raise to_exception(statuses)
        return [ConnectionStatus(*status) for status in statuses]

    async def close(self) -> None:
        """Closes the client gracefully, within 5 s, or 2 s if no server responds.

        New acquires are rejected. Pending ones fail with `TicketClosed`, or with
        `TicketIndeterminate` if their outcome is unknown. Every lock that a ticket
        still holds is released, which invalidates the ticket. Detached locks stay
        held. Closing is idempotent.
        """
        self._closed = True
        try:
            await run_call(self._core.close)
        except TicketClosed:
            pass
        else:
            self._core.join()

    def close_sync(self) -> None:
        """Blocking variant of `close`."""
        self._closed = True
        try:
            run_call_sync(self._core.close)
        except TicketClosed:
            pass
        else:
            self._core.join()

    async def __aenter__(self) -> TicketBroker:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __enter__(self) -> TicketBroker:
        return self

    def __exit__(self, *_: object) -> None:
        self.close_sync()

    def __repr__(self) -> str:
        return f"<TicketBroker {', '.join(self._addresses)}{' closed' if self._closed else ''}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a TicketBroker cannot be pickled; create one in each process")

    def __del__(self, _warn: Any = warnings.warn) -> None:
        if not self._closed and self._core.is_here():
            _warn(f"{self!r} was never closed", ResourceWarning, source=self, stacklevel=2)


def _tls(tls: Any) -> tuple[str | None, bytes | None, str | None, bool] | None:
    if not tls:
        return None
    options = TlsOptions() if tls is True else tls
    if not isinstance(options, TlsOptions):
        raise TypeError(f"tls must be a bool or a TlsOptions, not {type(tls).__name__}")
    ca_file = None if options.ca_file is None else os.fsdecode(options.ca_file)
    ca_pem = _bytes("ca_pem", options.ca_pem)
    return ca_file, ca_pem, options.server_name, options.dangerously_accept_any_certificate


def _bytes(name: str, value: str | bytes | None) -> bytes | None:
    if not isinstance(value, str):
        return value
    try:
        return value.encode()
    except UnicodeEncodeError:
        # Do not chain the `UnicodeEncodeError`, which contains the secret.
        raise TicketInvalidInput(f"{name} is not valid Unicode: it contains a lone surrogate") from None


def connect(
    *addrs: str | list[str] | tuple[str, ...],
    secret: str | bytes | None = None,
    tls: bool | TlsOptions = False,
    expect_domain: str | None = None,
    max_pending: int | None = None,
    only_configured: bool = False,
    client_name: str | None = None,
    token: str | bytes | None = None,
) -> TicketBroker:
    """Creates a client for these servers, which connects in the background. See `TicketBroker`.

    Pass the addresses as separate arguments, a comma-separated string or a list.

    >>> broker = connect("127.0.0.1:5225")
    >>> broker.close_sync()
    """
    return TicketBroker(
        [address for addr in addrs for address in (addr if isinstance(addr, (list, tuple)) else [addr])],
        secret=secret,
        tls=tls,
        expect_domain=expect_domain,
        max_pending=max_pending,
        only_configured=only_configured,
        client_name=client_name,
        token=token,
    )
