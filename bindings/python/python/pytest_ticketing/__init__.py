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
    """A per-test `TicketBroker` connected to `ticketing_server`. Its locks are released on teardown."""
    import ticketing

    with ticketing.connect(ticketing_server.address) as broker:
        yield broker
