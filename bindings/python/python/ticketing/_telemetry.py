"""Delivers the core's lock events to subscribers, each on its own thread, so that none can affect a lock."""

import atexit
import concurrent.futures
import contextlib
import threading
import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from ._errors import TicketClientCapacity, TicketClosed
from ._greenlets import forward_exit, running_hub, start_thread, wait_readable
from ._log import logger
from ._shortage import reporting_shortage
from ._ticketing import Client, Request, Subscription, fork_generation

#: How long a close or an exit waits for the remaining events to be delivered.
FLUSH_SECS = 1


class Event(NamedTuple):
    """A record of the core's observer hook. Unused fields are empty or 0."""

    kind: str
    keys: Sequence[str] = ()
    token: int = 0
    mode: str = ""
    outcome: str = ""
    start_ns: int = 0
    duration_secs: float = 0
    context: str = ""
    dropped: int = 0


class Subscriber:
    """Passes the events of a client to `deliver`, also in forked children. `capture` returns a caller's context."""

    def __init__(self, client: Client, deliver: Callable[[Event], None], capture: Callable[[], str]) -> None:
        self.client = weakref.ref(client)
        self.capture = capture
        self._deliver = deliver
        #: By fork generation. The future completes after the last event.
        self._readers: dict[int, tuple[Subscription, concurrent.futures.Future[None]]] = {}
        self._mutexes: dict[int, threading.RLock] = {}
        self._has_failed = False
        subscribers.add(self)
        # Exit handlers run in reverse order, so this precedes the shutdown of an existing exporter.
        atexit.register(self.close)
        self.start()

    def start(self) -> None:
        """Subscribes once in each process."""
        generation = fork_generation()
        if generation in self._readers:
            return
        with self._mutexes.setdefault(generation, threading.RLock()), contextlib.suppress(TicketClosed):
            if generation not in self._readers and (client := self.client()):
                with reporting_shortage("open a file descriptor"):
                    reader = self._readers[generation] = client.subscribe(), concurrent.futures.Future[None]()
                try:
                    start_thread("ticketing-telemetry", lambda: self._read(generation, *reader))
                except TicketClientCapacity:
                    # The next request tries again.
                    self._readers.pop(generation)[0].close()
                    raise

    def stop(self) -> list[concurrent.futures.Future[None]]:
        """Unsubscribes, and returns the pending delivery, if any."""
        subscribers.discard(self)
        if (reader := self._readers.get(fork_generation())) is None:
            return []
        reader[0].close()
        return [reader[1]]

    def close(self) -> None:
        concurrent.futures.wait(self.stop(), FLUSH_SECS)

    def _read(self, generation: int, subscription: Subscription, done: concurrent.futures.Future[None]) -> None:
        descriptor = None if running_hub() is None else subscription.fileno()
        while not subscription.is_finished():
            if descriptor is not None:
                wait_readable(descriptor, is_daemon=True)
            else:
                subscription.wait()
            for fields in subscription.drain():
                self._notify(Event(*fields))
        # A greenlet survives a fork, and must not end the child's subscription.
        if generation == fork_generation():
            self._notify(Event("connection", outcome="disconnected"))
            subscribers.discard(self)
            atexit.unregister(self.close)
            done.set_result(None)

    def _notify(self, event: Event) -> None:
        try:
            self._deliver(event)
        except BaseException as error:
            forward_exit(error)
            self.log_failure()

    def log_failure(self) -> None:
        if not self._has_failed:
            self._has_failed = True
            logger.exception("telemetry subscriber failed; further failures are not logged")


subscribers: set[Subscriber] = set()


def observed(create: Callable[..., Request], args: tuple[Any, ...]) -> Request:
    """Creates a request that carries the caller's context, if a subscriber needs it."""
    context = ""
    for subscriber in subscribers.copy():
        try:
            subscriber.start()
            context = context or subscriber.capture()
        except Exception:
            subscriber.log_failure()
    request = create(*args)
    if context:
        request.set_context(context)
    return request


def unsubscribe(client: Client) -> list[concurrent.futures.Future[None]]:
    """Stops the subscribers of a client, and returns their pending deliveries."""
    return [done for subscriber in subscribers.copy() if subscriber.client() is client for done in subscriber.stop()]
