"""Makes `ticketing_broker`, and the cleanup after each test, use the server of the module-level client.

Each pytest-xdist worker gets its own server.
"""

import lock_server  # before any module of the application
import pytest


@pytest.fixture(scope="session", autouse=True)
def ticketing_server():
    return lock_server.server
