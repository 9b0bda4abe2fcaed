"""Real servers for tests, and waiting for what must come."""

from __future__ import annotations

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
from collections.abc import Callable
from pathlib import Path
from typing import Any

import ticketing

ROOT = Path(__file__).resolve().parents[3]
#: Where the binaries of the workspace are.
BIN = Path(os.environ.get("TICKETING_BIN_DIR", ROOT / "target" / "debug")).resolve()
#: Where results go that are compared across languages.
RESULTS = BIN.parent / "conformance"
TABLE = ROOT / "tests" / "conformance" / "scenarios"

#: How long something may take that must come, on a machine with much else to do.
PATIENCE = 60.0

#: In front of a command: it ends with this process, also if this one is killed.
LEASH = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []


def eventually(condition: Callable[[], bool], what: str = "the condition") -> None:
    """Waits until it holds."""
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"{what} did not come within {PATIENCE} s"
        time.sleep(0.01)


def blocks(page: str, language: str) -> list[str]:
    """What a page has in that language."""
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def block(page: str, language: str, words: str) -> str:
    """The one block in which the words stand."""
    (found,) = (text for text in blocks(page, language) if words in text)
    return found


def manual_modules() -> dict[str, str]:
    """The modules in Python on the page of the manual about tests, by their names."""
    page = (ROOT / "docs" / "testing.md").read_text()
    return dict(re.findall(r"^```python\n# (\w+)\.py\n(.*?)^```", page, re.MULTILINE | re.DOTALL))


def is_free(broker: ticketing.TicketBroker, key: str) -> bool:
    try:
        broker.try_acquire_sync(key).release_sync()
    except ticketing.TicketTimeout:
        return False
    return True


def on_threads(count: int, work: Callable[[int], object]) -> list[concurrent.futures.Future[object]]:
    """Calls it on so many threads at once, each with its number."""
    pool = concurrent.futures.ThreadPoolExecutor(count)
    return [pool.submit(work, number) for number in range(count)]


def join(calls: list[concurrent.futures.Future[object]]) -> None:
    """Waits until all have ended, and raises what one of them has raised."""
    for call in calls:
        call.result(2 * PATIENCE)


class Process:
    """A process of a test, and what it says."""

    def __init__(self, *command: str | Path, **options: Any) -> None:
        self._said = tempfile.TemporaryFile("w+", encoding="utf-8")  # noqa: SIM115 (`stop` closes it)
        self.process = subprocess.Popen(
            [*LEASH, *command], stdin=subprocess.DEVNULL, stdout=self._said, stderr=subprocess.STDOUT, **options
        )

    def said(self) -> str:
        # Both processes share one position in the file, which this leaves alone.
        file = self._said.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def find(self, pattern: str) -> list[str]:
        """Waits until it has said such a thing."""
        found: list[str] = []

        def looks() -> bool:
            # First, since it may say it just before its end.
            runs = self.process.poll() is None
            found[:] = re.findall(pattern, self.said())
            assert found or runs, f"it has ended: {self.said()}"
            return bool(found)

        try:
            eventually(looks, pattern)
        except AssertionError as error:
            raise AssertionError(f"{error}; it has said: {self.said()}") from None
        return found

    def stop(self) -> None:
        # It may hang in a stop of a test.
        self.process.send_signal(signal.SIGCONT)
        self.process.terminate()
        try:
            self.process.wait(PATIENCE)
        finally:
            self.process.kill()
            self.process.wait()
            self._said.close()


class Server(Process):
    """A real server, alone and in memory, on a port that the system chose."""

    def __init__(self, *flags: str) -> None:
        super().__init__(BIN / "ticketing-server", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", *flags)
        self.address = self.find(r"listening .*client=(\S+)")[0]
        self.admin = self.find(r"listening .*admin=(\S+)")[0]

    def held(self) -> int:
        """How many locks are held."""
        return int(self.status()["locks"]["held"])

    def waiting(self) -> int:
        """How many acquires wait in queues."""
        return int(self.status()["waiters"]["waiting"])

    def lock(self, key: str) -> dict[str, Any]:
        """What it tells operators about a lock that is held."""
        return self._page(f"/locks/{urllib.parse.quote(key, safe='')}")

    def status(self) -> dict[str, Any]:
        return self._page("/status")

    def _page(self, path: str) -> dict[str, Any]:
        with urllib.request.urlopen(f"http://{self.admin}{path}") as page:
            told: dict[str, Any] = json.load(page)
        return told


class Cluster(Process):
    """Three nodes on this machine."""

    def __init__(self) -> None:
        super().__init__(BIN / "ticketing-server", "dev", "--nodes", "3")
        self.find(r"Ctrl-C")
        nodes = re.findall(r"clients (\S+) +admin (\S+) +process (\d+)", self.said())
        self.addresses = [address for address, _, _ in nodes]
        self.pids = {address: int(pid) for address, _, pid in nodes}


class Line:
    """Between clients and a server: it can lose what the server says, and be cut."""

    def __init__(self, server: Server) -> None:
        host, _, port = server.address.rpartition(":")
        self.server = server
        self._server = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._ends: list[socket.socket] = []
        self.loses_answers = False
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def cut(self) -> None:
        """Ends all connections; new ones are whole again."""
        ends, self._ends = self._ends, []
        for end in ends:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        self.loses_answers = False

    def close(self) -> None:
        # A close alone does not wake the one who accepts.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        # A connection that is just being put through must be cut, too.
        self._accepting.join(PATIENCE)
        self._listener.close()
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                server = socket.create_connection(self._server)
                self._ends += [client, server]
                threading.Thread(target=self._carry, args=(client, server, False), daemon=True).start()
                threading.Thread(target=self._carry, args=(server, client, True), daemon=True).start()

    def _carry(self, source: socket.socket, target: socket.socket, is_answer: bool) -> None:
        with contextlib.suppress(OSError):
            while said := source.recv(65_536):
                if not (is_answer and self.loses_answers):
                    target.sendall(said)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
        # Whoever reads from the other end closes that.
        source.close()


def python(
    script: str, *args: str, prelude: str = "", timeout: float = PATIENCE, **env: str
) -> subprocess.CompletedProcess[str]:
    """Runs a script in an interpreter of its own, where it can fork, hang or end."""
    return subprocess.run(
        [sys.executable, "-X", "faulthandler", "-c", prelude + textwrap.dedent(script), *args],
        capture_output=True,
        text=True,
        timeout=timeout,
        env={**os.environ, **env},
    )


def said(done: subprocess.CompletedProcess[str]) -> str:
    """What a script wrote, if it ended well and complained of nothing."""
    assert (done.returncode, done.stderr) == (0, ""), f"{done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout
