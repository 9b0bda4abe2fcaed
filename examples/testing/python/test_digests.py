"""Simulates a loss: records each ticket, and releases its lock from a step that runs under it.

If the application uses `async with`, write the wrapper with `asynccontextmanager`. If `hold` takes a callback, as in
Node.js, wrap that callback.
"""

import contextlib

import digests
import pytest
import ticketing


@pytest.fixture
def tickets(monkeypatch):
    recorded, hold = [], ticketing.TicketBroker.hold

    @contextlib.contextmanager
    def recording_hold(*args, **options):
        with hold(*args, **options) as ticket:
            recorded.append(ticket)
            yield ticket

    monkeypatch.setattr(ticketing.TicketBroker, "hold", recording_hold)
    return recorded


def test_fails_after_a_loss(ticketing_broker, tickets):
    def lose_lock():
        ticketing_broker.release_sync(tickets[-1].key, tickets[-1].token)

    with pytest.raises(ticketing.TicketNotHeld):
        digests.send(lose_lock)
