"""One relay is active despite crashes and pauses, and messages are sent once and in order."""

from __future__ import annotations

import psycopg
from conftest import BLOCKED, Example, Jam, Machine
from support import Server, eventually

EXAMPLE = ("outbox", "postgresql")


def test_failed_leader_is_replaced(example: Example) -> None:
    directory = example.with_short_lease("relay.py", "TERM = 20", "TERM = 5")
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


def test_slow_sender_is_fenced_off(example: Example) -> None:
    directory = example.with_short_lease("relay.py", "TERM = 20", "TERM = 4")
    line = Jam(directory / "line")
    slow = example.start("sh", "-c", "exec python relay.py > line", directory=directory)
    eventually(example.has_granted)
    example.start("python", "relay.py").find(r"\b100 Your order")
    line.clear()
    slow.find("not the leader: StaleToken")


def test_permanent_error_ends_the_relay(example: Example, server_with_secret: Server) -> None:
    code, output = example.start("python", "relay.py", TICKETING_SERVERS=server_with_secret.address).wait_exit()
    assert (code, "TicketAuthError" in output) == (1, True), output
