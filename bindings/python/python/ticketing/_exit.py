"""Interpreter shutdown.

During finalization, Python kills any remaining thread, including daemon threads,
when it tries to take the GIL. Threads blocked in the extension module must return
before then, so an `atexit` hook closes all clients.
"""

from __future__ import annotations

import atexit
import weakref
from typing import TYPE_CHECKING

from . import _log
from ._fork import check_fork, register_child_hook
from ._ticketing import settle

if TYPE_CHECKING:
    from ._broker import TicketBroker

#: Exceeds the maximum duration of a close.
SETTLE_SECS = 6.0

_brokers: dict[int, weakref.ref[TicketBroker]] = {}
_exiting = False


def is_exiting() -> bool:
    """Returns whether shutdown has started, after which no client can be created."""
    return _exiting


def register(broker: TicketBroker) -> None:
    """Registers the client to be closed at exit, without keeping it alive."""
    broker_id = id(broker)
    # Bind the method here: a client can outlive the module's globals during shutdown.
    unregister = _brokers.pop
    _brokers[broker_id] = weakref.ref(broker, lambda _: unregister(broker_id, None))


def _at_exit() -> None:
    global _exiting
    _exiting = True
    check_fork()
    brokers = [broker for reference in list(_brokers.values()) if (broker := reference()) is not None]
    # Close concurrently, so that the timeouts for unresponsive servers overlap.
    for call in [broker._core.close(None, 0) for broker in brokers]:
        call.wait(False)
    settle(SETTLE_SECS)
    _log.stop()


atexit.register(_at_exit)
register_child_hook(_brokers.clear)
