"""Note numbers stay gapless, even if the printer jams while a program holds the lock."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from conftest import ROOT, Example, Jam, Machine
from idle_timeout import REQUIRE_IDLE_TIMEOUT
from support import BIN, Server, eventually

EXAMPLE = ("delivery-notes", "postgresql")


@pytest.fixture(scope="session")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Installs the C library as a user would."""
    prefix = tmp_path_factory.mktemp("installed")
    subprocess.run(["make", "--silent", "-C", ROOT / "bindings" / "c", "install", f"PREFIX={prefix}", f"LIBS={BIN}"], check=True)
    return prefix / "lib"


def make(directory: Path, installed: Path) -> Path:
    env = {**os.environ, "PKG_CONFIG_PATH": str(installed / "pkgconfig")}
    flags = ["CFLAGS=-Wall -Wextra -Werror", f"LDFLAGS=-Wl,-rpath,{installed}"]
    subprocess.run(["make", "--silent", "-C", directory, *flags], env=env, check=True)
    return directory / "delivery-note"


def printed(machine: Machine) -> int:
    code, output = machine.wait_exit()
    assert code == 0, output
    return int(re.findall("DELIVERY NOTE (.*)", output)[0])


def stored(example: Example) -> list[str]:
    return list(example.query("SELECT array_agg(customer ORDER BY number) FROM delivery_notes")[0])


def test_numbers_are_unique(example: Example, installed: Path) -> None:
    example.database.run(REQUIRE_IDLE_TIMEOUT)
    program = make(example.directory, installed)
    notes = [example.start(program, f"customer {number}") for number in range(8)]
    assert sorted(map(printed, notes)) == list(range(1, 9))
    assert len(stored(example)) == 8


@pytest.mark.parametrize("fault", ["dies", "sleeps"])
def test_jam_consumes_no_number(example: Example, installed: Path, fault: str) -> None:
    directory = example.with_short_lease("turn.c", "LEASE 60", "LEASE 3")
    make(directory, installed)
    printer = Jam(directory / "printer")
    jammed = example.start("sh", "-c", "exec ./delivery-note Ada > printer", directory=directory)
    has_read = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'SELECT coalesce%'"
    eventually(lambda: example.query(has_read) == (1,))
    next_one = example.start(make(example.directory, installed), "Ben")
    jammed.die() if fault == "dies" else jammed.sleep()
    assert printed(next_one) == 1
    if fault == "sleeps":
        jammed.wake()
        printer.clear()
        code, output = jammed.wait_exit()
        assert (code, "discard the printed note" in output) == (1, True), output
    assert stored(example) == ["Ben"]


def test_nothing_is_printed_without_the_lock(example: Example, installed: Path) -> None:
    program = make(example.directory, installed)
    example.server.stop()
    code, output = example.start(program, "Ada").wait_exit()
    assert (code, "DELIVERY NOTE" in output) == (75, False), output


def test_permanent_error_asks_for_no_retry(example: Example, installed: Path, server_with_secret: Server) -> None:
    program = make(example.directory, installed)
    code, output = example.start(program, "Ada", TICKETING_SERVERS=server_with_secret.address).wait_exit()
    assert (code, "try again" in output) == (1, False), output
