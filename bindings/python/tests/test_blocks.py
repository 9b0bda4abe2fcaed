"""Every form of block sees a loss, and its lock is never released while its code may still run."""

import asyncio
import threading
from collections.abc import Callable

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, is_free, join, on_threads, python

Work = Callable[[ticketing.Ticket], object]
Form = Callable[[ticketing.TicketBroker, str, int, Work], object]


def with_lock(broker: ticketing.TicketBroker, key: str, lease: int, work: Work) -> None:
    with broker.hold(key, lease=lease, keep=0) as ticket:
        work(ticket)


def with_ticket(broker: ticketing.TicketBroker, key: str, lease: int, work: Work) -> None:
    with broker.acquire_sync(key, lease=lease) as ticket:
        work(ticket)


def decorator(broker: ticketing.TicketBroker, key: str, lease: int, work: Work) -> None:
    broker.hold(key, lease=lease, keep=0)(work)()


def async_with_ticket(broker: ticketing.TicketBroker, key: str, lease: int, work: Work) -> None:
    async def block() -> None:
        async with await broker.acquire(key, lease=lease) as ticket:
            await asyncio.to_thread(work, ticket)

    asyncio.run(block())


def async_decorator(broker: ticketing.TicketBroker, key: str, lease: int, work: Work) -> None:
    @broker.hold(key, lease=lease, keep=0)
    async def block(ticket: ticketing.Ticket) -> None:
        await asyncio.to_thread(work, ticket)

    asyncio.run(block())


FORMS = [with_lock, with_ticket, decorator, async_with_ticket, async_decorator]


@pytest.mark.parametrize("form", FORMS)
def test_close_notifies_a_block_and_does_not_release_its_lock(
    server: Server, broker: ticketing.TicketBroker, key: str, form: Form
) -> None:
    closing = ticketing.connect(server.address)
    entered, closed, checked = threading.Event(), threading.Event(), threading.Event()

    def work(ticket: ticketing.Ticket) -> None:
        entered.set()
        assert closed.wait(TIMEOUT) and not is_free(broker, key)
        assert ticket.is_lost() and ticket.loss_reason == "closed"
        checked.set()

    block = on_threads(1, lambda _: form(closing, key, 250, work))
    assert entered.wait(TIMEOUT)
    closing.close_sync()
    closed.set()
    with pytest.raises(ticketing.TicketNotHeld, check=lambda it: it.loss_reason == "closed"):
        join(block)
    assert checked.wait(TIMEOUT)


@pytest.mark.parametrize("form", FORMS)
def test_nested_block_leaves_the_lock_to_the_outer_one(broker: ticketing.TicketBroker, key: str, form: Form) -> None:
    async def nest(ticket: ticketing.Ticket) -> None:
        async with ticket:
            pass

    def work(ticket: ticketing.Ticket) -> None:
        with ticket:
            pass
        asyncio.run(nest(ticket))
        assert not is_free(broker, key) and not ticket.is_lost()

    form(broker, key, 250, work)
    assert is_free(broker, key)


@pytest.mark.parametrize("form", FORMS)
def test_block_without_keep_sees_its_lease_expiring(broker: ticketing.TicketBroker, key: str, form: Form) -> None:
    tickets: list[ticketing.Ticket] = []

    def work(ticket: ticketing.Ticket) -> None:
        assert ticket.lost_sync(TIMEOUT)
        tickets.append(ticket)

    reason = "lease_expiring" if form in {with_ticket, async_with_ticket} else "time_limit"
    with pytest.raises(ticketing.TicketNotHeld, check=lambda it: it.loss_reason == reason):
        form(broker, key, 2, work)
    eventually(lambda: [ticket.loss_reason for ticket in tickets] == [reason])


