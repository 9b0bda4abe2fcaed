"""The batching examples give every caller one outcome, and keep the stock exact.

A driver in `batching/` reads `buy NAME`, `cancel NAME` and `close client`. The names `a` and `a'` have the same order ID.
The write of the order `hang` never returns, and ignores cancellation. The write returns no result for the order `omitted`.
`skip SECS` advances the batcher's clock, as does the write of `takes:SECS:OUTCOME`. `check JSON` validates an order ID.
"""

import itertools
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from typing import TextIO
from unittest.mock import Mock

import pytest
import ticketing
from conftest import BLOCKED, ROOT, Example, Machine
from support import BIN, Proxy, eventually

sys.path.insert(0, str(ROOT / "bench/compare"))

import batch_sale  # noqa: E402
import sale  # noqa: E402
import seller  # noqa: E402

EXAMPLE = ("batching", "postgresql")
KEY = "sale"
STOCK, MAX_BATCH, MAX_WAITING = 1000, 100, 1000
MODULES = str(ROOT / "examples/batching/python")
PROGRAM = Path(MODULES, "main.py").read_text()

DRIVERS: dict[str, list[str | Path]] = {
    "asyncio": [sys.executable, Path(__file__).parent / "batching/driver.py"],
    "node": ["node", Path(__file__).parent / "batching/driver.mjs"],
    "go": [BIN.parent / "go/batching-driver"],
}

#: A commit waits for an advisory lock, and fails if it contains the order `bad`.
COMMIT_HOOK = """
CREATE FUNCTION at_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    PERFORM pg_advisory_xact_lock(1);
    ASSERT NEW.id <> 'bad', 'bad order';
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION at_commit()
"""


class Shop:
    def __init__(self, example: Example, proxy: Proxy, driver: Machine, commands: TextIO) -> None:
        self.example, self.proxy, self.driver, self._commands = example, proxy, driver, commands

    def send(self, command: str, *names: str) -> None:
        self._commands.writelines(f"{command} {name}\n" for name in names)
        self.driver.find(re.escape(f"done {command} {names[-1]}\n"))

    def results(self) -> dict[str, str]:
        return dict(re.findall(r"(?m)^result (\S+) (.*)\n", self.driver.output()))

    def outcomes(self, *names: str) -> list[int | None]:
        """Waits for each caller's seat, which is 0 if none was left and `None` after an error."""
        eventually(lambda: self.results().keys() >= set(names), f"the results of {names[:5]}")
        results = self.results()
        return [None if results[name].startswith("failed") else int(results[name]) for name in names]

    def batches(self) -> list[int]:
        return [int(size) for size in self.driver.find(r"(?m)^batch (\d+)\n")]

    def orders(self) -> dict[str, int]:
        return self.example.query("SELECT json_object_agg(id, seat) FROM orders")[0] or {}

    def force_release(self) -> None:
        self.example.server.force_release(KEY, int(self.example.server.lock(KEY)["token"]))

    @contextmanager
    def queued(self, *names: str) -> Iterator[None]:
        """These callers wait for the grant until the context ends."""
        with ticketing.TicketBroker(self.example.server.address) as broker, broker.hold(KEY):
            self.send("buy", *names)
            eventually(lambda: self.example.server.waiting() == 1, "one acquire")
            yield

    def buy_together(self, *names: str) -> None:
        with self.queued(*names):
            pass

    @contextmanager
    def committing(self, *names: str) -> Iterator[None]:
        """The batch of these callers is in its commit until the context ends."""
        self.example.query("SELECT pg_advisory_lock(1)")
        self.buy_together(*names)
        eventually(lambda: self.example.query(BLOCKED)[0], "the commit")
        yield
        self.example.query("SELECT pg_advisory_unlock(1)")


@pytest.fixture(params=DRIVERS)
def shop(request: pytest.FixtureRequest, example: Example) -> Iterator[Shop]:
    example.database.run(COMMIT_HOOK)
    os.mkfifo(fifo := example.directory / "commands")
    with closing(Proxy(example.server)) as proxy, open(os.open(fifo, os.O_RDWR), "w", buffering=1) as commands:
        command = ["sh", "-c", 'exec "$@" < commands', "sh", *DRIVERS[request.param]]
        driver = example.start(*command, TICKETING_SERVERS=proxy.address, PYTHONPATH=MODULES)
        yield Shop(example, proxy, driver, commands)
        output, status = driver.output(), driver.process.poll()
        driver.stop()
    print(output[-4000:])
    assert status is None and not re.search("DATA RACE|never retrieved", output)
    assert example.query("SELECT remaining + (SELECT count(*) FROM orders) FROM stock") == (STOCK,)


def test_each_caller_gets_its_own_result_after_the_commit(shop: Shop) -> None:
    with shop.committing("a", "b"):
        shop.send("buy", "c")
        assert shop.results() == shop.orders() == {}
    assert shop.outcomes("a", "b", "c") == [1000, 999, 998]
    assert shop.orders() == {"a": 1000, "b": 999, "c": 998}
    assert shop.batches() == [2, 1]


