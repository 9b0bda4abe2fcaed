"""The async and blocking APIs against a real server."""

import asyncio
import concurrent.futures
import datetime
import inspect
import pickle
import threading
import time
from collections.abc import Callable

import pytest
import ticketing
from support import Server, eventually, is_free


async def test_ticket_attributes_and_release(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    before = server.held()
    ticket = await broker.acquire(key, wait=5, lease=datetime.timedelta(seconds=9.5))
    assert (ticket.key, ticket.domain) == (key, "0" * 32)
    assert ticket.token > 0 and ticket.owner >= 0
    assert 5 < ticket.remaining() < 10
    # The server updates its counters after it responds.
    eventually(lambda: server.held() == before + 1)
    await ticket.release()
    assert is_free(broker, key) and ticket.remaining() == 0
    eventually(lambda: server.held() == before)
    with pytest.raises(ticketing.TicketNotHeld, match="already released or detached") as caught:
        await ticket.release()
    assert (caught.value.key, caught.value.token) == (key, ticket.token)


def test_client_name_is_visible_in_the_admin_api(server: Server, key: str) -> None:
    with ticketing.connect(server.address, client_name="payroll 2") as broker, broker.hold(key):
        assert server.lock(key)["client_name"] == "payroll 2"
    with ticketing.connect(server.address) as broker, broker.hold(key):
        assert "@" in server.lock(key)["client_name"]
    with pytest.raises(ticketing.TicketInvalidInput, match="client_name is not valid Unicode"):
        ticketing.connect(server.address, client_name="\ud800")


def test_blocking_api(broker: ticketing.TicketBroker, key: str) -> None:
    first = broker.acquire_sync(key, 5, 5)
    with pytest.raises(ticketing.TicketTimeout) as caught:
        broker.try_acquire_sync(key)
    assert caught.value.key == key and caught.value.owner is not None
    assert isinstance(caught.value, TimeoutError)
    first.release_sync()
    second = broker.try_acquire_sync(key)
    assert second.token > first.token
    broker.release_sync(key, second.token)
    with pytest.raises(ticketing.TicketNotHeld):
        second.release_sync()


@pytest.mark.filterwarnings("ignore::ticketing.TicketWarning")
async def test_context_managers_release(broker: ticketing.TicketBroker, key: str) -> None:
    async with await broker.acquire(key) as ticket:
        assert ticket.remaining() > 0
    async with broker.hold(key, lease=5) as second:
        assert second.token > ticket.token
        await second.release()
    with broker.hold(key) as third, pytest.raises(ticketing.TicketTimeout):
        await broker.try_acquire(key)
    assert third.remaining() == 0


async def test_lock_object_rejects_concurrent_use(broker: ticketing.TicketBroker, key: str) -> None:
    """Two blocks sharing it could release each other's ticket once the first lease has expired."""
    held = await broker.acquire(key)
    lock = broker.hold(key, wait=200)

    async def enter() -> None:
        async with lock:
            with pytest.raises(RuntimeError, match="in use"), lock:
                pass

    waiting = asyncio.create_task(enter())
    await asyncio.sleep(0)
    for _ in range(2):
        with pytest.raises(RuntimeError, match="in use"):
            await enter()
    await held.release()
    await waiting
    # The object is reusable, even after a failed acquire.
    no_wait = broker.hold(key, wait=0)
    async with lock:
        with pytest.raises(ticketing.TicketTimeout):
            async with no_wait:
                pass
    async with no_wait:
        pass


@pytest.mark.filterwarnings("ignore::ticketing.TicketWarning")
async def test_decorator_acquires_a_ticket_per_call(broker: ticketing.TicketBroker, key: str) -> None:
    @broker.hold(key, wait=20)
    async def add(ticket: ticketing.Ticket, number: int) -> tuple[int, int]:
        """Adds."""
        await asyncio.sleep(0)
        return ticket.token, number + 1

    @broker.hold(key + ":sync")
    def double(ticket: ticketing.Ticket, number: int) -> int:
        assert ticket.remaining() > 0
        return 2 * number

    results = await asyncio.gather(*(add(number) for number in range(20)))
    assert len({token for token, _ in results}) == 20
    assert [number for _, number in results] == list(range(1, 21))
    assert (double(4), add.__doc__) == (8, "Adds.")
    with pytest.raises(TypeError, match="generator"):

        @broker.hold(key)
        def generator(ticket: ticketing.Ticket) -> object:
            yield ticket

    async def coroutine(ticket: ticketing.Ticket) -> None:
        pytest.fail("ran without the lock")

    # The lambda hides that the function is async, as some decorators do.
    hidden: Callable[[], object] = broker.hold(key)(lambda ticket: coroutine(ticket))
    with pytest.raises(TypeError, match="returned a coroutine"):
        hidden()


async def test_detached_ticket_is_plain_data(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = await broker.acquire(key, lease=100)
    grant = pickle.loads(pickle.dumps(ticket.detach()))
    assert (grant.key, grant.token, grant.owner) == (key, ticket.token, ticket.owner)
    assert 50 < grant.remaining <= 100
    del ticket
    with pytest.raises(ticketing.TicketTimeout):
        await broker.try_acquire(key)
    await broker.release(grant.key, grant.token)


async def test_fifo_order_and_queue_positions(broker: ticketing.TicketBroker, key: str) -> None:
    held = await broker.acquire(key)
    acquires = [broker.acquire(key, wait=60) for _ in range(5)]
    order: list[int] = []

    async def queue(number: int) -> None:
        async with await acquires[number]:
            order.append(number)

    tasks = []
    for number, acquire in enumerate(acquires):
        tasks.append(asyncio.create_task(queue(number)))
        await asyncio.sleep(0)
        while (await acquire.place()).place != number + 1:
            await asyncio.sleep(0.01)
    places = [await acquire.place() for acquire in acquires]
    assert places == [(number, 5) for number in range(1, 6)]
    await held.release()
    await asyncio.gather(*tasks)
    assert order == list(range(5))
    assert (await acquires[0].place()).place == 0


def test_blocking_acquire_can_be_queried_and_cancelled(broker: ticketing.TicketBroker, key: str) -> None:
    held = broker.acquire_sync(key)
    acquire = broker.acquire(key, wait=200)
    assert acquire.place_sync() == (0, 0)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(acquire.wait_sync)
        eventually(lambda: acquire._call is not None and acquire.place_sync().place == 1)
        acquire.cancel()
        with pytest.raises(concurrent.futures.CancelledError):
            waiting.result(60)
    # The release may use the other connection and overtake the cancel.
    eventually(lambda: acquire.place_sync().place == 0, "the acquire to leave the queue")
    held.release_sync()
    broker.try_acquire_sync(key).release_sync()
    early = broker.acquire(key)
    early.cancel()
    with pytest.raises(concurrent.futures.CancelledError):
        early.wait_sync()
    broker.acquire_sync(key).release_sync()


async def test_acquire_is_single_use(broker: ticketing.TicketBroker, key: str) -> None:
    acquire = broker.acquire(key)
    async with await acquire:
        with pytest.raises(RuntimeError, match="has already started"):
            await acquire
    with pytest.warns(RuntimeWarning, match="never awaited"):
        broker.acquire(key)
    cancelled = broker.acquire(key)
    cancelled.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cancelled
    # A task that is cancelled before it starts does not trigger the warning.
    task = asyncio.create_task(broker.acquire(key))
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_ticket_attribute_on_an_acquire_suggests_await(
    broker: ticketing.TicketBroker, key: str
) -> None:
    for acquire, name in ((broker.acquire(key), "token"), (broker.acquire_all([key]), "tokens")):
        for attribute, pattern in ((name, rf"use `await broker\.{acquire.__name__}\(…\)`"), ("tokn", "attribute 'tokn'$")):
            with pytest.raises(AttributeError, match=pattern):
                getattr(acquire, attribute)
        acquire.close()


async def test_lease_expires(broker: ticketing.TicketBroker, key: str) -> None:
    start = time.monotonic()
    ticket = await broker.acquire(key, lease=1)
    second = await broker.acquire(key, wait=60)
    assert time.monotonic() - start >= 1
    assert ticket.remaining() == 0
    assert second.token > ticket.token
    with pytest.raises(ticketing.TicketNotHeld):
        await ticket.release()
    await second.release()


async def test_connections_and_close(server: Server, key: str) -> None:
    broker = ticketing.connect(server.address)
    await broker.wait_ready(60)
    states = broker.connections()
    assert [state.address for state in states] == [server.address] * 2
    assert any(state.open and state.extension and state.last_error is None for state in states)
    assert repr(broker) == f"<TicketBroker {server.address}>"
    held = await broker.acquire(key, lease=250)
    detached = (await broker.acquire(key + ":detached", lease=250)).detach()
    waiting = asyncio.create_task(broker.acquire(key, wait=200))
    await asyncio.sleep(0)
    await broker.close()
    await broker.close()
    broker.close_sync()
    with pytest.raises(ticketing.TicketClosed):
        await waiting
    with pytest.raises(ticketing.TicketClosed):
        await broker.acquire(key)
    with pytest.raises(ticketing.TicketClosed):
        broker.acquire_sync(key)
    with pytest.raises(ticketing.TicketClosed):
        await broker.wait_ready()
    assert held.remaining() == 0
    with pytest.raises(ticketing.TicketClosed):
        await held.release()
    assert not any(thread.name == "ticketing" for thread in threading.enumerate())
    async with ticketing.TicketBroker(server.address) as other:
        # Closing released the held lock, but not the detached one.
        await (await other.acquire(key, wait=0)).release()
        await other.release(key + ":detached", detached.token)


def test_connect_accepts_a_comma_separated_string(server: Server) -> None:
    """This is the format of `TICKETING_SERVERS`."""
    with ticketing.connect(f"127.0.0.1:1, {server.address}") as broker:
        broker.wait_ready_sync(60)
        assert [state.address for state in broker.connections()] == ["127.0.0.1:1", server.address]


def test_connect_accepts_a_list_or_tuple(server: Server) -> None:
    """`connect` accepts the same sequences as `TicketBroker`."""
    for addresses in (["127.0.0.1:1", server.address], ("127.0.0.1:1", server.address)):
        with ticketing.connect(addresses) as broker:
            assert [state.address for state in broker.connections()] == ["127.0.0.1:1", server.address]


async def test_unreachable_servers_are_reported() -> None:
    async with ticketing.connect("127.0.0.1:1", "127.0.0.1:2") as broker:
        eventually(lambda: all("refused" in (state.last_error or "") for state in broker.connections()))
        with pytest.raises(ticketing.TicketNotConnected, match="refused"):
            await broker.wait_ready(0.2)
        with pytest.raises(ticketing.TicketNotConnected) as caught:
            await broker.try_acquire("k")
        assert (caught.value.kind, caught.value.key) == ("not_connected", "k")


def test_defaults() -> None:
    acquire, campaign = (inspect.signature(getattr(ticketing.TicketBroker, name)) for name in ("acquire", "campaign"))
    assert (acquire.parameters["wait"].default, acquire.parameters["lease"].default) == (30, 60)
    assert (campaign.parameters["wait"].default, campaign.parameters["lease"].default) == (None, 10)
