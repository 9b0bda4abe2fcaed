"""gevent and eventlet: a call blocks only the calling greenlet."""

from __future__ import annotations

import pytest
from support import Server, python, stdout_of

PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    # Importing eventlet emits a deprecation warning.
    "eventlet": "import warnings; warnings.simplefilter('ignore'); import eventlet; eventlet.monkey_patch(); warnings.resetwarnings()",
}


@pytest.fixture(params=list(PATCHES.values()), ids=list(PATCHES))
def patched(request: pytest.FixtureRequest) -> str:
    """A script prelude that monkey-patches threads into greenlets."""
    return f"{request.param}\n{IMPORTS}"


IMPORTS = """
import faulthandler, logging, os, sys, threading, time
import ticketing
faulthandler.dump_traceback_later(50, exit=True)

def run(*functions):
    greenlets = [threading.Thread(target=function) for function in functions]
    for greenlet in greenlets:
        greenlet.start()
    for greenlet in greenlets:
        greenlet.join()
"""


GEVENT = PATCHES["gevent"] + "\n" + IMPORTS


def test_holder_runs_while_other_greenlets_wait(server: Server, patched: str) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    inside, order = [], []

    def sell(number):
        with broker.lock("green", wait=40, lease=40):
            inside.append(number)
            assert len(inside) == 1
            time.sleep(0.002)
            inside.remove(number)
            order.append(number)

    run(*(lambda number=number: sell(number) for number in range(200)))
    assert sorted(order) == list(range(200))
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=patched))


def test_acquire_can_be_cancelled_or_time_out(server: Server, patched: str) -> None:
    body = """
    import concurrent.futures
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("green-end")
    acquire = broker.acquire("green-end", wait=40)

    def wait():
        try:
            acquire.wait_sync()
        except concurrent.futures.CancelledError:
            print("cancelled")

    def cancel():
        while acquire.place_sync().place != 1:
            time.sleep(0.01)
        acquire.cancel()

    run(wait, cancel)
    try:
        broker.acquire_sync("green-end", wait=1)
    except ticketing.TicketTimeout:
        print("timed out")
    held.release_sync()
    broker.try_acquire_sync("green-end").release_sync()
    broker.close_sync()
    """
    assert stdout_of(python(body, server.address, prelude=patched)) == "cancelled\ntimed out\n"


def test_log_records_are_delivered(patched: str) -> None:
    body = """
    records = []
    logging.getLogger("ticketing").addHandler(type("H", (logging.Handler,), {"emit": lambda _, r: records.append(r)})())
    with ticketing.connect("127.0.0.1:1"):
        while not records:
            time.sleep(0.01)
    """
    stdout_of(python(body, prelude=patched))


def test_fork_under_gevent(server: Server) -> None:
    """Greenlets survive in the child and must not consume the parent's results. Eventlet forbids forks."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("green-fork")
    acquire = broker.acquire("green-fork", wait=40)
    waiting = threading.Thread(target=lambda: acquire.wait_sync().release_sync())
    waiting.start()
    while acquire.place_sync().place != 1:
        time.sleep(0.01)
    child = os.fork()
    if child == 0:
        broker.acquire_sync("green-child").release_sync()
        time.sleep(0.2)
        os._exit(7)
    time.sleep(0.1)
    held.release_sync()
    waiting.join()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=GEVENT))


def test_gevent_native_apis(server: Server) -> None:
    """`gevent.Timeout` interrupts a call, the thread pool can make calls, and `gevent.wait` returns."""
    body = """
    import gevent
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("gevent")
    for _ in range(3):
        try:
            with gevent.Timeout(0.05):
                broker.acquire_sync("gevent", wait=40)
        except gevent.Timeout:
            pass
    waiting = gevent.get_hub().threadpool.spawn(broker.acquire_sync, "gevent", 40)
    gevent.sleep(0.05)
    held.release_sync()
    waiting.get().release_sync()
    gevent.spawn(lambda: broker.acquire_sync("gevent").release_sync())
    assert gevent.wait(timeout=40)
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=GEVENT))
