"""The methods of docs/sdks/migration.md, each with the code that a user would write for it."""

import concurrent.futures
import contextlib
import logging
from collections.abc import Generator
from unittest import mock

import pytest
import ticketing
from support import TIMEOUT, Proxy, Server, eventually, is_free, python, stdout_of
from ticketing import Grant, Ticket, TicketBroker, TicketNotConnected, TicketNotHeld, TicketTimeout


def try_lock(broker: TicketBroker, key: str, owner: str, ttl: int) -> Grant | None:
    try:
        with broker.campaign(key, owner, wait=0, lease=ttl) as ticket:
            return ticket.detach()
    except TicketTimeout:
        return None


def owner_of(broker: TicketBroker, key: str) -> str | None:
    leader = broker.leader_sync(key)
    return leader.value if leader else None


def unlock(broker: TicketBroker, key: str, owner: str) -> bool:
    leader = broker.leader_sync(key)
    if leader is None or leader.value != owner:
        return False
    try:
        broker.release_sync(key, leader.token)
    except TicketNotHeld:
        return False
    return True


@contextlib.contextmanager
def hold_if_available(broker: TicketBroker, key: str, wait: float = 5, probe: float = 1) -> Generator[Ticket | None]:
    """Yields the ticket, or None if the block runs unlocked."""
    with contextlib.ExitStack() as stack:
        try:
            broker.wait_ready_sync(probe)
            ticket = stack.enter_context(broker.hold(key, wait=wait))
        except (TicketNotConnected, ticketing.TicketIndeterminate, ticketing.TicketBusy) as error:
            logging.warning("running without the lock %s: %s", key, type(error).__name__)
            ticket = None
        yield ticket


@contextlib.contextmanager
def hold_mixed(broker: TicketBroker, exclusive: list[str], shared: list[str], wait: float = 5) -> Generator[list[Ticket]]:
    with contextlib.ExitStack() as stack:
        keys = sorted({*exclusive, *shared})
        yield [stack.enter_context(broker.hold(key, shared=key not in exclusive, wait=wait)) for key in keys]


LOCKS_IN_A_TRANSACTION = '''
import contextlib, contextvars
from django.db import transaction

current = contextvars.ContextVar("locks of atomic_with_locks")

@contextlib.contextmanager
def atomic_with_locks():
    """Replaces the outermost atomic()."""
    with contextlib.ExitStack() as stack, transaction.atomic(durable=True):
        stack.callback(current.reset, current.set((stack, {})))
        yield

def lock_until_commit(broker, key, wait=5):
    stack, tickets = current.get()  # raises LookupError outside atomic_with_locks()
    if key not in tickets:
        tickets[key] = stack.enter_context(broker.hold(key, wait=wait).acquire_sync())
    return tickets[key]
'''


def test_status_reports_holders_waiters_and_a_minimum_hold(broker: TicketBroker) -> None:
    assert not broker.status_sync("k").holders
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with broker.hold("k"):
            assert broker.status_sync("k").holders and not broker.status_sync("k").waiters
            waiter = pool.submit(broker.hold("k", hold_at_least=3600).acquire_sync)
            eventually(lambda: broker.status_sync("k").waiters > 0)
        waiter.result(TIMEOUT).release_sync()
    assert broker.status_sync("k").holders


def test_named_lock_outlives_its_client(server: Server, broker: TicketBroker, caplog: pytest.LogCaptureFixture) -> None:
    with ticketing.connect(server.address) as first:
        grant = try_lock(first, "k", "order 7", 60)
    assert [try_lock(broker, "k", owner, 60) for owner in ("order 7", "order 8")] == [None, None]
    assert grant
    restored = Grant.from_json(grant.to_json())
    broker.renew_sync(restored.key, restored.token, 250)
    broker.renew_sync(grant.key, grant.token, 1)
    assert server.lock("k")["lease_left_seconds"] > 120
    assert not unlock(broker, "k", "order 8") and owner_of(broker, "k") == "order 7"
    assert unlock(broker, "k", "order 7") and not unlock(broker, "k", "order 7")
    with broker.hold("k", wait=0):
        assert owner_of(broker, "k") is None
    assert not caplog.records


def test_expired_owner_cannot_affect_its_successor(broker: TicketBroker) -> None:
    grant = try_lock(broker, "k", "old", 2)
    assert grant
    eventually(lambda: try_lock(broker, "k", "new", 60) is not None)
    with pytest.raises(TicketNotHeld):
        broker.renew_sync(grant.key, grant.token, 60)
    with mock.patch.object(TicketBroker, "leader_sync", return_value=ticketing.Leader("old", grant.token)):
        assert not unlock(broker, "k", "old")
    assert owner_of(broker, "k") == "new"


def test_probe_locks_on_a_new_client_and_hides_no_other_error(server: Server) -> None:
    with ticketing.connect(server.address) as broker:
        with pytest.raises(TicketNotHeld), hold_if_available(broker, "k", probe=TIMEOUT) as ticket:
            with pytest.raises(TicketTimeout), hold_if_available(broker, "k", wait=0):
                pass
            assert ticket
            server.force_release("k", ticket.token)
        with pytest.raises(TicketNotConnected, match="from the block"), hold_if_available(broker, "k"):
            raise TicketNotConnected("from the block")
        assert is_free(broker, "k")


def test_probe_runs_unlocked_without_spending_the_wait(proxy: Proxy, caplog: pytest.LogCaptureFixture) -> None:
    proxy.drops_responses = True
    with ticketing.connect(proxy.address) as broker:
        with mock.patch.object(TicketBroker, "hold", side_effect=AssertionError), hold_if_available(broker, "k", probe=0.1) as ticket:
            assert ticket is None and "running without the lock k: TicketNotConnected" in caplog.messages
        # An outage that starts after the probe.
        with mock.patch.object(TicketBroker, "wait_ready_sync"), hold_if_available(broker, "k", wait=0) as ticket:
            assert ticket is None
        proxy.cut()
        with hold_if_available(broker, "k", probe=TIMEOUT) as ticket:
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
    done = python(script, server.address, prelude=LOCKS_IN_A_TRANSACTION)
    assert stdout_of(done) == "committed 1\nended 0\nended 0\n"


def test_unconfirmed_release_fails_only_an_explicit_release(proxy: Proxy) -> None:
    with ticketing.connect(proxy.address) as broker:
        ticket = broker.hold("a").acquire_sync()
        proxy.drops_responses = True
        with pytest.raises(ticketing.TicketReleaseUnconfirmed):
            ticket.release_sync()
        proxy.cut()
        with broker.hold("b", wait=TIMEOUT).acquire_sync():
            proxy.drops_responses = True


def test_mixed_keys_are_locked_in_order_and_all_or_nothing(server: Server, broker: TicketBroker) -> None:
    with hold_mixed(broker, ["d", "b"], ["c", "d"]) as tickets, hold_mixed(broker, [], ["c"], wait=0):
        assert [ticket.key for ticket in tickets] == ["b", "c", "d"]
        with pytest.raises(TicketTimeout), hold_mixed(broker, ["a"], ["d"], wait=0):
            pass
        assert is_free(broker, "a")
    with hold_mixed(broker, [str(number) for number in range(257)], []):
        eventually(lambda: server.held() == 257)
    eventually(lambda: server.held() == 0)
