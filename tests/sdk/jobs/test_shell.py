"""The recipe's once-a-day script and its crontab."""

import contextlib
import os
import re
import signal
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme
from deployment import environment, example
from support import BIN, TIMEOUT, Process, Server, eventually

Start = Callable[..., Process]

#: Runs cron with only the given crontab. The mounts hide the host's jobs, and disappear with the namespace.
CRON = """
set -eu
cp "$1/ticketing" .
for directory in /run /var/spool/cron /etc/cron.d /usr/local/bin /opt; do mount -t tmpfs tmpfs "$directory"; done
mount --bind /dev/null /etc/crontab
mkdir -m 1730 /var/spool/cron/crontabs
mv ticketing /usr/local/bin
cp -r shop /opt
crontab crontab
exec /usr/sbin/cron -f
"""


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.stop()


@pytest.fixture
def start(server: Server, tmp_path: Path) -> Iterator[Start]:
    script = example("once-a-day")
    env = environment(server.address) | {"PATH": f"{tmp_path}:{BIN}:{os.environ['PATH']}"}

    def start(date: str, command: str, **variables: str) -> Process:
        # These signals are ignored if the tests were started in the background, or with nohup.
        shell = "env", "--default-signal=HUP,INT,QUIT", "sh", "-c"
        process = Process(*shell, script, "once-a-day", "invoices", date, *shell, command, env=env | variables, cwd=tmp_path)
        stack.callback(process.stop)
        return process

    with contextlib.ExitStack() as stack:
        yield start


@pytest.mark.parametrize("end", ["error", "SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGKILL"])
@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_each_date_finishes_once(start: Start, server: Server, tmp_path: Path, shell: str, end: str) -> None:
    (tmp_path / "sh").symlink_to(f"/bin/{shell}")
    # A command that exits with 0 when it is stopped has not finished either.
    first = start("monday", "trap 'exit 0' HUP INT QUIT TERM; echo started; until [ -e fail ]; do sleep 0.1; done; exit 1")
    first.find("started")
    others = [start(date, f"echo {date} >>finished") for date in ("monday", "tuesday") * 2]
    eventually(lambda: server.waiting() == len(others))
    if end == "error":
        (tmp_path / "fail").touch()
    else:
        first.process.send_signal(signal.Signals[end])
    assert first.process.wait(TIMEOUT) != 0
    for other in others:
        assert other.process.wait(TIMEOUT) == 0, other.output()
    assert sorted((tmp_path / "finished").read_text().split()) == ["monday", "tuesday"]
    assert server.lock("invoices:monday")["lease_left_seconds"] > 23 * 3600


def test_failed_check_fails_the_attempt(start: Start, tmp_path: Path) -> None:
    wrapper = tmp_path / "ticketing"
    wrapper.write_text(f'#!/bin/sh\n[ "$1" != leader ] || exit 104\nexec "{BIN}/ticketing" "$@"\n')
    wrapper.chmod(0o755)
    assert start("monday", "touch finished").process.wait(TIMEOUT) != 0
    assert not (tmp_path / "finished").exists()


def test_missing_date_is_rejected(start: Start, tmp_path: Path) -> None:
    assert start("", "touch finished").process.wait(TIMEOUT) != 0
    assert not (tmp_path / "finished").exists()


@pytest.mark.parametrize(
    ("setting", "host"),
    [
        *((f"TICKETING_TLS={value}", "127.0.0.1") for value in ("1", "true", "Yes", "ON")),
        *((f"TICKETING_TLS={value}", None) for value in ("0", "false", "No", "OFF")),
        ("TICKETING_TLS_NAME=locks.test", "locks.test"),
    ],
)
def test_tls_variables_apply(start: Start, tmp_path: Path, request: pytest.FixtureRequest, setting: str, host: str | None) -> None:
    name, value = setting.split("=")
    variables = {name: value}
    if host:
        authority, ca, identity = trustme.CA(), str(tmp_path / "ca.pem"), str(tmp_path / "server.pem")
        authority.cert_pem.write_to_path(ca)
        authority.issue_cert(host).private_key_and_cert_chain_pem.write_to_path(identity)
        server = Server("--tls-cert", identity, "--tls-key", identity)
        request.addfinalizer(server.stop)
        # This replaces the system's CAs. `TICKETING_TLS_CA` would itself enable TLS.
        variables |= {"SSL_CERT_FILE": ca, "TICKETING_SERVERS": server.address}
    for _ in range(2):
        attempt = start("monday", "echo monday >>finished", **variables)
        assert attempt.process.wait(TIMEOUT) == 0, attempt.output()
    assert (tmp_path / "finished").read_text() == "monday\n"


def test_crontab_runs_the_job(server: Server, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    (shop := tmp_path / "shop").mkdir()
    (shop / "once-a-day").write_text(example("once-a-day"))
    (shop / "send-invoices").write_text(f'#!/bin/sh\necho "$1" >>{tmp_path}/finished\n')
    for program in shop.iterdir():
        program.chmod(0o755)
    crontab = re.sub(r"lock1:\S+", server.address, example("crontab")).replace("0 2-6 * * *", "* * * * *")
    (tmp_path / "crontab").write_text(f'MAILTO=""\n{crontab.rstrip()} >{tmp_path}/output 2>&1; echo $? >>{tmp_path}/codes\n')
    (codes := tmp_path / "codes").touch()

    first_date = datetime.now(UTC).date().isoformat()
    cron = Process("unshare", "--mount", "--pid", "--kill-child", "sh", "-c", CRON, "cron", BIN, cwd=tmp_path)
    request.addfinalizer(cron.stop)
    request.addfinalizer(cron.process.kill)  # `unshare` ignores SIGTERM.
    # Cron starts its jobs at the next full minute.
    deadline = time.monotonic() + 60 + TIMEOUT
    while not codes.read_text():
        assert cron.process.poll() is None and time.monotonic() < deadline, cron.output()
        time.sleep(0.1)
    assert codes.read_text().split()[0] == "0", (tmp_path / "output").read_text()
    date = (tmp_path / "finished").read_text().split()[0]
    assert first_date <= date <= datetime.now(UTC).date().isoformat()
    assert server.lock(f"invoices:{date}")["lease_left_seconds"] > 23 * 3600
