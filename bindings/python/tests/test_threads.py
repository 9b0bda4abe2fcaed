"""Threads, signals and interpreter shutdown."""

import itertools
import os
import random
import signal
import sys
import textwrap
import time
from pathlib import Path
from types import FrameType

import pytest
import ticketing
import trustme
from support import TIMEOUT, Process, Server, eventually, is_free, join, on_threads, python, stdout_of


def test_many_threads_contend(broker: ticketing.TicketBroker, key: str) -> None:
    counters = [0] * 16
    done = [0] * 256
    open_files = len(os.listdir("/proc/self/fd"))
    deadline = time.monotonic() + 3

    def contend(number: int) -> None:
        index = number % len(counters)
        while time.monotonic() < deadline or done[number] == 0:
            with broker.acquire_sync(f"{key}:{index}", wait=200):
                seen = counters[index]
                time.sleep(0)
                counters[index] = seen + 1
            done[number] += 1

    join(on_threads(256, contend))
    assert sum(counters) == sum(done)
    assert min(done) > 0
    assert len(os.listdir("/proc/self/fd")) <= open_files


def test_client_threads_block_signals(server: Server) -> None:
    """A signal delivered to a client thread would not interrupt an application that is blocked in C."""
    script = """
        import pathlib, re, sys, ticketing
        with ticketing.connect(sys.argv[1]) as broker:
            broker.acquire_sync("signals").release_sync()
            tasks = [(task / "status").read_text() for task in pathlib.Path("/proc/self/task").iterdir()]
        # SIGTERM is signal 15, which is bit 14 of the mask.
        blocked = [int(re.search(r"SigBlk:\\s*(\\w+)", task)[1], 16) >> 14 & 1 for task in tasks]
        print(len(blocked) > 2, blocked.count(0))
    """
    assert stdout_of(python(script, server.address)) == "True 1\n"


def test_waiting_releases_the_gil(server: Server, broker: ticketing.TicketBroker, key: str) -> None:
    held = broker.acquire_sync(key, lease=250)
    waiting = on_threads(32, lambda _: broker.acquire_sync(key, wait=200).release_sync())
    # If a waiter held the GIL, this thread could not run while they are all queued.
    eventually(lambda: server.waiting() == 32, "a full queue")
    held.release_sync()
    join(waiting)


INTERRUPTED = """
    import os, signal, sys, threading, time, ticketing
    # SIGINT is ignored if the tests run as a background job.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    broker = ticketing.connect(sys.argv[1])
    held = broker.acquire_sync("ctrl-c", lease=250)
    acquire = broker.acquire("ctrl-c", wait=250)
    def interrupt():
        while acquire._call is None or acquire.place_sync().place != 1:
            time.sleep(0.01)
        os.kill(os.getpid(), signal.SIGINT)
    threading.Thread(target=interrupt).start()
    try:
        acquire.wait_sync()
    except KeyboardInterrupt:
        print("interrupted")
    # The release may use the other connection and overtake the cancel.
    while acquire.place_sync().place != 0:
        time.sleep(0.01)
    held.release_sync()
    # The acquire has left the queue, so the lock is free immediately.
    broker.acquire_sync("ctrl-c", wait=0, lease=1).release_sync()
    broker.close_sync()
"""


def test_ctrl_c_interrupts_a_blocked_acquire(server: Server) -> None:
    """The wait and the lease outlast the script's timeout, so only the signal can end the call."""
    assert stdout_of(python(INTERRUPTED, server.address)) == "interrupted\n"


def test_signal_handler_exception_aborts_the_acquire(broker: ticketing.TicketBroker, key: str) -> None:
    class Alarm(Exception):
        pass

    def handler(*_: object) -> None:
        raise Alarm

    before = signal.signal(signal.SIGALRM, handler)
    try:
        with broker.acquire_sync(key):
            with pytest.raises(Alarm):
                signal.setitimer(signal.ITIMER_REAL, 0.1)
                broker.acquire_sync(key, wait=200)
    finally:
        signal.signal(signal.SIGALRM, before)
    broker.acquire_sync(key, wait=60).release_sync()


def test_interrupted_acquire_holds_no_lock(broker: ticketing.TicketBroker, key: str) -> None:
    """Raises at each point where a signal handler can run, and keeps the traceback, as an interactive session does."""
    countdown = 0

    def handler(frame: FrameType, event: str, _: object) -> None:
        nonlocal countdown
        if event in ("call", "c_return") and frame.f_globals["__name__"].startswith("ticketing"):
            countdown -= 1
            if countdown == 0:
                raise KeyboardInterrupt

    for point in itertools.count(1):
        held, countdown = broker.acquire_sync(key, lease=250), point
        with pytest.raises((KeyboardInterrupt, ticketing.TicketTimeout)) as caught:
            sys.setprofile(handler)
            try:
                broker.acquire_sync(key, wait=1, lease=250)
            finally:
                sys.setprofile(None)
        held.release_sync()
        eventually(lambda: is_free(broker, key), f"the release after an interrupt at point {point}")
        if caught.type is ticketing.TicketTimeout:
            break
    assert point > 5


