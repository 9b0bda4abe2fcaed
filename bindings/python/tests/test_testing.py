"""The pytest fixtures and their server, exercised from standalone user projects."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from unittest import mock

import pytest
import ticketing
from support import BIN, TIMEOUT, block, eventually, example_modules, python, stdout_of
from ticketing.testing import InProcessServer, Server, ServerNotInstalled, ServerNotStarted

PROGRAM = str(BIN / "ticketing-server")


@pytest.fixture(autouse=True)
def program(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_SERVER_BIN", PROGRAM)


def is_listening(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        # A reset means that the server was still listening, but closed before accepting.
        with suppress(ConnectionResetError):
            socket.create_connection((host, int(port)), TIMEOUT).close()
    except ConnectionRefusedError:
        return False
    return True


def run_pytest(project: Path, *options: str, **files: str) -> subprocess.CompletedProcess[str]:
    """Runs pytest in an unconfigured directory that contains the given modules."""
    for name, text in files.items():
        (project / f"{name}.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *options]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def test_documented_examples_run(tmp_path: Path) -> None:
    modules = example_modules()
    tests = ["test_digests", "test_invoices"]
    assert sorted(modules) == ["conftest", "digests", "invoices", "lock_server", "locks", *tests]
    done = run_pytest(tmp_path, **modules, test_guide=block("docs/sdks/python.md", "python", "def test_"))
    assert "4 passed" in done.stdout, done.stdout


@pytest.fixture
def developer_environment(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Sets the variables for a developer's server, which must receive no connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        monkeypatch.setenv("TICKETING_SERVERS", f"127.0.0.1:{listener.getsockname()[1]}")
        monkeypatch.setenv("TICKETING_TLS", "1")
        yield
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


DAILY_TEST = """
import unittest
from locks import broker

class Daily(unittest.TestCase):
    def test_runs(self):
        with broker.try_hold("daily", hold_at_least=22 * 3600) as attempt:
            assert not attempt.skipped
"""


@pytest.mark.usefixtures("developer_environment")
def test_documented_conftest_isolates_a_module_level_client(tmp_path: Path) -> None:
    # These settings import the SDK before conftest.py.
    (tmp_path / "pyproject.toml").write_text(block("docs/sdks/testing.md", "toml", "filterwarnings"))
    done = run_pytest(tmp_path, "-k", "Daily", **example_modules(), test_first=DAILY_TEST, test_second=DAILY_TEST)
    assert "2 passed" in done.stdout, done.stdout


@pytest.mark.usefixtures("developer_environment")
def test_documented_settings_isolate_a_client_that_a_plugin_imports(tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").write_text(block("docs/sdks/testing.md", "toml", "lock_server"))
    done = run_pytest(tmp_path, "-p", "locks", "-k", "Daily", **example_modules(), test_daily=DAILY_TEST)
    assert "1 passed" in done.stdout, done.stdout


@pytest.mark.usefixtures("developer_environment")
def test_documented_manage_py_isolates_a_client_that_the_settings_import(tmp_path: Path) -> None:
    manage = block("docs/sdks/testing.md", "python", "sys.argv")
    manage += "from django.core.management import execute_from_command_line\nexecute_from_command_line()"
    for name, text in dict(example_modules(), manage=manage, settings="import locks", test_daily=DAILY_TEST).items():
        (tmp_path / f"{name}.py").write_text(text)
    command = [sys.executable, "manage.py", "test", "--settings", "settings"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == 0 and "Ran 1 test" in done.stderr, done.stderr


def test_documented_server_module_rejects_a_late_import() -> None:
    assert "RuntimeError" in python(example_modules()["lock_server"], prelude="import sys; sys.modules['locks'] = sys\n").stderr


def test_documented_settings_fail_a_test_that_drops_its_ticket(tmp_path: Path) -> None:
    test = "def test_job(ticketing_broker): ticketing_broker.acquire_sync('nightly')"
    assert run_pytest(tmp_path, test_job=test).returncode == 0
    (tmp_path / "pyproject.toml").write_text(block("docs/sdks/testing.md", "toml", "filterwarnings"))
    done = run_pytest(tmp_path)
    assert "1 failed" in done.stdout and "TicketWarning" in done.stdout, done.stdout


def test_each_worker_has_its_own_server_and_stops_it_after_a_failure(tmp_path: Path) -> None:
    test = """
import os, pathlib
def test_that_fails(ticketing_server):
    pathlib.Path(f"{os.getpid()}.address").write_text(ticketing_server.address)
    assert False, "on purpose"
"""
    done = run_pytest(tmp_path, "--numprocesses", "2", "--dist", "each", test_failure=test)
    assert "2 failed" in done.stdout, done.stdout
    addresses = {file.read_text() for file in tmp_path.glob("*.address")}
    assert len(addresses) == 2
    eventually(lambda: not any(map(is_listening, addresses)), "the servers to exit")


def test_server_exits_when_pytest_is_killed(tmp_path: Path) -> None:
    test = """
import os, pathlib, signal
def test_that_is_killed(ticketing_server):
    pathlib.Path("address").write_text(ticketing_server.address)
    os.kill(os.getpid(), signal.SIGKILL)
"""
    assert run_pytest(tmp_path, test_death=test).returncode == -signal.SIGKILL
    address = (tmp_path / "address").read_text()
    eventually(lambda: not is_listening(address), "the server to exit")


def test_leaked_lock_is_free_in_the_next_test(tmp_path: Path) -> None:
    test = """
import ticketing
left = []
def test_that_leaves_a_lock(ticketing_broker, ticketing_server):
    with ticketing.connect(ticketing_server.address, drain_timeout=0) as broker:
        broker.hold("unscoped").acquire_sync()
    left.append(ticketing_broker.acquire_sync("seat:12"))
def test_that_wants_it(ticketing_broker):
    ticketing_broker.try_acquire_sync("unscoped").release_sync()
    ticketing_broker.try_acquire_sync("seat:12").release_sync()
"""
    done = run_pytest(tmp_path, test_locks=test)
    assert "2 passed" in done.stdout, done.stdout


@pytest.mark.parametrize("in_process", [False, True])
def test_detached_lock_is_free_in_the_next_test(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process: bool
) -> None:
    if in_process:
        monkeypatch.delenv("TICKETING_SERVER_BIN")
        monkeypatch.setenv("PATH", str(tmp_path))
    test = """
import pytest, ticketing

@pytest.fixture(scope="module")
def leader(ticketing_server):
    with ticketing.connect(ticketing_server.address) as broker, broker.hold("leader"):
        yield

@pytest.mark.parametrize("attempt", range(2))
def test_fixture_client(leader, ticketing_broker, attempt):
    ticketing_broker.try_acquire_sync("detached").detach()
    ticketing_broker.acquire_all_sync(["a", "b"], wait=0).detach()
    ticketing_broker.try_acquire_sync("cron", hold_at_least=200).release_sync()
    ticketing_broker.try_acquire_sync("daily", hold_at_least=23 * 3600).release_sync()
    for _ in range(2):
        ticketing_broker.try_acquire_sync("permits", limit=2).detach()

@pytest.mark.parametrize("attempt", range(2))
def test_own_client(ticketing_server, attempt):
    with ticketing.connect(ticketing_server.address) as broker:
        broker.try_acquire_sync("detached").detach()
"""
    done = run_pytest(tmp_path, test_locks=test)
    assert done.returncode == 0 and "4 passed" in done.stdout, done.stdout


def test_fixture_falls_back_to_an_in_process_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TICKETING_SERVER_BIN")
    monkeypatch.setenv("PATH", str(tmp_path))
    test = """
def test_lock(ticketing_broker, ticketing_server):
    assert type(ticketing_server).__name__ == "InProcessServer"
    ticketing_broker.try_acquire_sync("seat:12").release_sync()
"""
    done = run_pytest(tmp_path, test_lock=test)
    assert "1 passed" in done.stdout, done.stdout
    with pytest.raises(ServerNotInstalled, match="install the package `ticketing-server`"):
        Server()


def test_missing_server_binary_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_SERVER_BIN", str(tmp_path / "none"))
    done = run_pytest(tmp_path, test_lock="def test_lock(ticketing_broker): ...")
    assert "1 error" in done.stdout and f"cannot run {tmp_path / 'none'}" in done.stdout, done.stdout
    assert "Traceback" not in done.stdout and "testing.py" not in done.stdout, done.stdout


def test_in_process_server_grants_locks_until_stopped() -> None:
    with InProcessServer() as one, InProcessServer() as other:
        with ticketing.connect(one.address) as broker, ticketing.connect(other.address) as other_broker:
            grant = broker.acquire_sync("seat:12", lease=1).detach()
            with pytest.raises(ticketing.TicketTimeout):
                broker.try_acquire_sync("seat:12")
            other_broker.try_acquire_sync("seat:12").release_sync()
            # Leases expire as on any other server.
            with broker.hold("seat:12") as ticket:
                assert ticket.token > grant.token
    assert not is_listening(one.address) and not is_listening(other.address)
    one.stop()


def test_forked_child_does_not_stop_the_parents_server() -> None:
    body = """
    import os, ticketing
    from ticketing.testing import InProcessServer
    server = InProcessServer()
    child = os.fork()
    if child == 0:
        with ticketing.connect(server.address) as broker:
            broker.acquire_sync("seat:12").release_sync()
        server.stop()
        del server
        os._exit(7)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
    with ticketing.connect(server.address) as broker:
        print(broker.acquire_sync("seat:12").key)
    """
    assert stdout_of(python(body)) == "seat:12\n"


def test_plugin_does_not_import_ticketing_unless_used(tmp_path: Path) -> None:
    test = """
import sys
def test_modules():
    assert "pytest_ticketing" in sys.modules
    assert not [name for name in sys.modules if name.startswith("ticketing")]
"""
    done = run_pytest(tmp_path, test_modules=test)
    assert "1 passed" in done.stdout, done.stdout


def test_server_takes_flags_and_ignores_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_CLIENT_SECRET", "secret of another server")
    with Server("--max-held", "1") as server, ticketing.connect(server.address) as broker:
        with broker.hold("a"), pytest.raises(ticketing.TicketBusy):
            broker.acquire_sync("b")
    assert not is_listening(server.address)
    server.stop()


def test_startup_failure_reports_the_cause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ServerNotStarted, match="unexpected argument '--no-such-flag'"):
        Server("--no-such-flag")
    monkeypatch.setenv("TICKETING_SERVER_BIN", os.fspath(tmp_path))
    with pytest.raises(ServerNotStarted, match="cannot run .*: Permission denied"):
        Server()


def test_async_context_managers_can_be_patched() -> None:
    managers = [value for value in vars(ticketing).values() if isinstance(value, type) and getattr(value, "__aexit__", None)]
    assert ticketing.Lock in managers
    for manager in managers:
        for method in ("__aenter__", "__aexit__"):
            with mock.patch.object(manager, method) as patched:
                assert isinstance(patched, mock.AsyncMock), (manager, method)
