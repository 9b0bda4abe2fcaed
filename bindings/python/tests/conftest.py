"""Shared fixtures, and hooks that run async tests on each event loop implementation."""

import asyncio
import inspect
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import ticketing
import uvloop
from support import Proxy, Server, Worker

pytest_plugins = ["fences"]

LOOPS: dict[str, Callable[[], asyncio.AbstractEventLoop]] = {
    "asyncio": asyncio.new_event_loop,
    "uvloop": uvloop.new_event_loop,
}


@pytest.fixture
def server() -> Iterator[Server]:
    """One server per test: locks and waiters left by other tests could expire and skew its counts."""
    server = Server()
    yield server
    server.stop()


@pytest.fixture
def broker(server: Server) -> Iterator[ticketing.TicketBroker]:
    with ticketing.TicketBroker([server.address]) as broker:
        broker.wait_ready_sync()
        yield broker


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    """A proxy to a server that drops a waiter as soon as it disconnects."""
    server = Server("--place-grace", "0")
    proxy = Proxy(server)
    yield proxy
    proxy.close()
    server.stop()


@pytest.fixture
def worker() -> Iterator[Worker]:
    worker = Worker()
    yield worker
    worker.finish.set()


@pytest.fixture
def key(request: pytest.FixtureRequest) -> str:
    """A key that is unique to the test."""
    return str(request.node.nodeid).rpartition("/")[2].replace(" ", "_")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if inspect.iscoroutinefunction(metafunc.function) and "new_loop" not in metafunc.fixturenames:
        metafunc.fixturenames.append("new_loop")
    if "new_loop" in metafunc.fixturenames:
        metafunc.parametrize("new_loop", LOOPS.values(), ids=LOOPS)


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs an async test on the loop that it is parametrized with: asyncio or uvloop."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    parameters = inspect.signature(pyfuncitem.obj).parameters
    arguments: dict[str, Any] = {name: pyfuncitem.funcargs[name] for name in parameters}
    new_loop: Any = pyfuncitem.callspec.params["new_loop"]
    loop = new_loop()
    try:
        loop.run_until_complete(pyfuncitem.obj(**arguments))
    finally:
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()
    return True
