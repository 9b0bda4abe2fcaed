"""Test helpers: real servers, subprocesses and polling."""

import concurrent.futures
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import ticketing

ROOT = Path(__file__).resolve().parents[3]
#: Directory of the workspace binaries.
BIN = Path(os.environ.get("TICKETING_BIN_DIR", ROOT / "target" / "debug")).resolve()
#: Directory for the conformance results, which are compared across languages.
RESULTS = BIN.parent / "conformance"
TABLE = ROOT / "tests" / "sdk" / "conformance" / "scenarios"

#: Timeout in seconds for an expected event. Generous, to tolerate a loaded machine.
TIMEOUT = 60.0

#: Command prefix that kills the child when this process exits, even on SIGKILL.
KILL_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []

#: The start of the DeprecationWarning that Python emits when a process with any other thread forks.
FORK_WARNING = "This process"


def eventually(condition: Callable[[], bool], what: str = "the condition") -> None:
    """Polls until `condition` is true."""
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {TIMEOUT} s waiting for {what}"
        time.sleep(0.01)


def blocks(page: str, language: str) -> list[str]:
    """Returns the code blocks in `language` from a Markdown page."""
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def block(page: str, language: str, marker: str) -> str:
    """Returns the only code block that contains `marker`."""
    (found,) = (text for text in blocks(page, language) if marker in text)
    return found


def example_modules() -> dict[str, str]:
    """Returns the modules of examples/testing/python, by name."""
    return {file.stem: file.read_text() for file in (ROOT / "examples/testing/python").glob("*.py")}


def is_free(broker: ticketing.TicketBroker, key: str) -> bool:
    try:
        broker.try_acquire_sync(key).release_sync()
    except ticketing.TicketTimeout:
        return False
    return True


async def in_loop[R](method: Callable[[], Awaitable[R]]) -> R:
    """The wrapper that blocking code needs in order to pass a call that takes or releases a lock to an event loop."""
    return await method()


def on_threads(count: int, work: Callable[[int], object]) -> list[concurrent.futures.Future[object]]:
    """Runs `work` on `count` threads concurrently, passing each its index."""
    pool = concurrent.futures.ThreadPoolExecutor(count)
    return [pool.submit(work, number) for number in range(count)]


def join(calls: list[concurrent.futures.Future[object]]) -> None:
    """Waits for all calls and propagates the first exception."""
    for call in calls:
        call.result(2 * TIMEOUT)


class Worker:
    """Blocks its thread until the test lets it finish."""

    def __init__(self) -> None:
        self.started, self.finish = threading.Event(), threading.Event()

    def __call__(self) -> None:
        self.started.set()
        self.finish.wait(TIMEOUT)


class Process:
    """A child process with captured output."""

    def __init__(self, *command: str | Path, **options: Any) -> None:
        self._output = tempfile.TemporaryFile("w+", encoding="utf-8")  # noqa: SIM115 (`stop` closes it)
        self.process = subprocess.Popen(
            [*KILL_WITH_PARENT, *command],
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            **options,
        )

    def output(self) -> str:
        """The output so far, stdout and stderr combined."""
        # The file offset is shared with the child, and `pread` does not move it.
        file = self._output.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def find(self, pattern: str) -> list[str]:
        """Waits until the output matches `pattern`, and returns all matches."""
        found: list[str] = []

        def has_match() -> bool:
            # Poll before reading: the process may print the match just before it exits.
            is_running = self.process.poll() is None
            found[:] = re.findall(pattern, self.output())
            assert found or is_running, f"process exited: {self.output()}"
            return bool(found)

        try:
            eventually(has_match, pattern)
        except AssertionError as error:
            raise AssertionError(f"{error}; output: {self.output()}") from None
        return found

    def stop(self) -> None:
        # The test may have paused the process with SIGSTOP.
        self.process.send_signal(signal.SIGCONT)
        self.process.terminate()
        try:
            self.process.wait(TIMEOUT)
        finally:
            self.process.kill()
            self.process.wait()
            self._output.close()


