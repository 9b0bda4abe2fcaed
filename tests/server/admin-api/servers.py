"""Starts real servers, each with one held lock and two waiters."""

import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import requests
import trustme

ROOT = Path(__file__).resolve().parents[3]
#: The directory of the workspace binaries.
BIN = Path(os.environ.get("TICKETING_BIN_DIR", ROOT / "target" / "debug")).resolve()

#: The timeout in seconds for events that must happen. It allows for a heavily loaded machine.
TIMEOUT = 60.0

#: The lock that is held.
KEY = "payroll"

#: A command prefix that terminates the child when this process exits, even if it is killed.
EXIT_WITH_PARENT = ["setpriv", "--pdeathsig", "TERM"] if shutil.which("setpriv") else []

#: The environment without the caller's Ticketing settings.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}


def new_session() -> requests.Session:
    """A session that bypasses any proxy."""
    session = requests.Session()
    session.trust_env = False
    return session


def eventually(condition: Callable[[], bool], what: str) -> None:
    """Waits until the condition is true."""
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end, f"timed out after {TIMEOUT} s waiting for {what}"
        time.sleep(0.01)


@contextmanager
def running(directory: Path, *command: str | Path, **env: str) -> Iterator[Callable[[str], tuple[str, ...]]]:
    """Runs a program, with its output redirected to a file in the directory.

    Yields a function that waits until a pattern is in the output, and returns what its groups match.
    """
    log = directory / f"log{len(list(directory.iterdir()))}"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [*EXIT_WITH_PARENT, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, env=ENVIRONMENT | env
        )

    def find(pattern: str) -> tuple[str, ...]:
        def has_match() -> bool:
            assert process.poll() is None, f"the process exited: {log.read_text()}"
            return re.search(pattern, log.read_text()) is not None

        eventually(has_match, pattern)
        return next(re.finditer(pattern, log.read_text())).groups()

    try:
        yield find
    finally:
        process.terminate()
        try:
            process.wait(TIMEOUT)
        finally:
            process.kill()
            process.wait()


@contextmanager
def busy_lock(directory: Path, servers: str, admins: list[str], *flags: str | Path) -> Iterator[None]:
    """One client holds the lock as an elected leader, and two wait for it."""
    command = [BIN / "ticketing", "--server", servers, *flags, "elect", "--value", "v", "--wait", "250", "--lease", "250", KEY]
    with ExitStack() as clients, new_session() as session:
        for _ in range(3):
            clients.enter_context(running(directory, *command, "--", "sleep", "250"))

        def is_busy() -> bool:
            states = [session.get(f"{admin}/status", timeout=TIMEOUT).json() for admin in admins]
            return any((state["locks"]["held"], state["waiters"]["waiting"]) == (1, 2) for state in states)

        eventually(is_busy, "a lock with a queue")
        yield


@contextmanager
def standalone(directory: Path) -> Iterator[str]:
    """A standalone server with a certificate that expires soon. Yields its admin URL."""
    authority, certificate, key = trustme.CA(), directory / "certificate", directory / "key"
    authority.cert_pem.write_to_path(directory / "authority")
    issued = authority.issue_cert("127.0.0.1", not_after=datetime.now(UTC) + timedelta(days=6))
    issued.private_key_pem.write_to_path(key)
    issued.cert_chain_pems[0].write_to_path(certificate)

    flags = ["--in-memory", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    identity: list[str | Path] = ["--tls-cert", certificate, "--tls-key", key]
    with running(directory, BIN / "ticketing-server", *flags, *identity) as find:
        client, admin = find(r"listening .*client=(\S+) .*admin=(\S+)")
        with busy_lock(directory, client, [f"http://{admin}"], "--tls-ca", directory / "authority"):
            yield f"http://{admin}"


@contextmanager
def in_grace(directory: Path) -> Iterator[str]:
    """A server in its restart grace period, without a history. Yields its admin URL."""
    flags = ["--in-memory", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    with running(directory, BIN / "ticketing-server", *flags, "--restart-grace", "250", "--history", "0") as find:
        _, admin = find(r"listening .*client=(\S+) .*admin=(\S+)")
        yield f"http://{admin}"


@contextmanager
def cluster(directory: Path) -> Iterator[list[str]]:
    """Three nodes. Yields their admin addresses as URLs."""
    # Long election timeouts keep the leader stable on a loaded machine. The full queue gives the leader a warning.
    settings = {"TICKETING_PEER_ROUND_TRIP": "500", "TICKETING_MAX_WAITERS_PER_KEY": "2"}
    with running(directory, BIN / "ticketing-server", "dev", "--json", **settings) as find:
        [line] = find(r"(\{.*)\n")
        nodes = json.loads(line)["nodes"]
        admins = [f"http://{node['admin']}" for node in nodes]
        with busy_lock(directory, ",".join(node["client"] for node in nodes), admins):
            yield admins
