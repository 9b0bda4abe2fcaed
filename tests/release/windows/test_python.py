"""The behaviour of the Python SDK that is specific to Windows. check.py runs this with the installed wheels."""

import asyncio
import gc
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import warnings
import weakref
from pathlib import Path

import ticketing
from ticketing.testing import InProcessServer, Server

TIMEOUT_SECS = 60


class WindowsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.server = InProcessServer()
        self.addCleanup(self.server.stop)
        self.broker = ticketing.connect(self.server.address)
        self.addCleanup(self.broker.close_sync)

    def assert_released(self, key: str) -> None:
        with self.broker.hold(key, wait=TIMEOUT_SECS):
            pass

    def test_both_loops_work_and_leave_nothing_behind(self) -> None:
        async def main() -> None:
            async def hold() -> None:
                async with self.broker.hold("k", wait=TIMEOUT_SECS):
                    await asyncio.sleep(0)

            await asyncio.gather(*(hold() for _ in range(100)))
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        for create in (asyncio.ProactorEventLoop, asyncio.SelectorEventLoop):
            with self.subTest(create.__name__), warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                loop = create()
                loop.run_until_complete(main())
                loop.close()
                reference = weakref.ref(loop)
                del loop
                gc.collect()
                self.assertEqual((reference(), caught), (None, []))

    def test_asyncio_run_releases_the_locks_of_remaining_tasks(self) -> None:
        async def hold(is_held: asyncio.Event) -> None:
            async with self.broker.hold("k", lease=250):
                is_held.set()
                await asyncio.Event().wait()

        async def main() -> asyncio.Task[None]:
            is_held = asyncio.Event()
            task = asyncio.create_task(hold(is_held))
            await is_held.wait()
            return task

        self.assertTrue(asyncio.run(main()).cancelled())
        self.assert_released("k")

    def test_ctrl_c_interrupts_a_wait(self) -> None:
        is_leading, timed_out = threading.Event(), ticketing.StopEvent()
        timeout = threading.Timer(TIMEOUT_SECS, timed_out.set)
        timeout.start()
        self.addCleanup(timeout.cancel)
        self.addCleanup(timed_out.set)
        elector = self.broker.elector("e", "v", lambda _: (is_leading.set(), timed_out.wait()))
        elector.start()
        self.assertTrue(is_leading.wait(TIMEOUT_SECS))
        with self.broker.hold("k", lease=250), ticketing.connect(self.server.address) as other:
            for wait in (lambda: other.acquire_sync("k", wait=TIMEOUT_SECS), elector.stop_sync, timed_out.wait):
                with self.subTest(wait.__name__):
                    with self.assertRaises(KeyboardInterrupt):
                        threading.Timer(0.5, signal.raise_signal, [signal.SIGINT]).start()
                        wait()
                    self.assertFalse(timed_out.is_set())

    def test_a_callback_reports_a_loss(self) -> None:
        lost = threading.Event()
        ticket = self.broker.acquire_sync("k", lease=1)
        ticket.keep(100, lost.set)
        self.server.stop()
        self.assertTrue(lost.wait(TIMEOUT_SECS))

    def test_the_exit_releases_locks(self) -> None:
        program = "import sys, ticketing; broker = ticketing.connect(sys.argv[1]); t = broker.acquire_sync('k', lease=250)"
        subprocess.run([sys.executable, "-c", program, self.server.address], check=True, timeout=TIMEOUT_SECS)
        self.assert_released("k")

    def test_files_can_have_any_name(self) -> None:
        with tempfile.TemporaryDirectory(prefix="Zoë 票 ") as directory:
            secret = Path(directory, "秘密 1.txt")
            secret.write_text("0123456789abcdef0123456789abcdef\n")
            with Server("--client-secret-file", str(secret)) as server:
                with ticketing.connect(server.address, secret_file=secret) as broker, broker.hold("k"):
                    pass

    def test_the_test_server_exits_with_its_killed_parent(self) -> None:
        program = "from ticketing.testing import Server; s = Server(); print(s.address, flush=True); input()"
        with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
            assert parent.stdout is not None
            host, port = parent.stdout.readline().decode().split(":")
            self.assertEqual(host, "127.0.0.1")
            socket.create_connection((host, int(port))).close()
            parent.kill()
        deadline = time.monotonic() + TIMEOUT_SECS
        with self.assertRaises(ConnectionError):
            while time.monotonic() < deadline:
                socket.create_connection((host, int(port))).close()
                time.sleep(0.1)


if __name__ == "__main__":
    unittest.main()