class Server(Process):
    """A standalone in-memory server on an ephemeral port."""

    def __init__(self, *flags: str) -> None:
        addresses = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
        super().__init__(BIN / "ticketing-server", "--in-memory", *addresses, *flags)
        self.address = self.find(r"listening .*client=(\S+)")[0]
        self.admin = self.find(r"listening .*admin=(\S+)")[0]

    def held(self) -> int:
        """The number of held locks."""
        return int(self.status()["locks"]["held"])

    def waiting(self) -> int:
        """The number of queued acquires."""
        return int(self.status()["waiters"]["waiting"])

    def lock(self, key: str) -> dict[str, Any]:
        """The admin API's description of a held lock."""
        return self._get(f"/locks/{urllib.parse.quote(key, safe='')}")

    def force_release(self, key: str, token: int) -> None:
        """Releases a grant as an operator does."""
        url = f"http://{self.admin}/locks/{urllib.parse.quote(key, safe='')}?token={token}&reason=test"
        request = urllib.request.Request(url, method="DELETE", headers={"ticketing-operator": "test"})
        urllib.request.urlopen(request).close()

    def status(self) -> dict[str, Any]:
        return self._get("/status")

    def _get(self, path: str) -> dict[str, Any]:
        with urllib.request.urlopen(f"http://{self.admin}{path}") as page:
            body: dict[str, Any] = json.load(page)
        return body


class Cluster(Process):
    """A local three-node cluster."""

    def __init__(self) -> None:
        super().__init__(BIN / "ticketing-server", "dev", "--json")
        nodes = json.loads(self.find(r"\{.*\n")[0])["nodes"]
        self.pids: dict[str, int] = {node["client"]: node["pid"] for node in nodes}
        self.addresses = list(self.pids)


class Proxy:
    """A TCP proxy that can drop the server's responses and cut connections."""

    def __init__(self, server: Server) -> None:
        host, _, port = server.address.rpartition(":")
        self.server = server
        self._server = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._sockets: list[socket.socket] = []
        self.drops_responses = False
        self._accept_thread = threading.Thread(target=self._accept, daemon=True)
        self._accept_thread.start()

    def cut(self) -> None:
        """Closes all connections. New connections are forwarded normally."""
        sockets, self._sockets = self._sockets, []
        for sock in sockets:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
        self.drops_responses = False

    def close(self) -> None:
        # `close` alone does not wake a thread that is blocked in `accept`.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        # Wait for the accept thread, so that a connection that is being set up is cut too.
        self._accept_thread.join(TIMEOUT)
        self._listener.close()
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                server = socket.create_connection(self._server)
                self._sockets += [client, server]
                threading.Thread(target=self._forward, args=(client, server, False), daemon=True).start()
                threading.Thread(target=self._forward, args=(server, client, True), daemon=True).start()

    def _forward(self, source: socket.socket, target: socket.socket, is_response: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65_536):
                if not (is_response and self.drops_responses):
                    target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
        # The thread for the opposite direction closes `target`.
        source.close()


def python(
    script: str, *args: str, prelude: str = "", timeout: float = TIMEOUT, **env: str
) -> subprocess.CompletedProcess[str]:
    """Runs a script in a separate interpreter, where it can safely fork, hang or exit."""
    options = ["-X", "faulthandler", "-W", f"ignore:{FORK_WARNING}:DeprecationWarning"]
    return subprocess.run(
        [sys.executable, *options, "-c", prelude + textwrap.dedent(script), *args],
        capture_output=True,
        text=True,
        timeout=timeout,
        env={**os.environ, **env},
    )


def stdout_of(done: subprocess.CompletedProcess[str]) -> str:
    """Returns a script's stdout, asserting that it exited with 0 and wrote nothing to stderr."""
    assert (done.returncode, done.stderr) == (0, ""), f"{done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout
