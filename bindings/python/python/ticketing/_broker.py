"""The client, `TicketBroker`."""

import asyncio
import concurrent.futures
import inspect
import os
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NoReturn, cast, overload

from ._acquire import Acquire, AcquireAll
from ._calls import run, run_sync
from ._election import Campaign, Leadership, Watch, key_status
from ._elector import Elector
from ._errors import TicketClosed
from ._grant import Grant, grant_json
from ._keys import StringLike, is_key_list, to_key, to_keys
from ._lock import Lock, Locks
from ._process import clients, current_process
from ._settings import to_bytes, to_path, to_tls
from ._stop import StopEvent
from ._telemetry import FLUSH_SECS, unsubscribe
from ._ticket import Ticket, Tickets
from ._ticketing import Client, to_secs
from ._try_lock import SkippableLock, SkippableLocks, TryLock
from ._types import ConnectionStatus, KeyStatus, Leader, Options, Seconds, TlsOptions
from ._unawaited import acquiring, needs_loop
from ._workers import try_track_anyio_workers

DEFAULT_WAIT = 30
DEFAULT_LEASE = 60
DEFAULT_CAMPAIGN_LEASE = 10
DEFAULT_DRAIN_TIMEOUT = 5


class TicketBroker:
    """A client that acquires and releases locks, and manages its own connections.

    The client connects in the background and retries until a server is reachable.
    Share one client among all threads and event loops. In a forked child, it opens new
    connections on first use. Call `close` when done, or use `async with` or `with`.
    `from_env` reads these settings from environment variables.

    - `addrs`: the `host:port` addresses of all servers, as an iterable or a
      comma-separated string. The default port is 5225. IPv6 addresses need brackets.
    - `secret`: the secret shared with the servers.
    - `secret_file`: a file with the secret, instead of `secret`. It is read again on each
      reconnect, so the secret can be rotated without a restart.
    - `tls`: `True` for the system trust store, or a `TlsOptions`, whose files are also read again.
    - `expect_domain`: use only servers in this fencing domain.
    - `max_pending`: the limit on pending acquires, and separately on pending releases.
      Requests above the limit are rejected.
    - `only_configured`: do not follow a redirect to a leader that is not in `addrs`.
    - `client_name`: the name that operators see next to this client's locks, truncated
      to 48 bytes. Defaults to program, host and PID, such as `payroll.py@db3[42]`. An empty
      string sends no name.
    - `drain_timeout`: how long `close` and the interpreter's exit wait for running blocks and terms.

    Raises `TicketInvalidInput` for invalid settings, `TicketTlsError` for unusable certificates
    or server names, and `TicketClientCapacity` if the process has no free thread or descriptor.

    >>> import asyncio, ticketing
    >>> async def main() -> None:
    ...     async with ticketing.TicketBroker(["127.0.0.1:5225"]) as broker:
    ...         async with broker.hold("seat:12") as ticket:
    ...             print("acquired, token", ticket.token)
    """

    _closed = True  # Until `__init__` succeeds, there is nothing to close.

    def __init__(
        self,
        addrs: str | Iterable[str],
        *,
        secret: str | bytes | None = None,
        secret_file: str | os.PathLike[str] | None = None,
        tls: bool | TlsOptions = False,
        expect_domain: str | None = None,
        max_pending: int | None = None,
        only_configured: bool = False,
        client_name: str | None = None,
        drain_timeout: Seconds = DEFAULT_DRAIN_TIMEOUT,
    ) -> None:
        if cast("object", addrs) is None:
            raise TypeError("addrs must be a string or an iterable of strings, not NoneType")
        addresses = [addrs] if isinstance(addrs, str) else list(addrs)
        secrets = to_bytes("secret", secret), to_path("secret_file", secret_file)
        settings = *secrets, to_tls(tls), expect_domain, max_pending, only_configured, client_name
        self._open(drain_timeout, lambda secs: (Client(addresses, *settings, secs), addresses))

    def _open(self, drain_timeout: Seconds, create: Callable[[float], tuple[Client, list[str]]]) -> None:
        """`create` takes the drain timeout in seconds, and returns the core client and its addresses."""
        if current_process().is_exiting:
            raise TicketClosed("cannot create a client during interpreter shutdown")
        self._drain_secs = to_secs("drain_timeout", drain_timeout)
        self._client, self._addresses = create(self._drain_secs)
        self._closed = False
        clients[id(self._client)] = self._client
        # A block that starts in an AnyIO job would be too late to track that job.
        try_track_anyio_workers()

    # A `str` is a single key, although it is also an `Iterable[str]`.
    @overload
    def hold(  # type: ignore[overload-overlap]
        self, key: str | StringLike, *, wait: Seconds | None = ..., lease: Seconds | None = ..., shared: bool = ...,
        limit: int | None = ..., min_remaining: Seconds | None = ..., hold_at_least: Seconds | None = ...,
        deadline: Seconds | None = ..., keep: Seconds | None = ..., stop: StopEvent | None = ...,
    ) -> Lock: ...  # fmt: skip

    @overload
    def hold(
        self, key: Iterable[str | StringLike], *, wait: Seconds | None = ..., lease: Seconds | None = ...,
        min_remaining: Seconds | None = ..., hold_at_least: Seconds | None = ..., deadline: Seconds | None = ...,
        keep: Seconds | None = ..., stop: StopEvent | None = ...,
    ) -> Locks: ...  # fmt: skip

    def hold(
        self,
        key: str | StringLike | Iterable[str | StringLike],
        *,
        wait: Seconds | None = None,
        lease: Seconds | None = None,
        shared: bool = False,
        limit: int | None = None,
        min_remaining: Seconds | None = None,
        hold_at_least: Seconds | None = None,
        deadline: Seconds | None = None,
        keep: Seconds | None = None,
        stop: StopEvent | None = None,
    ) -> Lock | Locks:
        """Holds one or more locks around a `with`, an `async with` or a decorated function, and raises after a loss.

        It waits for 60 s unless `wait` is set, and resolves an acquire that gets no response. The lease is 30 s unless
        `lease` is set, and is auto-renewed while the block runs. A block that hangs therefore keeps the lock, up to `keep`
        or the server's `--max-hold`. `keep` never shortens the first lease, so a short limit also needs a short `lease`.
        To lock and unlock separately, call `Lock.acquire` or `Lock.acquire_sync` on the result.

        - `key`: 1 to 128 bytes of UTF-8 without a space, CR or LF (see `key_for`), or a list of 1 to 256 keys. A list
          is acquired in byte order, all or nothing, and free keys take one round trip together.
        - `wait`: 0 to 24 h, where 0 is a single attempt. `lease` is 1 to 250 s. Both are rounded up to whole seconds.
        - `shared`, `limit`: a read lock, or one of `limit` permits (1 to 65,535). Each needs a single key.
        - `min_remaining`: rejects a grant with less of its lease left.
        - `hold_at_least`: the lock stays held for this long after the grant, up to the server's `--max-hold`, even if the
          block ends earlier and the process exits.
        - `deadline`: an unrounded limit on the wait, also if the server does not respond. Renewing a late grant
          can add up to 5 s.
        - `stop`: a `StopEvent` that cancels the wait, or signals the running block.

        A loss or a stop request, such as `close`, cancels an async block. A thread must check `ticket.should_stop()`.
        So must an async generator whose consumer resumes it from other tasks, because only the entering task is cancelled.
        If that task has ended, a loss logs a warning.

        Entering raises the errors of `acquire`, and `TicketUnsupported` if it needs a renewal that the server lacks. Exiting raises
        `TicketNotHeld`, with a `loss_reason`, if the lock was lost or a stop request ended an async block. The work may
        then have committed. An exception from the block takes precedence, and any other failed release is logged.
        Inside Django's `atomic()`, a blocking `hold` block raises `TicketInvalidInput`: its release would precede the commit.
        Other blocking calls emit a `TicketWarning` at such a release. The transaction of a `TestCase` is exempt.

        >>> async def sell(broker: "TicketBroker") -> None:
        ...     async with broker.hold("seat:12") as ticket:
        ...         print("write with the token", ticket.token)
        """
        options: Options = {"hold": True}
        # Reading the arguments costs as much as watching for a loss, and most calls have none.
        if not (shared is False and wait is lease is limit is min_remaining is hold_at_least is deadline is keep is None):
            options |= _hold_options(locals())
        return (Locks if type(key) is not str and is_key_list(key) else Lock)(self._client, key, options, stop)

    @overload
    def try_hold(  # type: ignore[overload-overlap]
        self, key: str | StringLike, *, wait: Seconds = ..., lease: Seconds | None = ..., shared: bool = ...,
        limit: int | None = ..., hold_at_least: Seconds | None = ..., deadline: Seconds | None = ...,
        keep: Seconds | None = ..., stop: StopEvent | None = ...,
    ) -> TryLock[Ticket]: ...  # fmt: skip

    @overload
    def try_hold(
        self, key: Iterable[str | StringLike], *, wait: Seconds = ..., lease: Seconds | None = ...,
        hold_at_least: Seconds | None = ..., deadline: Seconds | None = ..., keep: Seconds | None = ...,
        stop: StopEvent | None = ...,
    ) -> TryLock[Tickets]: ...  # fmt: skip

    def try_hold(
        self,
        key: str | StringLike | Iterable[str | StringLike],
        *,
        wait: Seconds = 0,
        lease: Seconds | None = None,
        shared: bool = False,
        limit: int | None = None,
        hold_at_least: Seconds | None = None,
        deadline: Seconds | None = None,
        keep: Seconds | None = None,
        stop: StopEvent | None = None,
    ) -> TryLock[Ticket] | TryLock[Tickets]:
        """Like `hold`, but reports a skip instead of raising if `key` is not available within `wait`.

        A decorated function then does not run. The body of a `with` always runs, so it must check `attempt.skipped`.
        Otherwise its exit raises `TypeError`; see `TryLock`. A list of keys is skipped unless all of them are available.

        With `hold_at_least`, a job that several hosts schedule runs once. An outage is raised, and is not a skip.
        Catching `TicketTimeout` around `hold` is no substitute, because it would also hide the timeouts of nested locks.
        """
        options = _try_hold_options(locals()) | {"hold": True}
        if is_key_list(key):
            return TryLock(SkippableLocks(self._client, key, options, stop))
        return TryLock(SkippableLock(self._client, key, options, stop))

    def acquire(
        self,
        key: str | StringLike,
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        shared: bool = False,
        limit: int | None = None,
        min_remaining: Seconds | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> Acquire:
        """Waits in the queue of `key` for up to `wait`, then holds the lock for a fixed `lease`.

        For work of unknown duration, use `hold`, which renews the lease.

        `wait` is 0 to 24 h, where 0 is a single attempt that never queues. `lease` is
        1 to 250 s. Fractions of a second are rounded up. A grant with less than
        `min_remaining` of its lease left is released immediately. The lock is not
        re-entrant: its holder queues like any other caller.

        A key is 1 to 128 bytes of UTF-8 without a space, CR or LF. See `key_for`.

        The lock is exclusive by default. With `shared=True` it is a read lock, which any
        number of shared holders can have at once. With `limit` (1 to 65,535) it is a permit of
        a semaphore with at most that many holders. Set only one of the two. All acquires of a
        key wait in one FIFO queue, and the smallest limit among the holders applies.

        With `hold_at_least` (see `hold`), the lock stays held for that long after the grant,
        even if it is released earlier. A shorter `lease` is raised to it, up to 250 s.

        `deadline` is an unrounded limit on the wait, also if the server does not
        respond. The call then raises `TicketTimeout`, or `TicketNotConnected` if no server is
        responding. `wait` still applies.

        With `resolve=True`, an acquire without a response is verified, and replaced by a new one if
        it was not granted. `TicketIndeterminate` is then raised only if the verification fails.

        Await the result: `ticket = await broker.acquire("seat:12")`. The request starts
        when it is awaited or its task runs. If cancelled, it leaves the queue, and a
        grant that still arrives is released.

        Release the ticket, or use it in a `with` block; see `Ticket`. A truth test of the result, which would
        pass without the lock if the `await` is missing, raises `TypeError`.

        Raises the following. The lock is not held, except possibly after `TicketIndeterminate`:

        - `TicketTimeout`, `TicketBusy`, `TicketNotConnected`
        - `TicketIndeterminate`: the request was sent but no response arrived. See its `verify`.
        - `TicketInsufficientLease`: the grant arrived too late to be useful, and was released
        - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`: nothing was sent
        - `TicketUnsupported`: the servers are too old for one of the options
        - `TicketAuthError`, `TicketTlsError`, `TicketWrongDomain` (the configuration
          errors): every connection fails for that reason
        """
        options = _acquire_options(locals())
        return Acquire(self._client, to_key(key), options, "acquire")

    def acquire_sync(
        self,
        key: str | StringLike,
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        shared: bool = False,
        limit: int | None = None,
        min_remaining: Seconds | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> Ticket:
        """Blocking variant of `acquire`. Blocks only the calling thread."""
        options = _acquire_options(locals())
        handle = run_sync(self._client.acquire, to_key(key), options)
        return Ticket(handle, self._client)

    def try_acquire(
        self,
        key: str | StringLike,
        lease: Seconds = DEFAULT_LEASE,
        *,
        shared: bool = False,
        limit: int | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> Acquire:
        """Makes a single attempt without queueing. Raises `TicketTimeout` if the lock is not available."""
        options = _acquire_options(locals()) | {"wait": 0}
        return Acquire(self._client, to_key(key), options, "try_acquire")

    def try_acquire_sync(
        self,
        key: str | StringLike,
        lease: Seconds = DEFAULT_LEASE,
        *,
        shared: bool = False,
        limit: int | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> Ticket:
        """Blocking variant of `try_acquire`."""
        options = _acquire_options(locals()) | {"wait": 0}
        return Ticket(run_sync(self._client.acquire, to_key(key), options), self._client)

    def acquire_all(
        self,
        keys: Iterable[str | StringLike],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> AcquireAll:
        """Acquires 1 to 256 locks, all or nothing. Free keys take one round trip together. Duplicate keys are dropped.

        Locks are acquired in the byte order of their keys, so calls that list the same
        keys in different orders cannot deadlock. `wait` is the total for all locks. Locks
        already acquired are renewed while the call waits for the next one, and are
        released if the call fails or is cancelled.

        Await the result: `both = await broker.acquire_all(["account:7", "account:12"])`.
        `Tickets` is used like a `Ticket`. For a block, pass multiple keys to `hold`.

        Raises the same errors as `acquire`, for the lock that was not acquired. After
        `TicketIndeterminate`, that lock is also released in the background.
        """
        options = _acquire_options(locals())
        return AcquireAll(self._client, to_keys(keys), options, "acquire_all")

    def acquire_all_sync(
        self,
        keys: Iterable[str | StringLike],
        wait: Seconds = DEFAULT_WAIT,
        lease: Seconds = DEFAULT_LEASE,
        *,
        min_remaining: Seconds | None = None,
        hold_at_least: Seconds | None = None,
        resolve: bool = False,
        deadline: Seconds | None = None,
    ) -> Tickets:
        """Blocking variant of `acquire_all`."""
        options = _acquire_options(locals())
        handle = run_sync(self._client.acquire_all, to_keys(keys), options)
        return Tickets(handle, self._client)

    def campaign(
        self,
        name: str | StringLike,
        value: str | StringLike,
        wait: Seconds | None = None,
        lease: Seconds = DEFAULT_CAMPAIGN_LEASE,
        *,
        deadline: Seconds | None = None,
    ) -> Campaign:
        """Returns a context manager and decorator that waits to win the election `name`. See `Campaign`.

        An election is the exclusive lock with the key `name`, and candidates win in FIFO order.
        The winner publishes `value`, such as its address: one non-empty line, with at most 160
        bytes of UTF-8 together with `name`. `wait` is at most 24 h, or `None` for no limit.
        `lease` (1 to 250 s) is auto-renewed, and bounds the time to replace a crashed leader.
        `deadline` is an unrounded limit on the wait, as for `acquire`.

        Entering raises `TicketBusy` if the server rejects the candidate, `TicketUnsupported`,
        `TicketInvalidInput`, `TicketClosed` and the configuration errors. When `wait` elapses,
        it raises the error of the last attempt, usually `TicketTimeout`.
        """
        options = _campaign_options(locals()) | {"value": value}
        return Campaign(self._client, name, options, StopEvent())

    def elector(
        self,
        name: str | StringLike,
        value: str | StringLike,
        function: Callable[[Leadership], object],
        lease: Seconds = DEFAULT_CAMPAIGN_LEASE,
    ) -> Elector:
        """Returns an `Elector`, which calls `function` whenever this process is the leader of the election `name`.

        Once started, it campaigns through losses, outages and rejections until it is stopped.
        The other arguments are those of `campaign`. Raises `TicketInvalidInput` if one is invalid.
        """
        return Elector(self._client, to_key(name, "name"), to_key(value, "value"), function, _campaign_options(locals()))

    async def leader(self, name: str | StringLike) -> Leader | None:
        """Returns the leader of the election `name`, or `None`. Raises the same errors as `status`."""
        return (await self.status(to_key(name, "name"))).leader

    def leader_sync(self, name: str | StringLike) -> Leader | None:
        """Blocking variant of `leader`."""
        return self.status_sync(to_key(name, "name")).leader

    def watch(self, name: str | StringLike) -> Watch:
        """Follows the leader of the election `name`, with `async for` or `for`. See `Watch`."""
        return Watch(self._client, to_key(name, "name"))

    async def status(self, key: str | StringLike) -> KeyStatus:
        """Returns the number of holders and waiters of any key, and its leader.

        The read is linearizable, but can be outdated on arrival: only a lock and its fencing
        token protect data.

        Raises `TicketNotConnected` if there is no response within 5 s, `TicketBusy` if the server
        is at a limit, `TicketUnsupported`, `TicketInvalidInput`, `TicketClientCapacity`,
        `TicketClosed`, and the configuration errors.
        """
        return key_status(*await run(self._client.status, to_key(key)))

    def status_sync(self, key: str | StringLike) -> KeyStatus:
        """Blocking variant of `status`."""
        return key_status(*run_sync(self._client.status, to_key(key)))

    @overload
    async def adopt(self, grant: Grant | Mapping[str, Any], lease: Seconds = ...) -> Ticket: ...

    @overload
    async def adopt(self, grant: str | bytes, lease: Seconds = ...) -> Ticket | Tickets: ...

    @overload
    async def adopt(self, grant: Sequence[Grant | Mapping[str, Any]] | list[str], lease: Seconds = ...) -> Tickets: ...

    @acquiring
    async def adopt(self, grant: Any, lease: Seconds = DEFAULT_LEASE) -> Ticket | Tickets:
        """Takes over a detached lock, renews it for `lease`, and returns a ticket with a new fencing token.

        `grant` is a `Grant`, its JSON text or its `dict`, from an SDK in any language. A grant has one adopter: its
        token is invalid afterwards. To pass the lock on, `detach` the new ticket. To extend it without a ticket, call `renew`.

        A list of grants, or a JSON array, returns `Tickets`. If its first key in bytewise order fails, nothing changes. If
        another fails, or the call is cancelled, all locks are released. In an outage, the call can last as long as the lease.

        Raises `TicketNotHeld` if the grant was already adopted, has expired or is forged, `TicketInvalidInput` if it is
        malformed, `TicketUnsupported` if the server has no adoption, and the other errors of `Ticket.renew`.
        Without a running event loop, the call itself raises `RuntimeError`.

        >>> async def ship(broker: "TicketBroker", grant: dict[str, object]) -> None:
        ...     async with await broker.adopt(grant) as ticket:
        ...         print("write with the token", ticket.token)
        """
        handle = await run(self._client.adopt, grant_json(grant), lease)
        return (Tickets if handle.is_set() else Ticket)(handle, self._client)

    @overload
    def adopt_sync(self, grant: Grant | Mapping[str, Any], lease: Seconds = ...) -> Ticket: ...

    @overload
    def adopt_sync(self, grant: str | bytes, lease: Seconds = ...) -> Ticket | Tickets: ...

    @overload
    def adopt_sync(self, grant: Sequence[Grant | Mapping[str, Any]] | list[str], lease: Seconds = ...) -> Tickets: ...

    def adopt_sync(self, grant: Any, lease: Seconds = DEFAULT_LEASE) -> Ticket | Tickets:
        """Blocking variant of `adopt`."""
        handle = run_sync(self._client.adopt, grant_json(grant), lease)
        return (Tickets if handle.is_set() else Ticket)(handle, self._client)

    async def renew(self, key: str | StringLike, token: int, lease: Seconds) -> None:
        """Extends the lease of the lock with exactly this token to at least `lease` seconds from now (1 to 250).

        Use this for a `Grant`, which stays valid. A `Ticket` has its own `renew`, whose errors this also raises.
        """
        await run(self._client.renew, to_key(key), token, lease)

    def renew_sync(self, key: str | StringLike, token: int, lease: Seconds) -> None:
        """Blocking variant of `renew`."""
        run_sync(self._client.renew, to_key(key), token, lease)

    @needs_loop
    async def release(self, key: str | StringLike, token: int) -> None:
        """Releases the lock granted with exactly this token, whichever client acquired it.

        Use this for a `Grant`. A `Ticket` has its own `release`.

        Raises the same errors as `Ticket.release`. Also raises `TicketInvalidInput`,
        `TicketClientCapacity`, `TicketClosed` and the configuration errors, in which
        case nothing was sent. Without a running event loop, the call itself raises `RuntimeError`.
        """
        await run(self._client.release, to_key(key), token)

    def release_sync(self, key: str | StringLike, token: int) -> None:
        """Blocking variant of `release`."""
        run_sync(self._client.release, to_key(key), token)

    async def wait_ready(self, timeout: Seconds = 10) -> None:
        """Waits until a session is open that can serve lock requests.

        A new client is still connecting, so a `timeout` of 0 can fail although the servers are healthy.

        Raises `TicketAuthError`, `TicketTlsError` or `TicketWrongDomain` as soon
        as every connection fails for that reason, `TicketNotConnected` on timeout,
        and `TicketClosed`.
        """
        await run(self._client.wait_ready, timeout)

    def wait_ready_sync(self, timeout: Seconds = 10) -> None:
        """Blocking variant of `wait_ready`."""
        run_sync(self._client.wait_ready, timeout)

    def connections(self) -> list[ConnectionStatus]:
        """Returns the status of each connection, in the order of the addresses."""
        # In a forked child, this subscribes to the log before the client starts.
        current_process()
        return [ConnectionStatus(*status) for status in self._client.connections()]

    async def close(self) -> None:
        """Closes the client gracefully. Closing is idempotent.

        New acquires are rejected. Pending ones fail with `TicketClosed`, or with
        `TicketIndeterminate` if their outcome is unknown. A ticket of `acquire` outside a block is
        released, which invalidates it. Detached locks stay held.

        Running blocks and terms get a stop request (see `Ticket.should_stop`), and are renewed for up to
        `drain_timeout`. One that is still running then gets a loss, and its lease expires.
        An unscoped hold counts as a running block until its release.

        The package closes all clients at the interpreter's exit, also in forked children and `multiprocessing` workers.
        Python first waits for non-daemon threads without a limit, so close the client yourself if they run until a signal.
        A process that is killed or calls `os._exit`, as Celery's prefork workers do, leaves its leases to expire.
        """
        self._closed = True
        await run(self._client.close)
        self._client.join()
        if deliveries := unsubscribe(self._client):
            await asyncio.wait([asyncio.wrap_future(done) for done in deliveries], timeout=FLUSH_SECS)

    def close_sync(self) -> None:
        """Blocking variant of `close`."""
        self._closed = True
        run_sync(self._client.close)
        self._client.join()
        concurrent.futures.wait(unsubscribe(self._client), FLUSH_SECS)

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
        if not self._closed and self._client.is_started():
            _warn(f"{self!r} was never closed", ResourceWarning, source=self, stacklevel=2)


def _option_reader(method: Callable[..., object]) -> Callable[[Mapping[str, object]], Options]:
    """Returns a function that selects the options from a call's arguments. The signature of `method` declares them.

    `None` means "not set" only where it is the default. Elsewhere it is passed on, and raises `TypeError`.
    """
    defaults = {it.name: it.default for it in inspect.signature(method).parameters.values() if it.default is not it.empty}
    return lambda arguments: {
        name: arguments[name]
        for name, default in defaults.items()
        if name in arguments and not (arguments[name] is None and default is None)
    }


_acquire_options = _option_reader(TicketBroker.acquire)
_campaign_options = _option_reader(TicketBroker.campaign)
_hold_options = _option_reader(TicketBroker.hold)
_try_hold_options = _option_reader(TicketBroker.try_hold)
