"""Fixtures that run a copy of each example with its own lock server and database."""

import os
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[3]
# Reuse the server, database and timeout helpers of the Python package's tests.
sys.path.insert(0, str(ROOT / "bindings" / "python" / "tests"))

from fences import Database, new_database, port  # noqa: E402
from support import BIN, Process, Server, eventually  # noqa: E402

__all__ = ["new_database"]


class Machine(Process):
    """An example's process and its descendants, which can be killed or paused together."""

    def __init__(self, directory: Path, env: dict[str, str], *command: str | Path) -> None:
        super().__init__(*command, cwd=directory, env=env, start_new_session=True)

    def die(self) -> None:
        self._signal(signal.SIGKILL)
        self.process.wait()

    def sleep(self) -> None:
        self._signal(signal.SIGSTOP)

    def wake(self) -> None:
        self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        """Signals the whole session, because `ticketing hold` runs its command in a separate process group."""
        for name in filter(str.isdecimal, os.listdir("/proc")):
            with suppress(ProcessLookupError):
                if os.getsid(int(name)) == self.process.pid:
                    os.kill(int(name), number)

    def wait_exit(self) -> tuple[int, str]:
        """Waits for the process to exit. Returns its exit code and output."""
        eventually(lambda: self.process.poll() is not None, f"the exit of {self.process.args!r}")
        return self.process.returncode, self.output()


class Jam:
    """A full FIFO that blocks writers until it is cleared."""

    def __init__(self, path: Path) -> None:
        os.mkfifo(path)
        self._pipe = os.open(path, os.O_RDWR | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while True:
                os.write(self._pipe, b".")

    def clear(self) -> None:
        os.read(self._pipe, 2**20)


#: The application names of the PostgreSQL sessions that are blocked on a lock.
BLOCKED = """
SELECT coalesce(array_agg(application_name), '{}') FROM pg_stat_activity
 WHERE datname = current_database() AND wait_event_type = 'Lock'
"""


class Example:
    """One directory under examples/."""

    def __init__(self, name: str, tmp_path: Path, server: Server, database: Database) -> None:
        self.server = server
        self.database = database
        self._source = ROOT / "examples" / name
        self._tmp_path = tmp_path
        self._machines: list[Machine] = []
        self.directory = self.copy()
        self.env = {
            **os.environ,
            "PATH": os.pathsep.join((str(BIN), str(Path(sys.executable).parent), os.environ["PATH"])),
            "TICKETING_SERVERS": server.address,
            "PYTHONUNBUFFERED": "1",
        }
        if database.name == "postgresql":
            self.env |= {"PGHOST": "127.0.0.1", "PGPORT": str(port("postgresql")), "PGUSER": "test", "PGDATABASE": database.location}
        self._cursor = database.connect(autocommit=True).cursor()
        for statement in filter(str.strip, (self._source / "tables.sql").read_text().split(";\n")):
            self._cursor.execute(statement)

    def query(self, sql: str) -> tuple[Any, ...]:
        """Runs a query and returns one row. Reuses one connection, so it is cheap to poll."""
        self._cursor.execute(sql)
        return tuple(self._cursor.fetchone())

    def copy(self) -> Path:
        directory = self._tmp_path / f"copy{len(list(self._tmp_path.iterdir()))}"
        shutil.copytree(self._source, directory, ignore=shutil.ignore_patterns("node_modules"))
        return directory

    def with_short_lease(self, file: str, lease: str, short: str) -> Path:
        """A copy with a short lease, for the instance that the test kills or pauses. Other instances keep the long one."""
        directory = self.copy()
        text = (directory / file).read_text()
        assert text.count(lease) == 1, f"{file} must contain {lease!r} exactly once"
        (directory / file).write_text(text.replace(lease, short))
        return directory

    def start(self, *command: str | Path, directory: Path | None = None, **env: str) -> Machine:
        self._machines.append(Machine(directory or self.directory, {**self.env, **env}, *command))
        return self._machines[-1]

    def end(self) -> None:
        for machine in self._machines:
            if machine.process.poll() is None:
                machine.die()


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.stop()


@pytest.fixture
def server_with_secret(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server that rejects the examples, which have no secret."""
    secret = tmp_path_factory.mktemp("secret") / "client-secret"
    secret.write_text("a secret that the examples do not know\n")
    server = Server("--client-secret-file", str(secret))
    yield server
    server.stop()


@pytest.fixture
def example(
    request: pytest.FixtureRequest, tmp_path: Path, server: Server, new_database: Callable[[str], Database]
) -> Iterator[Example]:
    """The example whose name and database kind are in the test module's `EXAMPLE`."""
    name, kind = request.module.EXAMPLE
    example = Example(name, tmp_path, server, new_database(kind))
    yield example
    example.end()
