"""Exception classes: one per error kind, and their attributes."""

import copy
import pickle

import pytest
import ticketing
from support import Server, python, stdout_of
from ticketing import _ticketing

NAMES = [name for name in ticketing.__all__ if hasattr(getattr(ticketing, name), "kind")]


def test_each_kind_has_a_public_class() -> None:
    classes = [getattr(ticketing, name) for name in NAMES if name != "TicketForked"]
    assert all(issubclass(cls, ticketing.TicketError) for cls in classes)
    assert sorted((cls.kind, cls.transient) for cls in classes) == sorted(_ticketing.kinds())


def test_errors_report_whether_they_are_transient(broker: ticketing.TicketBroker, key: str) -> None:
    class ApplicationTimeout(ticketing.TicketTimeout):
        kind = "timeout"

    with broker.hold(key), pytest.raises(ticketing.TicketError) as caught:
        broker.try_acquire_sync(key)
    assert type(caught.value) is ticketing.TicketTimeout and caught.value.args == (str(caught.value),)
    assert caught.value.transient and ApplicationTimeout.transient and ticketing.TicketIndeterminate.transient
    assert not any(cls.transient for cls in (ticketing.TicketAuthError, ticketing.TicketForked, ticketing.TicketError))


@pytest.mark.parametrize("name", NAMES)
def test_errors_can_be_pickled_and_copied(name: str) -> None:
    cls = getattr(ticketing, name)
    error = cls("the message", key="k", owner=2**64 - 1, token=2**53 + 1)
    error.loss_reason = "closed"
    for other in (pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)):
        assert type(other) is cls
        assert (str(other), other.loss_reason) == ("the message", "closed")
        assert (other.kind, other.key, other.owner, other.token) == (cls.kind, "k", 2**64 - 1, 2**53 + 1)
    assert cls.__module__ == "ticketing"


def test_error_from_another_process_cannot_be_verified() -> None:
    error = ticketing.TicketIndeterminate("lost", key="k", owner=1)
    with pytest.raises(ticketing.TicketInvalidInput, match="in the process that raised it"):
        error.verify_sync()


def test_ticket_and_broker_cannot_be_pickled(broker: ticketing.TicketBroker, key: str) -> None:
    with broker.hold(key) as ticket:
        for obj in (ticket, broker):
            with pytest.raises(TypeError, match="cannot be pickled"):
                pickle.dumps(obj)


def test_errors_have_their_class_if_all_imports_are_lazy(server: Server) -> None:
    script = """
        import sys, ticketing
        with ticketing.connect(sys.argv[1]) as broker, broker.hold("k"):
            try:
                broker.try_acquire_sync("k")
            except Exception as error:
                print(type(error))
    """
    assert stdout_of(python(script, server.address, PYTHON_LAZY_IMPORTS="all")) == "<class 'ticketing.TicketTimeout'>\n"
