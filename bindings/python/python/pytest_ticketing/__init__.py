"""pytest fixtures for applications that use locks: a real server, and a client connected to it.

pytest loads this plugin in every project that has the package installed, so `ticketing` is
imported only when a test requests a fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from ticketing import TicketBroker
    from ticketing.testing import InProcessServer, Server


@pytest.fixture(scope="session")
def ticketing_server() -> Iterator[Server | InProcessServer]:
    """An in-memory lock server shared by all tests in this process. Connect to its `address`.

    If `ticketing-server` is not installed, the server runs on a thread of this process.
    """
    from ticketing.testing import InProcessServer, Server, ServerNotInstalled, ServerNotStarted

    server: Server | InProcessServer
    try:
        server = Server()
    except ServerNotInstalled:
        server = InProcessServer()
    except ServerNotStarted as error:
        pytest.fail(str(error), pytrace=False)
    with server:
        yield server


@pytest.fixture
def ticketing_broker(ticketing_server: Server | InProcessServer) -> Iterator[TicketBroker]:
    """A per-test `TicketBroker` connected to `ticketing_server`. Its locks are released on teardown.

    So are those that any client in the process has detached or left in a minimum hold. Locks that were acquired by a
    subprocess, or by a fixture with a wider scope, stay held.
    """
    import ticketing

    with ticketing.connect(ticketing_server.address) as broker:
        yield broker


@pytest.fixture(autouse=True)
def _ticketing_cleanup(request: pytest.FixtureRequest) -> Iterator[None]:  # pyright: ignore[reportUnusedFunction]
    """Keeps detached locks out of the next test, including those of clients that the test created."""
    name = "ticketing_server"
    # A project can override that fixture with anything.
    address = name in request.fixturenames and getattr(request.getfixturevalue(name), "address", None)
    if not isinstance(address, str):
        yield
        return
    from ticketing.testing import releasing_leftovers

    with releasing_leftovers(address):
        yield