def test_the_queue_the_batches_and_the_stock_are_bounded(shop: Shop) -> None:
    *names, last = map(str, range(MAX_WAITING))
    # The others arrive after the acquire, and still join the first batch.
    with shop.queued("cancelled"):
        shop.send("buy", *names, "excess")
        shop.driver.find("result excess failed: .*queue is full")
        assert not shop.results()["excess"].startswith("failed: Error")
        shop.send("cancel", "cancelled")
        assert shop.outcomes("cancelled") == [None]
        shop.send("buy", last)
    assert shop.outcomes(*names, last) == list(range(STOCK, 0, -1))
    assert shop.batches() == [MAX_BATCH] * 10
    shop.buy_together("late", "0'")
    assert shop.outcomes("late", "0'") == [0, 1000]


def test_a_caller_that_cancels_before_its_batch_is_not_served(shop: Shop) -> None:
    with shop.queued("a"):
        shop.send("cancel", "a")
        assert shop.outcomes("a") == [None]
    shop.buy_together("b")
    assert shop.outcomes("b") == [1000]
    assert shop.batches() == [1]


def test_a_caller_that_cancels_during_its_batch_is_served_once(shop: Shop) -> None:
    with shop.committing("a", "b"):
        shop.send("cancel", "a")
        assert shop.outcomes("a") == [None]
        shop.send("buy", "c", "a'", "c'")
    assert shop.outcomes("a'", "b", "c", "c'") == [1000, 999, 998, 998]


def test_a_failed_commit_fails_only_its_batch(shop: Shop) -> None:
    with shop.committing("a", "bad"):
        shop.send("buy", "b")
    assert shop.outcomes("a", "bad", "b") == [None, None, 1000]
    assert "bad order" in shop.results()["a"]


def test_a_missing_result_gives_no_caller_the_seat_of_another(shop: Shop) -> None:
    shop.buy_together("omitted", "a")
    assert shop.outcomes("omitted", "a") == [None, None]
    shop.send("buy", "a'")
    assert shop.outcomes("a'") == [1000]


def test_the_fence_rejects_a_stale_batch(shop: Shop) -> None:
    shop.send("buy", "a")
    assert shop.outcomes("a") == [1000]
    shop.example.database.run(f"UPDATE ticketing_fence SET token = {2**64 - 1}")
    shop.send("buy", "b")
    assert shop.outcomes("b") == [None]
    assert shop.orders() == {"a": 1000}


def test_a_loss_fails_its_batch_even_if_the_write_never_returns(shop: Shop) -> None:
    shop.buy_together("hang", "a")
    assert shop.batches() == [2]
    shop.send("buy", "b")
    shop.force_release()
    assert shop.outcomes("hang", "a", "b") == [None, None, 1000]


def test_a_committed_batch_succeeds_although_its_hold_fails(shop: Shop) -> None:
    with shop.committing("a"):
        shop.send("buy", "b")
        # `hold` confirms the lock only after a block of at least 100 ms.
        time.sleep(0.2)
        shop.proxy.drops_responses = True
        shop.force_release()
    assert shop.outcomes("a") == [1000]
    shop.proxy.cut()
    shop.driver.find("hold of sale failed")
    assert shop.outcomes("b") == [999]


def test_a_commit_that_hangs_fails_and_can_be_retried(shop: Shop) -> None:
    with shop.committing("a", "b"):
        assert shop.outcomes("a", "b") == [None, None]
    assert "the keep time limit was reached" in shop.results()["a"]
    shop.send("buy", "a'", "b'")
    assert shop.outcomes("a'", "b'") == [1000, 999]


@pytest.mark.parametrize("state", ["idle", "in a statement"])
def test_a_frozen_process_does_not_keep_the_fence_locked(shop: Shop, state: str) -> None:
    fence_locks = """
    SELECT count(*) FROM pg_locks JOIN pg_database ON database = oid
     WHERE datname = current_database() AND relation = 'ticketing_fence'::regclass
    """
    with closing(shop.example.database.connect()) as rival:
        rival.execute("SELECT FROM stock FOR UPDATE")
        shop.send("buy", "a")
        eventually(lambda: shop.example.query(BLOCKED)[0], "the update")
        shop.driver.sleep()
        assert shop.example.query(fence_locks) != (0,)
        if state == "idle":
            rival.rollback()
        eventually(lambda: shop.example.query(fence_locks) == (0,), "the rollback")
    shop.driver.wake()
    assert shop.outcomes("a") == [None]
    shop.send("buy", "b")
    assert shop.outcomes("b") == [1000]


