"""gevent and eventlet: a call blocks only the calling greenlet."""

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
        with broker.hold("green", wait=40, lease=40):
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


def test_elector_survives_timeouts(server: Server, patched: str) -> None:
    """One expires in the function, and another after it has returned."""
    body = """
    Timeout = (sys.modules.get("gevent") or sys.modules["eventlet"]).Timeout
    logging.disable()
    terms = []

    def lead(leadership):
        terms.append(leadership)
        if len(terms) == 1:
            with Timeout(0.01):
                time.sleep(40)
        elif len(terms) == 2:
            Timeout(0.05).__enter__()

    with ticketing.connect(sys.argv[1]) as broker, broker.elector("k", "a", lead):
        while len(terms) < 3:
            time.sleep(0.01)
    """
    stdout_of(python(body, server.address, prelude=patched))


def test_log_and_telemetry_survive_timeouts(server: Server) -> None:
    body = """
    import gevent
    from ticketing._telemetry import Subscriber
    records, events = [], []

    def time_out(calls):
        calls.append(None)
        if len(calls) == 1:
            raise gevent.Timeout

    logging.getLogger("ticketing").addHandler(type("H", (logging.Handler,), {"emit": lambda *_: time_out(records)})())
    with ticketing.connect(sys.argv[1]) as broker:
        while len(records) < 2:
            broker.elector("k", "a", print).stop_sync()
            time.sleep(0.01)
        Subscriber(broker._client, lambda _: time_out(events), str)
        while len(events) < 2:
            broker.acquire_sync("k").release_sync()
    """
    stdout_of(python(body, server.address, prelude=GEVENT))


def test_exit_hook_lets_greenlets_finish(server: Server, patched: str) -> None:
    body = """
    import warnings
    warnings.simplefilter("ignore", ResourceWarning)

    started = []

    def lead(leadership):
        started.append(True)
        leadership.wait_for_stop_sync()
        time.sleep(0.05)
        print("lost" if leadership.loss_only.is_lost() else "finished")

    elector = ticketing.connect(sys.argv[1], drain_timeout=20).elector("k", "a", lead, lease=250)
    elector.start()
    while not started:
        time.sleep(0.01)
    """
    assert stdout_of(python(body, server.address, prelude=patched)) == "finished\n"
    assert server.held() == 0


def test_signal_handler_can_exit_from_the_electors_greenlet(server: Server) -> None:
    body = """
    import signal
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(3))
    with ticketing.connect(sys.argv[1]) as broker:
        broker.elector("k", "a", lambda _: signal.raise_signal(signal.SIGTERM)).start()
        time.sleep(40)
    """
    assert python(body, server.address, prelude=GEVENT).returncode == 3


def test_stop_does_not_wait_in_a_greenlet_of_the_function(server: Server) -> None:
    body = """
    import gevent
    stopped = threading.Event()

    def lead(_):
        gevent.spawn(run, lambda: elector.stop_sync(20)).get()
        stopped.set()

    with ticketing.connect(sys.argv[1]) as broker:
        with (elector := broker.elector("k", "a", lead)):
            stopped.wait()
    """
    stdout_of(python(body, server.address, prelude=GEVENT))


@pytest.mark.parametrize(
    "start",
    [
        "broker.elector('k', 'a', step).start()",
        "gevent.spawn(broker.hold('k')(step))",
        "gevent.spawn(share, broker.acquire_sync('k'))",
    ],
)
def test_forked_child_does_not_continue_a_step(server: Server, start: str) -> None:
    """The holder is ready to run at the fork. The greenlet that forks, and one that has left its block, continue."""
    body = f"""
    import gevent, gevent.event, subprocess
    broker = ticketing.connect(sys.argv[1])
    parent, checked, resume = os.getpid(), gevent.event.Event(), gevent.event.Event()

    def step(ticket):
        try:
            checked.set()
            while not resume.is_set():
                gevent.sleep(0)
            os.write(1, b"write " if os.getpid() == parent else b"overlap ")
            ticket.wait_for_stop_sync()
        finally:
            if os.getpid() != parent:
                os.write(1, b"killed ")

    def share(ticket):
        with ticket:
            step(ticket)

    def leave(ticket):
        with ticket:
            pass
        resume.wait()
        return "alive"

    def fork():
        with broker.hold("forker") as ticket:
            bystander = gevent.spawn(leave, ticket)
            gevent.sleep(0)
            subprocess.run([sys.executable, "-S", "-c", ""])
            if (child := os.fork()) == 0:
                resume.set()
                os._exit(7 if bystander.get() == "alive" else 1)
            assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7

    {start}
    checked.wait()
    gevent.spawn(fork).get()
    resume.set()
    broker.close_sync()
    """
    assert stdout_of(python(body, server.address, prelude=GEVENT)) == "killed write "


def test_forked_child_kills_only_the_holders_that_resume(server: Server) -> None:
    """The cleanup code of a holder that stays suspended could undo the parent's work."""
    body = """
    import gevent, gevent.event
    broker = ticketing.connect(sys.argv[1])
    events, started, ended = [gevent.event.Event() for _ in range(3)], [], []

    def hold(number):
        with broker.hold(f"k{number}"):
            try:
                started.append(number)
                events[number].wait()
                ended.append("write")
            finally:
                ended.append(number)

    holders = [gevent.spawn(hold, number) for number in range(3)]
    while len(started) < 3:
        time.sleep(0.01)
    if (child := os.fork()) == 0:
        for number in range(2):
            events[number].set()
            holders[number].join()
        print(ended, flush=True)
        os._exit(0)
    os.waitpid(child, 0)
    gevent.killall(holders)
    broker.close_sync()
    """
    assert stdout_of(python(body, server.address, prelude=GEVENT)) == "[0, 1]\n"
