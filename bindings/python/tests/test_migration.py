"""Checks what the migration page claims of its snippets. test_unscoped.py covers `DistributedLock`."""

import concurrent.futures
import types
from typing import Any
from unittest import mock

import pytest
import ticketing
from support import TIMEOUT, Proxy, Server, block, eventually, is_free, python, stdout_of
from ticketing import TicketBroker, TicketNotConnected, TicketNotHeld, TicketTimeout

PAGE = "docs/sdks/migration.md"


def snippet(function: str) -> Any:
    """Returns the code block that defines `function`, as a module."""
    module = types.ModuleType(function)
    exec(block(PAGE, "python", f"def {function}("), vars(module))
    return module


def test_status_reports_holders_waiters_and_a_minimum_hold(broker: TicketBroker) -> None:
    page = snippet("is_locked")
    assert not page.is_locked(broker, "k")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with broker.hold("k"):
            assert page.is_locked(broker, "k") and not page.has_waiters(broker, "k")
            waiter = pool.submit(broker.hold("k", hold_at_least=3600).acquire_sync)
            eventually(lambda: page.has_waiters(broker, "k"))
        waiter.result(TIMEOUT).release_sync()
    assert page.is_locked(broker, "k")


def test_named_lock_outlives_its_client(server: Server, broker: TicketBroker, caplog: pytest.LogCaptureFixture) -> None:
    page = snippet("owner_of")
    with ticketing.connect(server.address) as first:
        grant = page.try_lock(first, "k", "order 7", 60)
    assert [page.try_lock(broker, "k", owner, 60) for owner in ("order 7", "order 8")] == [None, None]
    page.extend(broker, ticketing.Grant.from_json(grant.to_json()), 250)
    page.extend(broker, grant, 1)
    assert server.lock("k")["lease_left_seconds"] > 120
    assert not page.unlock(broker, "k", "order 8") and page.owner_of(broker, "k") == "order 7"
    assert page.unlock(broker, "k", "order 7") and not page.unlock(broker, "k", "order 7")
    with broker.hold("k", wait=0):
        assert page.owner_of(broker, "k") is None
    assert not caplog.records


def test_expired_owner_cannot_affect_its_successor(broker: TicketBroker) -> None:
    page = snippet("owner_of")
    grant = page.try_lock(broker, "k", "old", 2)
    eventually(lambda: page.try_lock(broker, "k", "new", 60) is not None)
    with pytest.raises(TicketNotHeld):
        page.extend(broker, grant, 60)
    with mock.patch.object(TicketBroker, "leader_sync", return_value=ticketing.Leader("old", grant.token)):
        assert not page.unlock(broker, "k", "old")
    assert page.owner_of(broker, "k") == "new"


def test_probe_locks_on_a_new_client_and_hides_no_other_error(server: Server) -> None:
    hold = snippet("hold_if_available").hold_if_available
    with ticketing.connect(server.address) as broker:
        with pytest.raises(TicketNotHeld), hold(broker, "k", probe=TIMEOUT) as ticket:
            with pytest.raises(TicketTimeout), hold(broker, "k", wait=0):
                pass
            server.force_release("k", ticket.token)
        with pytest.raises(TicketNotConnected, match="from the block"), hold(broker, "k"):
            raise TicketNotConnected("from the block")
        assert is_free(broker, "k")


def test_probe_runs_unlocked_without_spending_the_wait(proxy: Proxy, caplog: pytest.LogCaptureFixture) -> None:
    hold = snippet("hold_if_available").hold_if_available
    proxy.drops_responses = True
    with ticketing.connect(proxy.address) as broker:
        with mock.patch.object(TicketBroker, "hold", side_effect=AssertionError), hold(broker, "k", probe=0.1) as ticket:
            assert ticket is None and "running without the lock k: TicketNotConnected" in caplog.messages
        # An outage that starts after the probe.
        with mock.patch.object(TicketBroker, "wait_ready_sync"), hold(broker, "k", wait=0) as ticket:
            assert ticket is None
        proxy.cut()
        with hold(broker, "k", probe=TIMEOUT) as ticket:
            assert ticket is not None


def test_transaction_holds_its_locks_until_the_commit_or_rollback(server: Server) -> None:
    script = """
        import django, sys, ticketing
        from django.conf import settings
        settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
        django.setup()
        with ticketing.connect(sys.argv[1]) as broker:
            for fails in False, True:
                with contextlib.suppress(InterruptedError), atomic_with_locks():
                    with transaction.atomic():
                        assert lock_until_commit(broker, "k") is lock_until_commit(broker, "k")
                    transaction.on_commit(lambda: print("committed", broker.status_sync("k").holders))
                    if fails:
                        raise InterruptedError
                print("ended", broker.status_sync("k").holders)
            with contextlib.suppress(LookupError):
                print("outside", lock_until_commit(broker, "k"))
            with contextlib.suppress(RuntimeError), transaction.atomic(), atomic_with_locks():
                print("nested")
    """
    done = python(script, server.address, prelude=block(PAGE, "python", "def atomic_with_locks("))
    assert stdout_of(done) == "committed 1\nended 0\nended 0\n"


def test_adapters_succeed_if_their_release_is_unconfirmed(proxy: Proxy) -> None:
    with ticketing.connect(proxy.address) as broker:
        with snippet("acquire").DistributedLock(broker, "a"):
            proxy.drops_responses = True
        proxy.cut()
        page = snippet("lock_until_commit")
        with mock.patch.object(page, "transaction"), page.atomic_with_locks():
            page.lock_until_commit(broker, "b", wait=TIMEOUT)
            proxy.drops_responses = True


def test_mixed_keys_are_locked_in_order_and_all_or_nothing(server: Server, broker: TicketBroker) -> None:
    hold = snippet("hold_mixed").hold_mixed
    with hold(broker, ["d", "b"], ["c", "d"]) as tickets, hold(broker, [], ["c"], wait=0):
        assert [ticket.key for ticket in tickets] == ["b", "c", "d"]
        with pytest.raises(TicketTimeout), hold(broker, ["a"], ["d"], wait=0):
            pass
        assert is_free(broker, "a")
    with hold(broker, [str(number) for number in range(257)], []):
        eventually(lambda: server.held() == 257)
    eventually(lambda: server.held() == 0)
