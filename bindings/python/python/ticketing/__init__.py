"""Client for the Ticketing lock service: distributed FIFO locks with fencing tokens.

With asyncio, and the servers' addresses in `TICKETING_SERVERS`:

>>> import asyncio, ticketing
>>> async def main() -> None:
...     async with ticketing.from_env() as broker:
...         async with broker.hold("seat:12") as ticket:
...             print("acquired, token", ticket.token)

With threads, use `with` and the `_sync` variant of each method:

>>> def main_sync() -> None:
...     with ticketing.from_env() as broker:
...         with broker.hold("seat:12") as ticket:
...             print("acquired, token", ticket.token)

No lock can stop a paused holder from resuming after its lease has expired. Write
`ticket.token` in the same transaction as your data, and reject lower tokens.

Connection events are logged to the `ticketing` logger, with details at `DEBUG`. A slow or failing handler does not block
the client: the buffer is bounded, and dropped lines are counted. If logging is not configured, standard error shows every
warning except two routine ones: a failed connection, which the client reopens, and a `keep` above `--max-hold`.
"""

import sys as _sys

from . import _load as _load
from . import fencing as fencing
from ._acquire import Acquire, AcquireAll
from ._broker import TicketBroker
from ._connect import connect, from_env
from ._election import Campaign, Leadership, Watch
from ._elector import Elector
from ._errors import (
    TicketAuthError,
    TicketBusy,
    TicketClientCapacity,
    TicketClosed,
    TicketError,
    TicketForked,
    TicketInsufficientLease,
    TicketInvalidInput,
    TicketNotConnected,
    TicketNotHeld,
    TicketReleaseUnconfirmed,
    TicketTimeout,
    TicketTlsError,
    TicketUnsupported,
    TicketWarning,
    TicketWrongDomain,
)
from ._grant import Grant
from ._indeterminate import TicketIndeterminate
from ._keys import key_for
from ._lock import Lock, Locks
from ._loss import Kept, LossOnly
from ._stop import StopEvent
from ._ticket import Ticket, Tickets
from ._ticketing import VERSION as __version__
from ._try_lock import SKIPPED, Attempt, Skipped, TryLock
from ._types import ConnectionStatus, KeyStatus, Leader, Place, Seconds, TlsOptions

__all__ = [
    "SKIPPED",
    "Acquire",
    "AcquireAll",
    "Attempt",
    "Campaign",
    "ConnectionStatus",
    "Elector",
    "Grant",
    "Kept",
    "KeyStatus",
    "Leader",
    "Leadership",
    "Lock",
    "Locks",
    "LossOnly",
    "Place",
    "Seconds",
    "Skipped",
    "StopEvent",
    "Ticket",
    "TicketAuthError",
    "TicketBroker",
    "TicketBusy",
    "TicketClientCapacity",
    "TicketClosed",
    "TicketError",
    "TicketForked",
    "TicketIndeterminate",
    "TicketInsufficientLease",
    "TicketInvalidInput",
    "TicketNotConnected",
    "TicketNotHeld",
    "TicketReleaseUnconfirmed",
    "TicketTimeout",
    "TicketTlsError",
    "TicketUnsupported",
    "TicketWarning",
    "TicketWrongDomain",
    "Tickets",
    "TlsOptions",
    "TryLock",
    "Watch",
    "__version__",
    "connect",
    "from_env",
    "key_for",
]

# Show the public import path in tracebacks, documentation and pickles.
for _name in __all__:
    # Unlike `globals()`, this completes the imports under `-X lazy_imports=all`, which registers the error classes.
    if isinstance(_public := getattr(_sys.modules[__name__], _name), type):
        _public.__module__ = __name__
