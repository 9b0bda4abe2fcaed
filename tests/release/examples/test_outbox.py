"""One relay is active despite crashes and pauses, and messages are sent once and in order."""

import subprocess

import psycopg
import pytest
import ticketing
from conftest import BLOCKED, Example, Jam, Machine
from idle_timeout import REQUIRE_IDLE_TIMEOUT
from support import Server, eventually

EXAMPLE = ("outbox", "postgresql")
HAS_READ = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND query ~ '^SELECT id'"


def test_failed_leader_is_replaced(example: Example) -> None:
    directory = example.with_short_lease("relay.py", "LEASE = 20", "LEASE = 5")
    sent = directory / "sent"

    def start(name: str) -> Machine:
        return example.start("sh", "-c", "exec python relay.py >> sent", directory=directory, PGAPPNAME=name)

    relays = {name: start(name) for name in ("a", "b", "c")}
    number = 100

    def all_sent() -> None:
        eventually(lambda: example.query("SELECT bool_and(sent) FROM outbox") == (True,))

    def pause_leader() -> Machine:
        """Pauses the leader just before it reads the next message."""
        nonlocal number
        found: list[str] = []
        with psycopg.connect(example.database.url) as hold:
            hold.execute("LOCK TABLE outbox")

            def is_leader_blocked() -> bool:
                found.extend(example.query(BLOCKED)[0])
                return bool(found)

            eventually(is_leader_blocked)
            relays[found[0]].sleep()
            hold.execute("INSERT INTO outbox (text) VALUES ('one more')")
            number += 1
        return relays[found[0]]

    all_sent()
    pause_leader().die()
    all_sent()
    sleeper = pause_leader()
    all_sent()
    sleeper.wake()
    eventually(lambda: example.server.waiting() == 1)
    lines = sent.read_text().splitlines()
    assert [int(line.split()[0]) for line in lines] == list(range(1, number + 1))


def test_deposed_sender_is_fenced_off(example: Example) -> None:
    line = Jam(example.directory / "line")
    # The next renewal is too late to report the loss, so only the fence can stop this relay.
    directory = example.with_short_lease("relay.py", "LEASE = 20", "LEASE = 250")
    slow = example.start("sh", "-c", f"exec python relay.py > {example.directory}/line", directory=directory)
    eventually(lambda: example.query(HAS_READ) == (True,))
    with ticketing.connect(example.server.address) as broker:
        leader = broker.leader_sync("outbox")
        assert leader is not None
        broker.release_sync("outbox", leader.token)
    example.start("python", "relay.py").find(r"\b100 Your order")
    line.clear()
    slow.find("StaleToken")


def test_stopped_leader_finishes_its_message(example: Example) -> None:
    example.database.run(REQUIRE_IDLE_TIMEOUT)
    with psycopg.connect(example.database.url) as hold:
        hold.execute("SELECT FROM outbox WHERE id = 1 FOR UPDATE")
        relay = example.start("python", "relay.py")
        eventually(lambda: bool(example.query(BLOCKED)[0]))
        relay.process.terminate()
        with pytest.raises(subprocess.TimeoutExpired):
            relay.process.wait(0.5)
    code, output = relay.wait_exit()
    assert (code, example.server.held()) == (0, 0), output
    assert example.query("SELECT count(*) FROM outbox WHERE sent") == (len(output.splitlines()),)


def test_permanent_error_ends_the_relay(example: Example, server_with_secret: Server) -> None:
    code, output = example.start("python", "relay.py", TICKETING_SERVERS=server_with_secret.address).wait_exit()
    assert (code, "TicketAuthError" in output) == (1, True), output
