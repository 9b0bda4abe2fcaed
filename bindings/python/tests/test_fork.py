"""Forking: a client reconnects in the child, tickets stay with the parent, and the parent is unaffected."""

import os
import signal
import socket
import sys
import textwrap
from pathlib import Path

import pytest
import ticketing
from support import FORK_WARNING, Process, Server, eventually, is_free, python, stdout_of

#: Script prelude: fork helpers, and checks of an inherited client and ticket.
FORK_PRELUDE = f"""
import asyncio, gc, os, sys, threading, time, warnings, ticketing
warnings.simplefilter("error")
warnings.filterwarnings("ignore", "{FORK_WARNING}", DeprecationWarning)
""" + """
def assert_forked(use):
    try:
        use()
    except ticketing.TicketForked as error:
        assert isinstance(error, (ticketing.TicketClosed, RuntimeError)) and error.kind == "closed", error
        assert "parent process" in str(error)
    else:
        raise AssertionError(f"{use} did not raise TicketForked")

def check_inherited(broker, ticket, key):
    broker.wait_ready_sync(60)
    assert any(status.open for status in broker.connections()) and not is_free(broker, key)
    asyncio.run(asyncio.wait_for(broker.acquire(f"{key}:child", 60), 60)).release_sync()
    assert ticket.is_lost() and ticket.lost_sync() and ticket.loss_reason == "forked"
    assert_forked(ticket.detach)
    assert_forked(ticket.release_sync)
    assert_forked(ticket.__enter__)
    assert ticket.remaining() == 0
    broker.close_sync()

def in_child(work):
    child = os.fork()
    if child == 0:
        code = 1
        try:
            work()
            code = 0
        finally:
            sys.stdout.flush()
            os._exit(code)
    return child

def exit_code(child):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        pid, status = os.waitpid(child, os.WNOHANG)
        if pid:
            return os.waitstatus_to_exitcode(status)
        time.sleep(0.01)
    os.kill(child, 9)
    raise AssertionError("the child hangs")

def is_free(broker, key):
    try:
        broker.try_acquire_sync(key).release_sync()
    except ticketing.TicketTimeout:
        return False
    return True
"""


def test_child_reconnects_and_parent_is_unaffected(server: Server) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork", lease=250)
    for _ in range(20):
        assert exit_code(in_child(lambda: check_inherited(broker, ticket, "fork"))) == 0
    assert not is_free(broker, "fork") and ticket.remaining() > 100
    ticket.release_sync()
    assert is_free(broker, "fork")
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE, timeout=120))


def test_child_can_reuse_inherited_descriptors(server: Server) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    loop = asyncio.new_event_loop()
    ticket = loop.run_until_complete(asyncio.wait_for(broker.acquire("fork-reuse"), 60))
    loop.close()

    def daemonize():
        global broker, loop, ticket
        os.closerange(3, 100)
        files = [os.open(os.devnull, os.O_RDONLY) for _ in range(3, 100)]
        del broker, loop, ticket
        gc.collect()
        for file in files:
            os.fstat(file)

    assert exit_code(in_child(daemonize)) == 0
    ticket.release_sync()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE, timeout=120))


