"""Leader election: campaigning, and observing the leader."""

from collections.abc import Callable

from ._calls import run, run_sync
from ._keys import to_key
from ._lock import LockBase
from ._loss import Kept
from ._misuse import warn_in_loop
from ._ticket import Ticket
from ._ticketing import Client, Request, WatchState, to_secs
from ._types import KeyStatus, Leader, Seconds


class Leadership(Ticket):
    """The leadership of an election, in a `Campaign` or an `Elector`: a `Ticket` that is already auto-renewed.

    Fence the leader's writes with its `token`, which exceeds that of every earlier leader, or
    pass it to a fencing helper. The end of the block resigns, and `release` resigns earlier.
    """

    __slots__ = ()

    def step_down(self) -> None:
        """Requests the end of this term, from any thread or task, and returns immediately.

        It is a stop request: `should_stop` becomes true, and an `async def` is cancelled. The leadership is
        renewed until the function or block has ended. An `Elector` then campaigns again.
        """
        self._handle.request_stop()

    def keep(self, up_to: Seconds, on_lost: Callable[[], object] | None = None) -> Kept:
        """Registers `on_lost`, for code that accepts any `Ticket`. `up_to` does not limit a leadership.

        Without `on_lost`, raises `TicketInvalidInput`, because the call would have no effect.
        """
        if on_lost is None:
            return super().keep(up_to)
        to_secs("up_to", up_to)
        self.on_lost(on_lost)
        return self.kept


class Campaign(LockBase[Leadership]):
    """Holds the leadership of an election around a block or a function. Returned by `TicketBroker.campaign`.

    Behaves like a `Lock`, with a `Leadership` as its ticket, which the block may also detach. A loss cancels the
    task of an `async with` block or a decorated `async def`. A thread must check `should_stop` or call
    `wait_for_stop_sync`. The exit then raises `TicketNotHeld`. To remain a candidate after a loss, use an `Elector`.

    >>> import asyncio
    >>> async def schedule(broker: "TicketBroker") -> None:
    ...     async with broker.campaign("scheduler", "10.0.0.5:8080") as leadership:
    ...         while True:
    ...             print("start the due jobs with the token", leadership.token)
    ...             await asyncio.sleep(1)
    """

    __slots__ = ()
    _result_type = Leadership

    def cancel(self) -> None:
        """Withdraws the candidate permanently, from any thread, with the effects of setting a `StopEvent`.

        A waiting or later block raises `CancelledError`. A leader gets a stop request.
        """
        if self._stop is not None:
            self._stop.set()

    def _usage(self) -> str:
        return "campaign({!r}, value)"

    def _request(self) -> Request:
        return self._client.campaign(to_key(self._keys, "name"), to_key(self._options["value"], "value"), self._options)


class Watch:
    """An endless iterator over the leaders of an election. Returned by `TicketBroker.watch`.

    It yields the current leader at once, and then each change. `None` means that there is no
    leader. A leader that is replaced between two steps is skipped. Use `async for`, or `for`
    without an event loop. Nothing is pending between steps, so a watch needs no closing.

    A step raises the errors of `TicketBroker.status`, including `TicketClosed` when the client
    closes. Only the first result can fail with `TicketNotConnected`: afterwards the watch waits
    through outages. It stays usable after an error or a cancellation, and misses no change.

    >>> async def follow(broker: "TicketBroker") -> None:
    ...     async for leader in broker.watch("scheduler"):
    ...         print("no leader" if leader is None else leader.value)
    """

    __slots__ = ("_client", "_name", "_state")

    def __init__(self, client: Client, name: str) -> None:
        self._client = client
        self._name = name
        self._state = WatchState()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Leader | None:
        return key_status(*await run(self._client.next_leader, self._name, self._state)).leader

    def __iter__(self) -> Watch:
        warn_in_loop("`for`", "use `async for`", until="the leader changes")
        return self

    def __next__(self) -> Leader | None:
        return key_status(*run_sync(self._client.next_leader, self._name, self._state)).leader

    def __repr__(self) -> str:
        return f"<Watch name={self._name!r}>"


def key_status(value: str | None, token: int, holders: int, waiters: int) -> KeyStatus:
    """Converts the result of `Client.status` or `Client.next_leader`."""
    return KeyStatus(None if value is None else Leader(value, token), holders, waiters)
