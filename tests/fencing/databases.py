"""PostgreSQL, MariaDB and Redis for tests: fresh, in a temporary folder, on ports of their own.

`databases.py [NAME...]` starts those that are named, or all. It says in one line of JSON where they
are, and keeps them until its input ends: so it ends with whoever started it. Needs only the servers'
programs, and no service of the system.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

#: How long a server may take to start, on a machine with much else to do.
PATIENCE = 120.0

#: As root they run as somebody else: PostgreSQL insists on that.
USER = "nobody" if os.geteuid() == 0 else None

PR_SET_PDEATHSIG = 1


def program(*names: str) -> str:
    """Where one of these is; servers lie outside of most people's paths."""
    versions = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
    places = [os.environ["PATH"], "/usr/sbin", "/usr/local/sbin", *map(str, reversed(versions))]
    for name in names:
        if found := shutil.which(name, path=os.pathsep.join(places)):
            return found
    raise SystemExit(f"there is no program {' or '.join(names)}")


def free_port() -> int:
    """A port that the system gives to nobody who asks for any."""
    while True:
        port = random.randrange(10_000, 32_768)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port


class Server:
    """A server that is started, and answers."""

    def __init__(
        self, folder: Path, command: list[str], port: int, greet: Callable[[int], bool], end: signal.Signals, user: str | None = USER
    ) -> None:
        self._end = end
        log = folder / "log"
        libc = ctypes.CDLL(None)
        with log.open("wb") as out:
            self.process = subprocess.Popen(
                command,
                executable=program("redis-server", "redis-check-rdb") if command[0] == "redis-server" else None,
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                user=user,
                # Even if this program is killed, nothing stays.
                preexec_fn=lambda: libc.prctl(PR_SET_PDEATHSIG, end),
            )
        deadline = time.monotonic() + PATIENCE
        while not greet(port):
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                raise SystemExit(f"{command[0]} did not start:\n{log.read_text(errors='replace')}")
            time.sleep(0.05)

    def stop(self) -> None:
        self.process.send_signal(self._end)
        try:
            self.process.wait(PATIENCE)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def place(root: Path, name: str) -> Path:
    folder = root / name
    folder.mkdir()
    if USER is not None:
        account = pwd.getpwnam(USER)
        os.chown(folder, account.pw_uid, account.pw_gid)
    return folder


def speaks_first(port: int) -> bool:
    """Whether a server greets whoever connects."""
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as line:
            return bool(line.recv(1))
    except OSError:
        return False


def answers(port: int, question: bytes, answer: bytes) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as line:
            line.sendall(question)
            return line.recv(len(answer)) == answer
    except OSError:
        return False


def postgresql(root: Path) -> tuple[Server, int]:
    folder, port = place(root, "postgresql"), free_port()
    initdb = [program("initdb"), "--pgdata=data", "--username=test", "--auth=trust", "--encoding=UTF8"]
    subprocess.run([*initdb, "--locale=C.UTF-8", "--no-sync"], cwd=folder, user=USER, check=True, stdout=subprocess.DEVNULL)
    command = [program("postgres"), "-D", "data", "-p", str(port), "-k", ""]
    settings = ["listen_addresses=127.0.0.1", "fsync=off", "full_page_writes=off", "max_connections=100", "deadlock_timeout=200ms"]
    command += [word for setting in settings for word in ("-c", setting)]
    # The request for a session: it listens before it has started up, and refuses them until then.
    startup = b"\0\3\0\0user\0test\0database\0postgres\0\0"
    request = (4 + len(startup)).to_bytes(4, "big") + startup
    return Server(folder, command, port, lambda port: answers(port, request, b"R"), signal.SIGQUIT), port


def mariadb(root: Path) -> tuple[Server, int]:
    folder, port = place(root, "mariadb"), free_port()
    command = [program("mariadbd", "mysqld"), "--no-defaults", f"--datadir={place(folder, 'data')}", f"--port={port}"]
    # Without tables of rights, nobody has to set any up.
    command += ["--skip-grant-tables", "--bind-address=127.0.0.1", f"--socket={folder}/socket", "--skip-log-bin", "--innodb-flush-method=nosync"]
    command += ["--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=32M", "--innodb-lock-wait-timeout=60"]
    return Server(folder, command, port, speaks_first, signal.SIGTERM), port


def redis(root: Path) -> tuple[Server, int]:
    folder, port = place(root, "redis"), free_port()
    # One program under several names, of which Debian puts only some into its lesser package.
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(folder)]
    return Server(folder, command, port, lambda port: answers(port, b"PING\r\n", b"+PONG"), signal.SIGTERM), port


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    servers: list[Server] = []
    with tempfile.TemporaryDirectory(prefix="ticketing-databases-", ignore_cleanup_errors=True) as folder:
        root = Path(folder)
        root.chmod(0o755)
        try:
            ports: dict[str, int] = {}
            starts = {start.__name__: start for start in (postgresql, mariadb, redis)}
            for name in sys.argv[1:] or starts:
                server, ports[name] = starts[name](root)
                servers.append(server)
            print(json.dumps(ports), flush=True)
            sys.stdin.read()
        finally:
            for server in servers:
                server.stop()


if __name__ == "__main__":
    main()
