"""Exception classes: one per error kind, and their attributes."""

from __future__ import annotations

import copy
import pickle

import pytest
import ticketing
from ticketing import _errors, _ticketing


def test_each_kind_has_a_class() -> None:
    kinds = {kind: getattr(ticketing, name) for kind, name in _ticketing.kinds()}
    assert {cls.kind for cls in kinds.values()} == set(kinds)
    for kind, cls in kinds.items():
        assert cls.kind == kind
        assert issubclass(cls, ticketing.TicketError)
        assert _errors.CLASSES[cls.__name__] is cls
    public = {name for name in ticketing.__all__ if name.startswith("Ticket")}
    classes = {name for _, name in _ticketing.kinds()} | {"TicketForked"}
    assert public - {"Ticket", "TicketBroker", "TicketError", "TicketWarning", "Tickets"} == classes == set(_errors.CLASSES)


@pytest.mark.parametrize("name", sorted(_errors.CLASSES))
def test_errors_can_be_pickled_and_copied(name: str) -> None:
    cls = getattr(ticketing, name)
    error = cls("the message", key="k", owner=2**64 - 1, token=2**53 + 1)
    for other in (pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)):
        assert type(other) is cls
        assert str(other) == "the message"
        assert (other.kind, other.key, other.owner, other.token) == (cls.kind, "k", 2**64 - 1, 2**53 + 1)
    assert cls.__module__ == "ticketing"


def test_error_from_another_process_cannot_be_verified() -> None:
    error = ticketing.TicketIndeterminate("lost", key="k", owner=1)
    with pytest.raises(ticketing.TicketInvalidInput, match="in the process that raised it"):
        error.verify_sync()


def test_ticket_and_broker_cannot_be_pickled(broker: ticketing.TicketBroker, key: str) -> None:
    with broker.lock(key) as ticket:
        for obj in (ticket, broker):
            with pytest.raises(TypeError, match="cannot be pickled"):
                pickle.dumps(obj)
