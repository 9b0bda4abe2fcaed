"""Two hosts sell from the same stock and never oversell."""

from __future__ import annotations

import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from conftest import ROOT, Example, Machine
from fences import port
from support import TIMEOUT, Server, eventually

EXAMPLE = ("stock", "mysql")


class Shop:
    def __init__(self, example: Example, directory: Path) -> None:
        # Substitute for `npm install`.
        (directory / "node_modules").symlink_to(ROOT / "tests" / "sdk" / "fencing" / "node" / "node_modules")
        url = f"mysql://root@127.0.0.1:{port('mariadb')}/{example.database.location}"
        self.machine: Machine = example.start("node", "shop.mjs", directory=directory, DATABASE_URL=url, PORT="0")
        self.url = self.machine.find(r"http://\S+")[0]

    def buy(self, customer: str, article: str = "lamp") -> int | None:
        """Returns the HTTP status, or None if the shop died."""
        request = urllib.request.Request(f"{self.url}/buy?article={article}&customer={customer}", method="POST")
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return None


def left(example: Example) -> tuple[Any, ...]:
    """The remaining stock and the number of orders."""
    return example.query("SELECT pieces, (SELECT count(*) FROM orders) FROM stock")


def test_two_machines_never_oversell(example: Example) -> None:
    shops = [Shop(example, example.copy()) for _ in range(2)]
    with ThreadPoolExecutor(12) as customers:
        answers = Counter(customers.map(lambda number: shops[number % 2].buy(f"customer{number}"), range(12)))
    assert answers == {200: 5, 409: 7}
    assert left(example) == (0, 5)
    assert shops[0].buy("Ada", "unicorn") == 409


@pytest.mark.parametrize("fault", ["dies", "sleeps"])
def test_machine_that_fails_under_the_lock_sells_nothing(example: Example, fault: str) -> None:
    example.database.run("UPDATE stock SET pieces = 1")
    first = Shop(example, example.with_short_lease("shop.mjs", "lease: 10", "lease: 3"))
    second = Shop(example, example.copy())
    with ThreadPoolExecutor(2) as customers:
        # Block the first shop after it has acquired the lock, at its read of the stock.
        hold = example.database.connect(autocommit=True).cursor()
        hold.execute("LOCK TABLES stock WRITE")
        of_first = customers.submit(first.buy, "Ada")
        eventually(lambda: blocked(example) == 1)
        first.machine.die() if fault == "dies" else first.machine.sleep()
        hold.execute("UNLOCK TABLES")
        assert second.buy("Ben") == 200
        if fault == "sleeps":
            # The first shop resumes with a stale read that shows the last lamp.
            first.machine.wake()
        assert of_first.result() == (None if fault == "dies" else 503)
    assert left(example) == (0, 1)
    assert example.query("SELECT customer FROM orders") == ("Ben",)


def test_nothing_is_sold_without_the_lock_service(example: Example) -> None:
    shop = Shop(example, example.with_short_lease("shop.mjs", "wait: 20", "wait: 1"))
    example.server.stop()
    assert shop.buy("Ada") == 503
    assert left(example) == (5, 0)


def test_permanent_error_asks_for_no_retry(example: Example, server_with_secret: Server) -> None:
    example.env["TICKETING_SERVERS"] = server_with_secret.address
    assert Shop(example, example.copy()).buy("Ada") == 500


def blocked(example: Example) -> int:
    waiting = "SELECT count(*) FROM information_schema.processlist WHERE db = database() AND state LIKE 'Waiting for table%'"
    return int(example.query(waiting)[0])
