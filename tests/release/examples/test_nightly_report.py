"""Cron starts the report on every host. It is produced once a night, and no spurious mail is sent."""

import psycopg
from conftest import BLOCKED, Example, Machine
from idle_timeout import REQUIRE_IDLE_TIMEOUT
from support import eventually

EXAMPLE = ("nightly-report", "postgresql")
QUIET = (0, "")


def cron(example: Example) -> Machine:
    """Starts the command in the crontab."""
    line = (example.directory / "crontab").read_text().splitlines()[-1]
    command = line.split()[6]
    assert command == "/opt/shop/nightly-report"
    return example.start("/bin/sh", "-c", command.replace("/opt/shop", str(example.directory)))


def report(example: Example) -> tuple[int, str]:
    day = example.query("SELECT current_date - 1")[0]
    return 0, f"Takings of {day}: 2 orders, 42.50 EUR\n"


def test_one_machine_reports_once_a_night(example: Example) -> None:
    example.database.run(REQUIRE_IDLE_TIMEOUT)
    results = sorted(machine.wait_exit() for machine in [cron(example) for _ in range(4)])
    assert results == [QUIET, QUIET, QUIET, report(example)]
    # A host with a late clock, or the next cron run.
    assert cron(example).wait_exit() == QUIET
    # The next night.
    example.database.run("UPDATE takings SET day = day - 1")
    assert cron(example).wait_exit() == report(example)


def test_a_machine_that_dies_is_replaced(example: Example) -> None:
    with psycopg.connect(example.database.url) as hold:
        hold.execute("LOCK TABLE orders")
        dies = example.start(example.with_short_lease("nightly-report", "--keep 1h", "--lease 8") / "nightly-report")
        eventually(lambda: example.query(BLOCKED) == (['psql'],))
        assert cron(example).wait_exit() == QUIET
        dies.die()
    results = []

    def reported() -> bool:
        results.append(cron(example).wait_exit())
        return results[-1] != QUIET

    eventually(reported)
    assert results[-1] == report(example)


def test_stale_token_writes_nothing(example: Example) -> None:
    assert cron(example).wait_exit() == report(example)
    example.database.run("DELETE FROM takings")
    domain = example.query("SELECT domain FROM ticketing_fence")[0]
    late = {"TICKETING_KEY": "nightly-report", "TICKETING_DOMAIN": domain, "TICKETING_TOKEN": "7"}
    code, output = example.start("psql", "-qAtX", "-f", "report.sql", **late).wait_exit()
    assert (code, "rejected by the fence" in output) == (3, True), output
    assert example.query("SELECT count(*) FROM takings") == (0,)


def test_errors_are_mailed(example: Example) -> None:
    example.database.run("ALTER TABLE orders RENAME TO elsewhere")
    code, output = cron(example).wait_exit()
    assert (code, 'relation "orders" does not exist' in output) == (3, True), output
    example.server.stop()
    code, output = cron(example).wait_exit()
    assert (code, output.count("\n")) == (104, 1), output
