"""Real servers, each with a lock that is held and two clients that wait for it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path

import requests
import trustme

ROOT = Path(__file__).resolve().parents[2]
#: Where the programs of the workspace are.
BIN = Path(os.environ.get("TICKETING_BIN_DIR", ROOT / "target" / "debug")).resolve()

#: Seconds that something may take that must come, on a machine with much else to do.
PATIENCE = 60.0

#: The lock that is held.
KEY = "payroll"

#: In front of a command: it ends with this process, also if this one is killed.
LEASH = ["setpriv", "--pdeathsig", "TERM"] if shutil.which("setpriv") else []

#: What the caller's shell has set for servers and clients is no part of a test.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}


def new_session() -> requests.Session:
    """For requests to these servers, past any proxy."""
    session = requests.Session()
    session.trust_env = False
    return session


def eventually(condition: Callable[[], bool], what: str) -> None:
    """Waits until it holds."""
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"{what} did not come within {PATIENCE} s"
        time.sleep(0.01)


@contextmanager
def running(folder: Path, *command: str | Path, **env: str) -> Iterator[Callable[[str], list[tuple[str, str]]]]:
    """Runs a program, with its output in a file of the folder.

    Yields a function that waits until a pattern is in the output, and returns what its groups match.
    """
    said = folder / f"said{len(list(folder.iterdir()))}"
    with said.open("wb") as output:
        process = subprocess.Popen(
            [*LEASH, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, env=ENVIRONMENT | env
        )

    def find(pattern: str) -> list[tuple[str, str]]:
        def is_there() -> bool:
            assert process.poll() is None, f"it has ended: {said.read_text()}"
            return re.search(pattern, said.read_text()) is not None

        eventually(is_there, pattern)
        return re.findall(pattern, said.read_text())

    try:
        yield find
    finally:
        process.terminate()
        try:
            process.wait(PATIENCE)
        finally:
            process.kill()
            process.wait()


@contextmanager
def busy_lock(folder: Path, servers: str, admins: list[str], *flags: str | Path) -> Iterator[None]:
    """One client holds the lock, and two wait for it."""
    command = [BIN / "ticketing", "--server", servers, *flags, "lock", "--wait", "250", "--lease", "250", KEY]
    with ExitStack() as clients, new_session() as session:
        for _ in range(3):
            clients.enter_context(running(folder, *command, "--", "sleep", "250"))

        def is_busy() -> bool:
            states = [session.get(f"{admin}/status", timeout=PATIENCE).json() for admin in admins]
            return any((state["locks"]["held"], state["waiters"]["waiting"]) == (1, 2) for state in states)

        eventually(is_busy, "a lock with a queue")
        yield


@contextmanager
def alone(folder: Path) -> Iterator[str]:
    """A server alone, with a certificate that ends soon. Yields its admin address as a URL."""
    authority, certificate, key = trustme.CA(), folder / "certificate", folder / "key"
    authority.cert_pem.write_to_path(folder / "authority")
    issued = authority.issue_cert("127.0.0.1", not_after=datetime.now(timezone.utc) + timedelta(days=6))
    issued.private_key_pem.write_to_path(key)
    issued.cert_chain_pems[0].write_to_path(certificate)

    addresses = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    identity: list[str | Path] = ["--tls-cert", certificate, "--tls-key", key]
    with running(folder, BIN / "ticketing-server", *addresses, *identity) as find:
        [(client, admin)] = find(r"listening .*client=(\S+) .*admin=(\S+)")
        with busy_lock(folder, client, [f"http://{admin}"], "--tls-ca", folder / "authority"):
            yield f"http://{admin}"


@contextmanager
def in_grace(folder: Path) -> Iterator[str]:
    """A server that grants nothing yet. Yields its admin address as a URL."""
    addresses = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
    with running(folder, BIN / "ticketing-server", *addresses, "--restart-grace", "250") as find:
        [(_, admin)] = find(r"listening .*client=(\S+) .*admin=(\S+)")
        yield f"http://{admin}"


@contextmanager
def cluster(folder: Path) -> Iterator[list[str]]:
    """Three nodes. Yields their admin addresses as URLs."""
    # The leader is to stay, also when a busy machine holds it up.
    with running(folder, BIN / "ticketing-server", "dev", "--nodes", "3", TICKETING_PEER_ROUND_TRIP="500") as find:
        find("End it:")
        nodes = find(r"clients (\S+) +admin (\S+)")
        admins = [f"http://{admin}" for _, admin in nodes]
        with busy_lock(folder, ",".join(client for client, _ in nodes), admins):
            yield admins