def test_signal_handler_may_use_the_broker(broker: ticketing.TicketBroker, key: str) -> None:
    held = broker.acquire_sync(key)
    before = signal.signal(signal.SIGALRM, lambda *_: held.release_sync())
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.1)
        broker.acquire_sync(key, wait=200).release_sync()
    finally:
        signal.signal(signal.SIGALRM, before)


BLOCKED_AT_EXIT = """
    import sys, threading, time, ticketing
    broker = ticketing.connect(sys.argv[1])
    errors = []
    def block(acquire):
        while True:
            try:
                acquire.wait_sync()
            except ticketing.TicketError as error:
                errors.append(error)
            acquire = broker.acquire("exit", wait=250)
    first = [broker.acquire("exit", wait=250) for _ in range(20)]
    for acquire in first:
        threading.Thread(target=block, args=[acquire], daemon=True).start()
    while any(acquire._call is None for acquire in first):
        time.sleep(0.01)
    print("done", flush=True)
"""


def test_interpreter_exits_while_threads_wait(server: Server, broker: ticketing.TicketBroker) -> None:
    for _ in range(5):
        # Hold the lock until the script exits: a thread that acquired it would warn about a discarded ticket.
        with broker.hold("exit", lease=250):
            assert stdout_of(python(BLOCKED_AT_EXIT, server.address)) == "done\n"


LOOP_AT_EXIT = """
    import asyncio, sys, threading, ticketing
    broker = ticketing.connect(sys.argv[1])
    started = threading.Event()
    async def main():
        acquires = asyncio.gather(*(broker.acquire("loop-exit", wait=250) for _ in range(50)))
        await asyncio.sleep(0)
        started.set()
        await acquires
    def run():
        try:
            asyncio.run(main())
        except ticketing.TicketError:
            pass
    broker.acquire_sync("loop-exit", lease=1).detach()
    threading.Thread(target=run, daemon=True).start()
    started.wait()
    print("done", flush=True)
"""


def test_interpreter_exits_while_a_loop_waits(server: Server) -> None:
    for _ in range(3):
        assert stdout_of(python(LOOP_AT_EXIT, server.address)) == "done\n"


def test_unreachable_server_does_not_delay_exit() -> None:
    script = """
        import ticketing
        brokers = [ticketing.connect("127.0.0.1:1") for _ in range(64)]
        print("done", flush=True)
    """
    # Waiting even one second for each broker would exceed the script's timeout.
    assert stdout_of(python(script)) == "done\n"


def test_sys_exit_and_kill_do_not_hang(server: Server) -> None:
    script = """
        import os, sys, threading, ticketing
        broker = ticketing.connect(sys.argv[1])
        ticket = broker.acquire_sync("kill" + sys.argv[2])
        threading.Thread(target=broker.acquire_sync, args=("kill" + sys.argv[2], 250), daemon=True).start()
        if sys.argv[2] == "exit":
            sys.exit(3)
        if sys.argv[2] == "_exit":
            os._exit(4)
        os.kill(os.getpid(), 9)
    """
    for how, code in [("exit", 3), ("_exit", 4), ("kill", -signal.SIGKILL)]:
        assert python(script, server.address, how).returncode == code


def test_close_from_another_thread_fails_pending_acquires(
    server: Server, broker: ticketing.TicketBroker, key: str
) -> None:
    closed = ticketing.connect(server.address)
    with broker.hold(key, lease=250):
        waiting = on_threads(8, lambda _: closed.acquire_sync(key, wait=250))
        eventually(lambda: server.waiting() == 8)
        closed.close_sync()
        for acquire in waiting:
            assert isinstance(acquire.exception(TIMEOUT), ticketing.TicketClosed)


LOADED = """
    import faulthandler, signal, sys, threading, ticketing
    # If the script hangs, dump its stacks before the test times out.
    faulthandler.dump_traceback_later(50)
    # Python ignores SIGPIPE. Restore the default, as command-line filters do.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    broker = ticketing.connect(sys.argv[1], tls=ticketing.TlsOptions(ca_file=sys.argv[2]))
    broker.wait_ready_sync(60)
    def work(number):
        try:
            while True:
                with broker.acquire_sync(f"sigpipe:{number % 4}", wait=1, lease=2):
                    pass
        except ticketing.TicketError:
            pass
    threads = [threading.Thread(target=work, args=[number]) for number in range(8)]
    for thread in threads:
        thread.start()
    print("loaded", flush=True)
    faulthandler.cancel_dump_traceback_later()
    for thread in threads:
        thread.join()
    broker.close_sync()
    print("done", flush=True)
"""


def test_server_crash_under_load_does_not_kill_the_client(tmp_path: Path) -> None:
    """Writing to the closed connection could raise SIGPIPE."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    certificate = authority.issue_cert("127.0.0.1")
    certificate.private_key_pem.write_to_path(tmp_path / "key.pem")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    for _ in range(5):
        server = Server("--tls-cert", str(tmp_path / "cert.pem"), "--tls-key", str(tmp_path / "key.pem"))
        script = textwrap.dedent(LOADED)
        client = Process(sys.executable, "-c", script, server.address, str(tmp_path / "ca.pem"))
        try:
            client.find("loaded")
            time.sleep(random.random() / 2)
            server.process.kill()
            client.find("done")
            assert client.process.wait(TIMEOUT) == 0, client.output()
        finally:
            client.stop()
            server.stop()
