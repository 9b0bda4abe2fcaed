"""The behaviour of the CLI and the server that is specific to Windows. check.py runs this with the installed wheels."""

import ctypes
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
import unittest
from pathlib import Path

import ticketing
from ticketing.testing import Server

TIMEOUT_SECS = 60
CLI = Path(sysconfig.get_path("scripts"), "ticketing.exe")

#: Keeps its file open, so that the file can be deleted only after the process has exited.
WORKER = """if True:
    import sys, time
    file = open(sys.argv[1], "w")
    try:
        while True:
            if "noisy" in sys.argv:
                sys.stderr.write("x" * 100_000)
            time.sleep(0.1)
    except KeyboardInterrupt:
        time.sleep(2)
        print("drained")"""

#: Like `npm start`, it exits on Ctrl-C without waiting for its child.
WRAPPER = """if True:
    import os, signal, subprocess, sys, time
    signal.signal(signal.SIGINT, lambda *_: os._exit(1))
    subprocess.Popen(sys.argv[1:], creationflags=subprocess.DETACHED_PROCESS if "REPEAT" in os.environ else 0)
    time.sleep(1000)"""

#: Runs a command, and presses Ctrl-C in its console once the file in the last argument exists.
CONSOLE = """if True:
    import ctypes, os, signal, subprocess, sys, time
    ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)
    signal.signal(signal.SIGINT, lambda *_: None)
    command = subprocess.Popen(sys.argv[1:])
    while not os.path.exists(sys.argv[-1]) and command.poll() is None:
        time.sleep(0.1)
    time.sleep(0.5)
    os.kill(0, signal.CTRL_C_EVENT)
    while "REPEAT" in os.environ and command.poll() is None:
        os.kill(0, signal.CTRL_C_EVENT)
        time.sleep(1)
    command.wait()"""


class ProgramsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="Zoë 票 ", ignore_cleanup_errors=True)))
        self.file = self.directory / "running"
        self.worker = [sys.executable, "-c", WORKER, str(self.file)]

    def hold(self, *options: str) -> list[str]:
        self.server = self.enterContext(Server())
        return [str(CLI), "hold", "k", "--server", self.server.address, *options, "--"]

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        cli = self.enterContext(subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE))
        self.addCleanup(cli.kill)
        while not self.file.exists():
            self.assertIsNone(cli.poll())
            time.sleep(0.1)
        return cli

    def assert_no_overlap(self) -> None:
        with ticketing.connect(self.server.address) as broker, broker.hold("k", wait=TIMEOUT_SECS):
            self.file.unlink()

    def test_a_blocked_stderr_does_not_prevent_the_kill(self) -> None:
        self.start([*self.hold("--lease", "6", "--grace", "3", "--keep", "8"), *self.worker, "noisy"])
        self.assert_no_overlap()

    def test_the_command_does_not_outlive_the_lock_of_a_suspended_cli(self) -> None:
        cli = self.start([*self.hold("--lease", "8", "--grace", "3"), *self.worker])
        kernel = ctypes.windll.kernel32
        self.assertEqual(ctypes.windll.ntdll.NtSuspendProcess(kernel.OpenProcess(0x800, False, cli.pid)), 0)
        self.assert_no_overlap()
        self.assertEqual(cli.wait(TIMEOUT_SECS), 106)

    def test_a_healthy_command_outlives_its_first_lease(self) -> None:
        subprocess.run([*self.hold("--lease", "4"), sys.executable, "-c", "import time; time.sleep(6)"], check=True)

    def press_ctrl_c(self, **variables: str) -> bytes:
        command = [sys.executable, "-c", CONSOLE, *self.hold(), sys.executable, "-c", WRAPPER, *self.worker]
        options = {"stdin": subprocess.DEVNULL, "creationflags": subprocess.CREATE_NO_WINDOW}
        return subprocess.check_output(command, timeout=TIMEOUT_SECS, env=os.environ | variables, **options)

    def test_ctrl_c_lets_the_children_of_a_wrapper_drain(self) -> None:
        self.assertIn(b"drained", self.press_ctrl_c())

    def test_another_ctrl_c_ends_the_drain_of_a_detached_process(self) -> None:
        self.press_ctrl_c(REPEAT="1")
        self.assert_no_overlap()

    def test_an_elector_restarts_its_command_after_an_upgrade(self) -> None:
        cli = Path(shutil.copy(CLI, self.directory))
        server = self.enterContext(Server())
        command = [sys.executable, "-c", "print('term')"]
        elect = [cli, "elect", "k", "--value", "v", "--restart", "--server", server.address, "--", *command]
        with subprocess.Popen(elect, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as elector:
            try:
                elector.stdout.readline()
                cli.rename(cli.with_suffix(".old"))
                self.assertEqual([elector.stdout.readline().strip() for _ in range(2)], [b"term"] * 2)
            finally:
                elector.kill()

    def test_the_case_of_a_variable_does_not_matter(self) -> None:
        command = [*self.hold("--wait", "1"), "cmd", "/c", "exit"]
        done = subprocess.run(command, env=os.environ | {"ticketing_tls": "1"}, capture_output=True, check=False)
        self.assertIn(b"TLS", done.stderr)

    def test_a_data_directory_retains_a_lock(self) -> None:
        options = ("--data-dir", str(self.directory / "data"))
        with Server(*options) as server, ticketing.connect(server.address) as broker:
            grant = broker.acquire_sync("k", lease=250).detach()
        with Server(*options) as server, ticketing.connect(server.address) as broker:
            broker.wait_ready_sync(TIMEOUT_SECS)
            broker.release_sync("k", grant.token)


if __name__ == "__main__":
    unittest.main()