@pytest.mark.parametrize("writes", ["10:fails", "5:fails", "4:succeeds", "10:fails 0:succeeds"])
def test_an_unhealthy_batcher_blocks_the_key_for_at_most_a_third_of_five_minutes(shop: Shop, writes: str) -> None:
    suffixes = ("'" * count for count in itertools.count())

    def is_paused(order_id: str) -> bool:
        shop.send("buy", name := order_id + next(suffixes))
        shop.outcomes(name)
        return "is paused" in shop.results()[name]

    assert not is_paused("first")
    start, skipped_secs, blocked_secs = time.monotonic(), 0, 0
    for write in itertools.cycle(writes.split()):
        while is_paused(f"takes:{write}"):
            shop.send("skip", "5" + next(suffixes))
            skipped_secs += 5
        if time.monotonic() - start + skipped_secs >= 300:
            break
        secs = int(write.partition(":")[0])
        skipped_secs += secs
        # After a hung write, the lease is left to expire.
        blocked_secs += 13 if secs == 10 else secs
    assert 0 < blocked_secs <= 100
    # A failure is reported after the release, so that the next skip cannot count toward a batch.
    is_paused("takes:0:fails")
    shop.send("skip", "50")
    assert not is_paused("recovered") and "recovered" in shop.orders()


def test_writes_that_fail_at_once_also_pause_the_batcher(shop: Shop) -> None:
    for count in range(500):
        shop.send("buy", name := f"takes:0:fails{count}")
        assert shop.outcomes(name) == [None]
        if "is paused" in shop.results()[name]:
            assert len(shop.batches()) == count
            return
    pytest.fail("the batcher never paused")


def test_the_check_rejects_ids_that_could_fail_a_batch(shop: Shop) -> None:
    longest = "!~" * 64
    ids = [json.dumps(it) for it in (longest, longest + "x", "", "a\0", "a\n", "\ud800", 42)]
    shop.send("check", *ids)
    assert shop.outcomes(*ids) == [1, 0, 0, 0, 0, 0, 0]
    shop.send("buy", longest)
    assert shop.outcomes(longest) == [1000]


def test_without_a_server_one_acquire_fails_all_callers(shop: Shop) -> None:
    names = [str(number) for number in range(MAX_BATCH + 1)]
    with shop.queued(*names):
        shop.proxy.close()
    assert set(shop.outcomes(*names)) == {None}
    assert len(shop.driver.find("hold of sale failed")) == 1


def test_a_shutdown_fails_the_callers_that_wait_for_the_grant(shop: Shop) -> None:
    with shop.queued("a", "b"):
        shop.send("close", "client")
        assert shop.outcomes("a", "b") == [None, None]


def test_a_shutdown_fails_the_running_batch_and_all_later_callers(shop: Shop) -> None:
    shop.send("buy", "hang")
    assert shop.batches() == [1]
    shop.send("buy", "a")
    shop.send("close", "client")
    shop.send("buy", "b")
    assert shop.outcomes("hang", "a", "b") == [None] * 3


def test_the_program_sells_500_seats_in_five_batches(example: Example) -> None:
    assert example.start(sys.executable, "-c", PROGRAM, PYTHONPATH=MODULES).wait_exit() == (0, "500 seats\n")
    assert example.query("SELECT count(*), count(DISTINCT xmin::text) FROM orders") == (500, 5)


def test_the_program_exits_on_ctrl_c_while_the_database_hangs(example: Example) -> None:
    # A background job inherits an ignored SIGINT.
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
    program += PROGRAM
    example.database.run(COMMIT_HOOK)
    example.query("SELECT pg_advisory_lock(1)")
    with closing(Proxy(Mock(address=f"127.0.0.1:{example.env['PGPORT']}"))) as proxy:
        machine = example.start(sys.executable, "-c", program, PYTHONPATH=MODULES, PGPORT=proxy.address.split(":")[1])
        eventually(lambda: example.query(BLOCKED)[0], "the commit")
        proxy.drops_responses = True
        machine.process.send_signal(signal.SIGINT)
        assert "KeyboardInterrupt" in machine.wait_exit()[1]


@pytest.mark.parametrize("crashed", range(3))
def test_the_crash_of_any_seller_fails_the_benchmark(monkeypatch: pytest.MonkeyPatch, crashed: int) -> None:
    processes = [Mock(poll=lambda: None, wait=Mock(side_effect=subprocess.TimeoutExpired("seller", 0)))] * 3
    processes[crashed] = Mock(poll=lambda: 7, wait=lambda _: 7)
    monkeypatch.setattr(sale, "start_seller", lambda *_: nullcontext(processes.pop(0)))
    with pytest.raises(SystemExit, match="status 7"):
        sale.run("", seller.Plan("", "", "", 0, 0, 0, 0, 0, None), 3, "healthy", sale.Size(secs=0), {})


def test_the_benchmark_fails_without_its_sales_or_its_kill() -> None:
    def check(system: str, timeline: list[int], trace: str = "killed 1:0 3 -\n") -> list[str]:
        return batch_sale.check_progress(batch_sale.Run(system, "orders", True, "killed holder"), timeline, trace)

    assert check("Ticketing", [1, 1]) == check("Redis", [1, 0]) == []
    assert check("Ticketing", [1, 0]) == check("Redis", [0, 0]) == ["nothing was sold in the last second"]
    assert check("Redis", [1, 1], "") == ["the holder was never killed"]
