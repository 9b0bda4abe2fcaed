"""A lack of threads or descriptors in the Python layer is reported by its cause, and the client recovers."""

import pytest
from support import Server, python, stdout_of
from test_greenlets import PATCHES

PRELUDE = """
import asyncio, contextlib, faulthandler, logging, resource, sys, threading, time, ticketing
from unittest import mock
faulthandler.dump_traceback_later(50, exit=True)

@contextlib.contextmanager
def no_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

@contextlib.contextmanager
def no_threads():
    # Root is exempt from the process limit, but no address space fits this stack.
    threading.stack_size(2**60)
    try:
        yield
    finally:
        threading.stack_size(0)

@contextlib.contextmanager
def rejected(shortage):
    try:
        with shortage():
            yield
    except ticketing.TicketClientCapacity as error:
        assert ("thread" if shortage is no_threads else "open files") in str(error), error
    else:
        raise AssertionError("no error")

def until(condition):
    while not condition():
        time.sleep(0.01)
"""

CONNECT = """
broker = ticketing.connect(sys.argv[1])
until(lambda: broker.connections()[0].open)
"""

SCRIPTS = {
    "log": """
        with rejected(no_threads):
            ticketing.connect(sys.argv[1])
        logged = threading.Event()
        logging.basicConfig(level="DEBUG", handlers=[mock.Mock(level=0, handle=lambda _: logged.set())])
        with ticketing.connect(sys.argv[1]):
            logged.wait()
    """,
    "callback": """
        called = threading.Event()
        # The loss is deliberate. Any other output still fails the test.
        logging.getLogger("ticketing").addFilter(lambda record: 'reason="not_held"' not in record.getMessage())
        with contextlib.suppress(ticketing.TicketNotHeld), broker.hold("k") as ticket:
            for shortage in no_descriptors, no_threads:
                with rejected(shortage):
                    ticket.on_lost(lambda: None)
            ticket.on_lost(called.set)
            with no_threads():
                broker.release_sync("k", ticket.token)
                with contextlib.suppress(ticketing.TicketNotHeld):
                    ticket.renew_sync(60)
                called.wait()
        assert called.is_set()
    """,
    "elector": """
        elector = broker.elector("k", "a", ticketing.Leadership.wait_for_stop_sync)
        with rejected(no_threads):
            elector.start()
        with elector:
            until(lambda: elector.is_leader)
    """,
    "loop": """
        async def main():
            elector = broker.elector("e", "a", ticketing.Leadership.wait_for_stop)
            ticket = broker.acquire_sync("k")
            with rejected(no_descriptors):
                await broker.acquire("j")
            with rejected(no_descriptors):
                elector.start()
            with rejected(no_descriptors):
                async with ticket:
                    pass
            async with elector, ticket:
                while not elector.is_leader:
                    await asyncio.sleep(0.01)
        asyncio.run(main())
    """,
    "anyio": """
        async def main():
            await broker.wait_ready()
            del sys.modules["anyio"]
            with rejected(no_descriptors):
                async with broker.hold("k"):
                    pass
            async with broker.hold("k"):
                pass
        asyncio.run(main())
    """,
    "telemetry": """
        from ticketing._telemetry import Subscriber
        for shortage in no_descriptors, no_threads:
            kinds = []
            with rejected(shortage):
                Subscriber(broker._client, lambda event: kinds.append(event.kind), str)
            broker.acquire_sync("k").release_sync()
            until(lambda: "release" in kinds)
    """,
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_shortage_is_reported_and_ends(server: Server, name: str) -> None:
    # The client would load AnyIO before the shortage.
    setup = {"log": "", "anyio": "sys.modules['anyio'] = None" + CONNECT}.get(name, CONNECT)
    stdout_of(python(SCRIPTS[name], server.address, prelude=PRELUDE + setup))


def test_greenlet_elector_starts_after_a_shortage(server: Server) -> None:
    script = SCRIPTS["elector"].replace("no_threads", "no_descriptors")
    stdout_of(python(script, server.address, prelude=PATCHES["gevent"] + PRELUDE + CONNECT))
