"""The broker: what acquires and releases locks."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterable
from typing import Any, NoReturn, overload

from . import _exit
from ._acquire import Acquire, AcquireAll, acquired, names
from ._calls import ask, ask_sync
from ._errors import TicketClosed, TicketInvalidInput, error_of
from ._fork import notice_fork
from ._lock import Lock, Locks
from ._log import forward_log
from ._ticket import Ticket
from ._ticketing import Broker, Failure, defaults
from ._tickets import Tickets
from ._types import ConnectionStatus, Seconds, TlsOptions

DEFAULT_WAIT, DEFAULT_LEASE = defaults()


class TicketBroker:
    """Acquires and releases locks, over connections that it keeps by itself.

    It connects in the background: a server that is not there yet is found when
    it comes. One broker serves all threads and event loops of a process; each
    process needs its own. End it with `close`, or use it in `async with` or
    `with`.

    `addrs` are the addresses of all servers, as `host:port` (without a port it is
    5225, an IPv6 address stands in brackets), one by one or with commas between. `secret` is the secret shared with
    them; `token` is its older name. `tls` is `True` for the system's roots, or a `TlsOptions`. With
    `expect_domain`, only servers of that fencing domain are talked to. More than
    `max_pending` acquires, and as many releases, are refused. A leader that a server names is dialled too, unless
    `only_configured` is set.

    `client_name` is what operators see beside the locks that this broker holds; the first 48 bytes count. By default it is
    program and host, such as `payroll.py@db3`; an empty one says nothing.

    Raises `TicketInvalidInput` for settings that make no sense, and
    `TicketTlsError` for certificates or names that cannot be used.

    >>> import asyncio, ticketing
    >>> async def main() -> None:
    ...     async with ticketing.TicketBroker(["127.0.0.1:5225"]) as broker:
    ...         async with broker.lock("seat:12", wait=30, lease=10) as ticket:
    ...             print("our turn, token", ticket.token)
    """

    _closed = True  # Until there is something to close, also where the arguments are wrong.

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
        notice_fork()
        if _exit.is_ending():
            raise TicketClosed("the interpreter is ending")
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
            raise error_of(started)
        self._core = started
        self._closed = False
        _exit.remember(self)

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

        `wait` is 0 (one immediate try that never queues) to 255 s, `lease` 1 s to
        250 s; fractions of a second are rounded up. A grant with less than
        `min_remaining` left of its lease is given back at once. The lock is not
        re-entrant: its holder queues like anybody else.

        Await it: `ticket = await broker.acquire("seat:12")`. It begins when it is
        awaited, or its task runs. Cancelled, it leaves the queue, and a grant that
        comes all the same is given back.

        The ticket is the lock: keep it for as long as you need that. In a `with`
        block it is released at the end, as `Ticket` says, and
        `raise_on_release_error` is for there.

        Raises, of which only `TicketIndeterminate` leaves open whether the lock is held:

        - `TicketTimeout`, `TicketBusy`, `TicketNotConnected`
        - `TicketIndeterminate`: sent, and no answer came. See its `verify`.
        - `TicketInsufficientLease`: granted too late to be of use, and given back
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`: nothing was sent
        - `TicketAuthError`, `TicketTlsError`, `TicketWrongDomain`: every connection
          fails for that reason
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
        """Like `acquire`, for threads: blocks this one, and no other."""
        outcome = ask_sync(self._core.acquire, key, wait, lease, min_remaining)
        return acquired(Ticket, outcome, raise_on_release_error)

    def try_acquire(
        self, key: str, lease: Seconds = DEFAULT_LEASE, *, raise_on_release_error: bool = False
    ) -> Acquire:
        """One immediate try that never enters the queue; `TicketTimeout` if the lock is held."""
        return Acquire(self._core.acquire, (key, 0, lease, None), raise_on_release_error)

    def try_acquire_sync(
        self, key: str, lease: Seconds = DEFAULT_LEASE, *, raise_on_release_error: bool = False
    ) -> Ticket:
        """Like `try_acquire`, for threads."""
        return acquired(Ticket, ask_sync(self._core.acquire, key, 0, lease, None), raise_on_release_error)

    def acquire_all(
        self,
        keys: Iterable[str],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> AcquireAll:
        """Acquires 2 to 32 different locks, or none of them.

        Calls that name the same locks in another order do not block each other for
        ever: all take them in the order of the bytes of their names. `wait` counts for
        all of them together. What is held already is renewed while it waits for the
        next one, and given back if that fails, or if it is cancelled.

        Await it as `acquire`: `both = await broker.acquire_all(["account:7", "account:12"])`.
        The `Tickets` are used like a `Ticket`. For a block there is `lock` with several keys.

        Raises what `acquire` raises, for the lock that could not be had. After
        `TicketIndeterminate` that one is given back in the background, too.
        """
        return AcquireAll(self._core.acquire_all, (names(keys), wait, lease, min_remaining), raise_on_release_error)

    def acquire_all_sync(
        self,
        keys: Iterable[str],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        raise_on_release_error: bool = False,
    ) -> Tickets:
        """Like `acquire_all`, for threads."""
        outcome = ask_sync(self._core.acquire_all, names(keys), wait, lease, min_remaining)
        return acquired(Tickets, outcome, raise_on_release_error)

    # A text is one key, though it is an iterable of texts, too.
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
        """The lock, or several at once, as a context manager or a decorator; see `Lock` and `Locks`.

        With `keep` the lease is renewed as long as the block runs, for at most that time.

        >>> async def transfer(broker: "TicketBroker") -> None:
        ...     async with broker.lock("account:7") as ticket:
        ...         print("write with the token", ticket.token)
        ...     async with broker.lock(["account:7", "account:12"]) as both:
        ...         print("write with the tokens", both.tokens)
        """
        wishes: dict[str, Any] = {
            "wait": wait,
            "lease": lease,
            "min_remaining": min_remaining,
            "raise_on_release_error": raise_on_release_error,
        }
        if isinstance(key, (str, bytes)) or not hasattr(key, "__iter__"):
            # Where it is no text, the acquire refuses it.
            return Lock(self, key, keep, **wishes)
        return Locks(self, list(key), keep, **wishes)

    async def release(self, key: str, token: int) -> None:
        """Gives back the lock that was granted under exactly this token, wherever it was granted.

        A `Ticket` does that by itself; this is for a `Grant`.

        Raises what `Ticket.release` raises; and `TicketInvalidInput`,
        `TicketClientCapacity`, `TicketClosed`, and the errors of configuration,
        when nothing was sent.
        """
        await ask(self._core.release, key, token)

    def release_sync(self, key: str, token: int) -> None:
        """Like `release`, for threads."""
        ask_sync(self._core.release, key, token)

    async def wait_ready(self, timeout: Seconds = 10) -> None:
        """Waits until a session is open that can be asked for locks.

        Raises `TicketAuthError`, `TicketTlsError` or `TicketWrongDomain` as soon
        as every connection fails for that reason; `TicketNotConnected` when the
        time is over; `TicketClosed`.
        """
        await ask(self._core.wait_ready, timeout)

    def wait_ready_sync(self, timeout: Seconds = 10) -> None:
        """Like `wait_ready`, for threads."""
        ask_sync(self._core.wait_ready, timeout)

    def connections(self) -> list[ConnectionStatus]:
        """How the connections stand, in the order of the addresses."""
        known = self._core.connections()
        if isinstance(known, Failure):
            raise error_of(known)
        return [ConnectionStatus(*status) for status in known]

    async def close(self) -> None:
        """Ends the broker in order, within 5 s, and within 2 s where no server answers.

        No acquire begins any more, those that wait end (`TicketClosed`, or
        `TicketIndeterminate` where that cannot be known), and every lock that a
        ticket still holds is given back. Those tickets are over; what was detached
        stays. Closing twice does no harm.
        """
        self._closed = True
        try:
            await ask(self._core.close)
        except TicketClosed:
            pass
        else:
            self._core.join()

    def close_sync(self) -> None:
        """Like `close`, for threads."""
        self._closed = True
        try:
            ask_sync(self._core.close)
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
        raise TypeError("a TicketBroker cannot be pickled; make one in each process")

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
        # That error would show the secret.
        raise TicketInvalidInput(f"{name} is not valid Unicode: it has half a surrogate pair") from None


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
    """A broker for these servers; it connects in the background. See `TicketBroker`.

    Name them one by one, with commas between, or as a list.

    >>> broker = connect("127.0.0.1:5225")
    >>> broker.close_sync()
    """
    return TicketBroker(
        [one for addr in addrs for one in (addr if isinstance(addr, (list, tuple)) else [addr])],
        secret=secret,
        tls=tls,
        expect_domain=expect_domain,
        max_pending=max_pending,
        only_configured=only_configured,
        client_name=client_name,
        token=token,
    )
