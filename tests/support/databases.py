"""Starts temporary database servers for tests, on free ports.

`databases.py [NAME...]` starts the named servers, by default `postgresql`, `mariadb` and `redis`, and prints their
ports as one line of JSON. `mysql` is the program that `TICKETING_MYSQLD` names, and `pgbouncer` must follow `postgresql`.
The script stops the servers when stdin closes, so they do not outlive the caller. It needs only the server
binaries, not system services.
"""

import atexit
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

#: Startup and shutdown timeout. Generous, because the machine may be busy.
TIMEOUT = 120.0

#: PostgreSQL does not run as root, so root runs the servers as an unprivileged user.
USER = "nobody" if os.geteuid() == 0 else None

PR_SET_PDEATHSIG = 1

#: The ports that tests reserve, by holding the UDP port with the same number.
PORTS = range(10_000, 20_000)
RESERVATIONS = contextlib.ExitStack()
atexit.register(RESERVATIONS.close)


def program(*names: str) -> str:
    """Finds the first of these programs. Server binaries are usually not on the PATH."""
    versions = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
    places = [os.environ["PATH"], "/usr/sbin", "/usr/local/sbin", *map(str, reversed(versions))]
    for name in names:
        if found := shutil.which(name, path=os.pathsep.join(places)):
            return found
    raise SystemExit(f"program not found: {' or '.join(names)}")


def free_port() -> int:
    """Reserves a port until this process exits, in the same way as `src/ports.rs`."""
    reservation = RESERVATIONS.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    for port in random.sample(PORTS, len(PORTS)):
        with socket.socket() as probe, contextlib.suppress(OSError):
            # Without this option, the probe could make the server of another test fail to bind its reserved port.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
            reservation.bind(("127.0.0.1", port))
            return port
    raise SystemExit(f"no free port in {PORTS}")


class Server:
    """A running server that has passed its readiness check."""

    def __init__(
        self, directory: Path, command: list[str], port: int, is_ready: Callable[[int], bool], end: signal.Signals, user: str | None = USER
    ) -> None:
        self._end = end
        log = directory / "log"
        libc = ctypes.CDLL(None)
        with log.open("wb") as out:
            self.process = subprocess.Popen(
                command,
                executable=program("redis-server", "redis-check-rdb") if command[0] == "redis-server" else None,
                cwd=directory,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                user=user,
                # Stop the server even if this script is killed.
                preexec_fn=lambda: libc.prctl(PR_SET_PDEATHSIG, end),
            )
        deadline = time.monotonic() + TIMEOUT
        while not is_ready(port):
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                raise SystemExit(f"{command[0]} did not start:\n{log.read_text(errors='replace')}")
            time.sleep(0.05)

    def stop(self) -> None:
        self.process.send_signal(self._end)
        try:
            self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def make_directory(root: Path, name: str) -> Path:
    directory = root / name
    directory.mkdir()
    if USER is not None:
        account = pwd.getpwnam(USER)
        os.chown(directory, account.pw_uid, account.pw_gid)
    return directory


def sends_greeting(port: int) -> bool:
    """Whether the server sends a greeting on connect."""
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as line:
            return bool(line.recv(1))
    except OSError:
        return False


def responds(port: int, request: bytes, response: bytes) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as line:
            line.sendall(request)
            return line.recv(len(response)) == response
    except OSError:
        return False


def accepts_sessions(port: int) -> bool:
    """Sends a startup message: PostgreSQL listens before it is ready, and rejects sessions until then."""
    startup = b"\0\3\0\0user\0test\0database\0postgres\0\0"
    return responds(port, (4 + len(startup)).to_bytes(4, "big") + startup, b"R")


def postgresql(root: Path) -> tuple[Server, int]:
    directory, port = make_directory(root, "postgresql"), free_port()
    initdb = [program("initdb"), "--pgdata=data", "--username=test", "--auth=trust", "--encoding=UTF8"]
    subprocess.run([*initdb, "--locale=C.UTF-8", "--no-sync"], cwd=directory, user=USER, check=True, stdout=subprocess.DEVNULL)
    command = [program("postgres"), "-D", "data", "-p", str(port), "-k", ""]
    settings = ["listen_addresses=127.0.0.1", "fsync=off", "full_page_writes=off", "max_connections=100", "deadlock_timeout=200ms"]
    command += [word for setting in settings for word in ("-c", setting)]
    return Server(directory, command, port, accepts_sessions, signal.SIGQUIT), port


def mariadb(root: Path) -> tuple[Server, int]:
    directory, port = make_directory(root, "mariadb"), free_port()
    command = [program("mariadbd", "mysqld"), "--no-defaults", f"--datadir={make_directory(directory, 'data')}", f"--port={port}"]
    # Without grant tables, no accounts need to be set up.
    command += ["--skip-grant-tables", "--bind-address=127.0.0.1", f"--socket={directory}/socket", "--skip-log-bin", "--innodb-flush-method=nosync"]
    command += ["--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=32M", "--innodb-lock-wait-timeout=60"]
    return Server(directory, command, port, sends_greeting, signal.SIGTERM), port


def mysql(root: Path) -> tuple[Server, int]:
    directory, port = root / "mysql", free_port()
    directory.mkdir()
    # As this user, because the program can be in a private directory.
    command = [os.environ["TICKETING_MYSQLD"], "--no-defaults", f"--user={pwd.getpwuid(os.geteuid()).pw_name}", f"--datadir={directory}/data"]
    subprocess.run([*command, "--initialize-insecure", f"--log-error={directory}/log"], check=True)
    command += [f"--port={port}", "--bind-address=127.0.0.1", f"--socket={directory}/socket", "--mysqlx=OFF", "--skip-log-bin"]
    command += ["--innodb-flush-log-at-trx-commit=0", "--innodb-buffer-pool-size=32M", "--innodb-lock-wait-timeout=60"]
    return Server(directory, command, port, sends_greeting, signal.SIGTERM, user=None), port


def pgbouncer(root: Path, postgresql_port: int) -> tuple[Server, int]:
    directory, port = make_directory(root, "pgbouncer"), free_port()
    databases = f"[databases]\n* = host=127.0.0.1 port={postgresql_port} user=test\n"
    settings = f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\n"
    (directory / "pgbouncer.ini").write_text(f"{databases}[pgbouncer]\n{settings}")
    return Server(directory, [program("pgbouncer"), "pgbouncer.ini"], port, accepts_sessions, signal.SIGQUIT), port


def redis(root: Path) -> tuple[Server, int]:
    directory, port = make_directory(root, "redis"), free_port()
    # Redis is a multi-call binary. Debian's redis-tools ships it only under other names, such as redis-check-rdb.
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(directory)]
    return Server(directory, command, port, lambda port: responds(port, b"PING\r\n", b"+PONG"), signal.SIGTERM), port


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    servers: list[Server] = []
    with tempfile.TemporaryDirectory(prefix="ticketing-databases-", ignore_cleanup_errors=True) as directory:
        root = Path(directory)
        root.chmod(0o755)
        try:
            ports: dict[str, int] = {}
            starts = {start.__name__: start for start in (postgresql, mariadb, mysql, redis)}
            for name in sys.argv[1:] or ["postgresql", "mariadb", "redis"]:
                server, ports[name] = pgbouncer(root, ports["postgresql"]) if name == "pgbouncer" else starts[name](root)
                servers.append(server)
            print(json.dumps(ports), flush=True)
            sys.stdin.read()
        finally:
            for server in servers:
                server.stop()


if __name__ == "__main__":
    main()
