"""A real server for testing applications that use locks.

With pytest, use the bundled `ticketing_server` and `ticketing_broker` fixtures,
which need no import. Use this module with other test frameworks:

>>> import ticketing
>>> from ticketing.testing import Server
>>> with Server() as server, ticketing.connect(server.address) as broker:
...     with broker.hold("seat:12") as ticket:
...         print(ticket.key)
seat:12
"""

import contextlib
import os
import re
import shutil
import subprocess
import threading
import weakref
from collections.abc import Generator
from importlib import metadata

from ._broker import TicketBroker
from ._errors import TicketError, TicketNotHeld
from ._holding import TicketBase
from ._ticketing import Handle, LocalServer

__all__ = ["InProcessServer", "Server", "ServerNotInstalled", "ServerNotStarted"]

#: The path of the server binary. Takes precedence over the installed package and PATH.
_BIN_VARIABLE = "TICKETING_SERVER_BIN"

#: Generous: startup normally takes milliseconds.
_STARTUP_TIMEOUT_SECS = 30.0


class ServerNotStarted(RuntimeError):
    """The server binary was not found, or it exited before it was ready. The message says what to do."""


class ServerNotInstalled(ServerNotStarted):
    """The server binary was not found. `InProcessServer` does not need it."""


class Server:
    """A lock server in a child process. It starts on construction and runs until `stop`.

    The server stores locks in memory and listens on an ephemeral loopback port. `flags` are
    additional `ticketing-server` flags; `TICKETING_*` environment variables are not passed on.
    The server also exits when this process does, for any reason.

    Raises `ServerNotStarted`.
    """

    #: The listen address, `127.0.0.1:PORT`, to pass to `TicketBroker`.
    address: str

    def __init__(self, *flags: str) -> None:
        self._program = _find()
        command = [self._program, "--listen", "127.0.0.1:0", "--end-with-stdin", *flags]
        # Settings meant for real servers must not affect tests.
        env = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}
        try:
            self._process = subprocess.Popen(
                command, env=env, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
            )
        except OSError as error:
            raise ServerNotStarted(f"cannot run {self._program}: {error.strerror}") from error
        try:
            self.address = self._wait()
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stops the server immediately. Idempotent."""
        with self._process:
            self._process.kill()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _wait(self) -> str:
        """Waits until the server is listening, and returns its address."""
        log = self._process.stderr
        assert log is not None
        output = b""
        watchdog = threading.Timer(_STARTUP_TIMEOUT_SECS, self._process.kill)
        watchdog.start()
        try:
            for line in log:
                if found := re.search(rb"listening client=(\S+)", line):
                    # The server tolerates a closed log pipe, as it does a stalled reader.
                    log.close()
                    return found[1].decode()
                output += line
        finally:
            watchdog.cancel()
        details = output.decode(errors="replace").strip() or "(none)"
        raise ServerNotStarted(f"{self._program} failed to start; its output:\n{details}")


class InProcessServer:
    """A lock server for unit tests, on a thread of this process. It runs until `stop`.

    It needs no installed binary, and runs the same lock code as `Server`. It listens on an
    ephemeral loopback port, and has no flags and no admin pages.

    A forked child can connect to it. It exits with the process that started it.

    >>> import ticketing
    >>> with InProcessServer() as server, ticketing.connect(server.address) as broker:
    ...     with broker.hold("seat:12") as ticket:
    ...         print(ticket.key)
    seat:12
    """

    #: The listen address, `127.0.0.1:PORT`, to pass to `TicketBroker`.
    address: str

    def __init__(self) -> None:
        self._server = LocalServer()
        self.address = self._server.address

    def stop(self) -> None:
        """Stops the server immediately. Idempotent."""
        self._server.stop()

    def __enter__(self) -> InProcessServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


@contextlib.contextmanager
def releasing_leftovers(address: str) -> Generator[None]:
    """Releases the locks that this process acquires in the block and that outlive their tickets.

    These are detached locks, locks within their minimum hold, lost locks that were left to expire, and the locks of
    garbage-collected tickets.
    """
    handles: dict[tuple[str, int], tuple[Handle, weakref.ref[TicketBase]]] = {}
    TicketBase._recorded = handles
    try:
        yield
    finally:
        TicketBase._recorded = None
        # The test may have stopped the server.
        with TicketBroker(address) as broker, contextlib.suppress(TicketError):
            for (key, _), (handle, ticket) in list(handles.items()):
                # A hold that was never released is lost when its client closes, but still has its lease.
                if ticket() is None or not handle.remaining() or handle.is_hold() and handle.loss_reason(True, False):
                    with contextlib.suppress(TicketNotHeld):
                        broker.release_sync(key, dict(handle.tokens())[key])


def _find() -> str:
    """Finds the server binary: in the environment variable, the installed package, or PATH."""
    if program := os.environ.get(_BIN_VARIABLE) or _installed() or shutil.which("ticketing-server"):
        return program
    raise ServerNotInstalled(
        "ticketing-server not found: install the package `ticketing-server`, "
        f"put the binary on PATH, or set {_BIN_VARIABLE} to its path"
    )


def _installed() -> str | None:
    """Finds the binary from the server wheel, which is not on PATH unless its environment is activated."""
    with contextlib.suppress(metadata.PackageNotFoundError):
        for file in metadata.files("ticketing-server") or ():
            if file.stem == "ticketing-server":
                return str(file.locate())
    return None