def test_finalizers_in_the_child_do_not_affect_the_parent(server: Server) -> None:
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-drop", lease=250)
    others = [broker.acquire_sync(f"fork-drop:{number}") for number in range(100)]

    def drop():
        global broker, ticket, others
        del broker, ticket, others
        gc.collect()

    for _ in range(5):
        assert exit_code(in_child(drop)) == 0
    time.sleep(0.2)
    assert not is_free(broker, "fork-drop")
    for held in [ticket, *others]:
        held.release_sync()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_child_can_create_its_own_broker(server: Server) -> None:
    body = """
    import logging
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-own")

    def use_own_broker():
        with ticketing.connect(sys.argv[1]) as child_broker:
            assert not is_free(child_broker, "fork-own")
            child_broker.acquire_sync("fork-child").release_sync()
            async def cycle():
                async with child_broker.hold("fork-child"):
                    pass
            asyncio.run(cycle())
        # Logging works in the child too.
        records = []
        logging.getLogger("ticketing").addHandler(type("H", (logging.Handler,), {"emit": lambda _, r: records.append(r)})())
        with ticketing.connect("127.0.0.1:1"):
            deadline = time.monotonic() + 30
            while not records:
                assert time.monotonic() < deadline
                time.sleep(0.01)

    children = [in_child(use_own_broker) for _ in range(4)]
    assert [exit_code(child) for child in children] == [0] * 4
    ticket.release_sync()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_fork_during_concurrent_acquires(server: Server) -> None:
    """Other threads are at arbitrary points when the process forks."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("fork-mid", lease=250)
    stop = []

    def work(number):
        while not stop:
            with broker.acquire_sync(f"fork-mid:{number % 3}", wait=250):
                pass

    def wait():
        broker.acquire_sync("fork-mid", wait=250).release_sync()

    threads = [threading.Thread(target=work, args=(number,)) for number in range(6)]
    threads += [threading.Thread(target=wait) for _ in range(4)]
    for thread in threads:
        thread.start()
    for _ in range(30):
        time.sleep(0.01)
        assert exit_code(in_child(lambda: check_inherited(broker, held, "fork-mid"))) == 0
    stop.append(1)
    held.release_sync()
    for thread in threads:
        thread.join(60)
        assert not thread.is_alive()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE, timeout=180))


def test_fork_in_a_signal_handler_during_a_blocked_acquire(server: Server) -> None:
    body = """
    import signal
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("fork-signal", lease=250)
    children = []

    def handler(*_):
        child = os.fork()
        if child:
            children.append(child)
            held.release_sync()

    signal.signal(signal.SIGALRM, handler)
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    try:
        broker.acquire_sync("fork-signal", wait=250).release_sync()
    except ticketing.TicketForked:
        os._exit(7)
    assert [exit_code(child) for child in children] == [7]
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_fork_in_a_running_loop(server: Server) -> None:
    body = """
    async def main():
        async with ticketing.TicketBroker(sys.argv[1]) as broker:
            held = await broker.acquire("fork-loop", lease=250)

            async def cycle():
                async with broker.hold("fork-loop", wait=250):
                    await asyncio.sleep(0)

            tasks = [asyncio.create_task(cycle()) for _ in range(10)]
            await asyncio.sleep(0.05)

            def drop_tasks():
                for task in tasks:
                    task.get_coro().close()
                tasks.clear()
                gc.collect()

            assert exit_code(in_child(lambda: broker.acquire_sync("other").release_sync())) == 0
            assert exit_code(in_child(drop_tasks)) == 0
            await held.release()
            await asyncio.gather(*tasks)

    asyncio.run(main())
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_child_exits_cleanly(server: Server) -> None:
    """The child's exit hooks run while the parent's objects are still reachable."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("fork-end")
    acquire = broker.acquire("fork-end", wait=250)
    blocked = threading.Thread(target=lambda: acquire.wait_sync().release_sync())
    blocked.start()
    while acquire.place_sync().place != 1:
        time.sleep(0.01)
    child = os.fork()
    if child == 0:
        sys.exit(5)
    assert exit_code(child) == 5
    ticket.release_sync()
    blocked.join(60)
    assert not blocked.is_alive()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_multiprocessing(server: Server) -> None:
    body = """
    import multiprocessing

    def work(number):
        for _ in range(10):
            with broker.hold("mp", wait=250):
                seen = counter.value
                time.sleep(0)
                counter.value = seen + 1
        return number

    if __name__ == "__main__":
        broker = ticketing.connect(sys.argv[1])
        broker.acquire_sync("mp").release_sync()
        context = multiprocessing.get_context("fork")
        counter = context.Value("i", 0, lock=False)
        with context.Pool(4) as pool:
            assert pool.map(work, range(8)) == list(range(8))
        assert counter.value == 80, counter.value
        broker.acquire_sync("mp").release_sync()
        broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