async def test_release_is_not_a_loss(broker: ticketing.TicketBroker, key: str) -> None:
    async with broker.hold(key) as polled:
        assert not polled.is_lost() and not polled.lost_sync(0)
        waiting = asyncio.create_task(polled.lost())
        await asyncio.sleep(0)
    async with broker.hold(key) as unpolled:
        pass
    assert not await waiting and not await unpolled.lost()
    assert polled.loss_reason is unpolled.loss_reason is None


async def test_cancelled_block_lets_its_lease_expire(
    server: Server, broker: ticketing.TicketBroker, key: str
) -> None:
    """A thread that the block started outlives the cancellation and the close."""
    closing = ticketing.connect(server.address)
    finish = threading.Event()

    def work() -> None:
        closing.close_sync()
        finish.set()

    with pytest.raises(ticketing.TicketNotHeld) as caught:
        async with closing.hold(key, lease=250, keep=3600) as ticket:
            await asyncio.to_thread(work)
    assert finish.wait(TIMEOUT)
    assert caught.value.loss_reason == ticket.loss_reason == ticket.kept.loss_reason == "closed"
    assert not is_free(broker, key)


def test_exit_does_not_release_the_lock_of_a_daemon_thread(server: Server, broker: ticketing.TicketBroker) -> None:
    script = """
        import sys, threading, ticketing
        broker = ticketing.connect(sys.argv[1])
        entered = threading.Event()
        def work():
            with broker.hold("daemon", lease=250):
                entered.set()
                threading.Event().wait()
        threading.Thread(target=work, daemon=True).start()
        entered.wait()
    """
    done = python(script, server.address)
    assert done.returncode == 0, done.stderr
    # Logging is not configured, and this line is all that explains why the next holder has to wait.
    (warning,) = done.stderr.splitlines()
    assert warning.startswith("client closed during a critical section") and 'key="daemon"' in warning
    assert not is_free(broker, "daemon")


@pytest.mark.parametrize("closes", ["before the loss", "after the loss"])
def test_on_lost_is_called_after_its_loop_has_closed(
    broker: ticketing.TicketBroker, key: str, new_loop: Callable[[], asyncio.AbstractEventLoop], closes: str
) -> None:
    ticket = broker.acquire_sync(key, lease=2)
    loop, called = new_loop(), threading.Event()

    def keep() -> None:
        ticket.keep(3600, called.set)
        loop.stop()
        if closes == "after the loss":
            broker.release_sync(key, ticket.token)
            assert ticket.kept.lost_sync(TIMEOUT)
            # Give the callback time to be scheduled. It must not run on another thread yet.
            assert not called.wait(0.2)

    loop.call_soon(keep)
    loop.run_forever()
    loop.close()
    if closes == "before the loss":
        broker.release_sync(key, ticket.token)
    assert called.wait(TIMEOUT) and ticket.loss_reason == "not_held"
    ticket.detach()


def test_keep_beyond_the_maximum_hold_warns(key: str) -> None:
    server = Server("--max-hold", "600")
    with ticketing.connect(server.address) as broker, broker.hold(key, keep=3600) as ticket:
        assert "--max-hold" in (ticket.kept.warning or "")
    server.stop()


async def test_every_form_accepts_a_minimum_hold(broker: ticketing.TicketBroker, server: Server) -> None:
    await (await broker.acquire("a", hold_at_least=200)).release()
    await (await broker.try_acquire("b", hold_at_least=200)).release()
    await (await broker.acquire_all(["c"], hold_at_least=200)).release()
    broker.acquire_sync("d", hold_at_least=200).release_sync()
    broker.try_acquire_sync("e", hold_at_least=200).release_sync()
    broker.acquire_all_sync(["f"], hold_at_least=200).release_sync()
    async with broker.hold("g", hold_at_least=200), broker.hold(["h"], hold_at_least=200):
        pass
    eventually(lambda: server.held() == 8)
    assert not any(is_free(broker, key) for key in "abcdefgh")
    with pytest.raises(ticketing.TicketInvalidInput, match="hold_at_least"):
        broker.acquire_sync("i", hold_at_least=-1)