def test_preloaded_workers(server: Server) -> None:
    """Like `gunicorn --preload`: load the application, fork the workers, then stop the master."""
    body = """
    broker = ticketing.connect(sys.argv[1])
    broker.wait_ready_sync()

    @broker.hold("preload", wait=250)
    def page(ticket):
        os.write(1, b"%d " % ticket.token)

    def worker():
        page()
        broker.close_sync()

    workers = [in_child(worker) for _ in range(4)]
    broker.close_sync()
    assert [exit_code(child) for child in workers] == [0] * 4
    """
    assert len(set(stdout_of(python(body, server.address, prelude=FORK_PRELUDE)).split())) == 4


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_child_logs_and_releases_at_exit(server: Server, broker: ticketing.TicketBroker, fork: str) -> None:
    body = f"""
    import ctypes, logging
    logged = threading.Event()
    logging.getLogger("ticketing").addHandler(type("H", (logging.Handler,), {{"handle": lambda *_: logged.set()}})())
    logging.getLogger("ticketing").setLevel(logging.DEBUG)
    broker = ticketing.connect(sys.argv[1])
    ticket = broker.acquire_sync("parent", lease=250)
    child = {fork}()
    if child == 0:
        logged = threading.Event()
        own = broker.acquire_sync("child", lease=250)
        warnings.simplefilter("ignore")
        sys.exit(0 if logged.wait(50) else 1)
    assert exit_code(child) == 0
    assert is_free(broker, "child")
    ticket.release_sync()
    broker.close_sync()
    """
    stdout_of(python(body, server.address, prelude=FORK_PRELUDE))


@pytest.mark.parametrize(
    ("method", "preload"), [("fork", []), ("spawn", []), *(("forkserver", it) for it in ([], ["ticketing"], ["jobs"]))], ids=str
)
def test_multiprocessing_worker_releases_after_its_threads_finish(
    server: Server, tmp_path: Path, method: str, preload: list[str]
) -> None:
    jobs = f"""
    import threading, ticketing
    broker = ticketing.connect("{server.address}")
    tickets = []

    def acquire_late():
        threading.main_thread().join()
        tickets.append(broker.acquire_sync("late", lease=250))
        print("acquired")

    def work():
        tickets.append(broker.acquire_sync("early", lease=250))
        threading.Thread(target=acquire_late).start()
    """
    (tmp_path / "jobs.py").write_text(textwrap.dedent(jobs))
    script = f"""
    import multiprocessing, sys
    sys.path.insert(0, sys.argv[1])
    import jobs
    multiprocessing.set_forkserver_preload({preload})
    worker = multiprocessing.get_context("{method}").Process(target=jobs.work)
    worker.start()
    worker.join()
    assert worker.exitcode == 0
    """
    assert stdout_of(python(script, str(tmp_path))) == "acquired\n"
    assert server.held() == 0


def test_killed_waiter_leaves_the_queue_although_its_child_lives(
    server: Server, broker: ticketing.TicketBroker
) -> None:
    script = """
        import os, sys, time, ticketing
        broker = ticketing.connect(sys.argv[1])
        while not all(status.open for status in broker.connections()):
            time.sleep(0.01)
        if (child := os.fork()) == 0:
            time.sleep(200)
            os._exit(0)
        print("child", child, "started", flush=True)
        broker.acquire_sync("contended", wait=250, lease=250)
    """
    held = broker.acquire_sync("contended", lease=250)
    waiter = Process(sys.executable, "-c", textwrap.dedent(script), server.address)
    child = int(waiter.find(r"child (\d+) started")[0])
    try:
        eventually(lambda: server.waiting() == 1)
        waiter.process.kill()
        eventually(lambda: server.waiting() == 0, "the waiter to leave the queue")
        held.release_sync()
        assert is_free(broker, "contended")
    finally:
        os.kill(child, signal.SIGKILL)
        waiter.stop()


def test_fork_from_c_never_inherits_a_held_gil() -> None:
    """The program forks without holding the GIL, as uWSGI does, while the log thread is busy."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        assert stdout_of(python(FORK_IN_C, address, prelude=FORK_PRELUDE)) == "logged\n"


#: `ctypes.CDLL` releases the GIL during a call.
FORK_IN_C = """
import ctypes, logging

class Slow(logging.Handler):
    count = 0
    def emit(self, record):
        self.count += 1
        sum(range(30_000))

slow = Slow()
logging.basicConfig(level=logging.DEBUG, handlers=[slow])
brokers = [ticketing.connect(sys.argv[1]) for _ in range(50)]
for _ in range(100):
    child = ctypes.CDLL(None).fork()
    if child == 0:
        os._exit(0)
    assert exit_code(child) == 0
assert slow.count > 50
print("logged")
"""
