"""A busy event loop borrows the client's sessions, and must lose nothing if it then stops taking turns."""

import asyncio
import sys
import time
from collections.abc import Callable

import pytest
import ticketing
from support import FORK_WARNING, Server, eventually, is_free, join, on_threads, python, stdout_of
from ticketing._loop import loop_mailbox

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has loans")


async def borrow(broker: ticketing.TicketBroker) -> None:
    """Returns in a loop iteration in which a session is lent."""
    queue, deadline = loop_mailbox(asyncio.get_running_loop()).queue, time.monotonic() + 60
    while not queue.has_loan():
        assert time.monotonic() < deadline, "the loop never borrowed a session"
        await asyncio.gather(*(broker.wait_ready() for _ in range(20)))


async def test_a_blocked_loop_still_releases_cancels_and_renews(broker: ticketing.TicketBroker, server: Server) -> None:
    async with broker.hold("renewed", lease=1) as renewed:
        ticket = await broker.acquire("released", 60, 250)
        waiter = asyncio.ensure_future(broker.acquire("renewed", 250))
        while server.waiting() == 0:
            await asyncio.sleep(0)
        await borrow(broker)
        release = asyncio.Task(ticket.release(), loop=asyncio.get_running_loop(), eager_start=True)
        eventually(lambda: server.held() == 1, "the release")
        await release
        await borrow(broker)
        waiter.cancel()
        await asyncio.wait([waiter])
        eventually(lambda: server.waiting() == 0, "the cancellation")
        await borrow(broker)
        time.sleep(2)
        assert not renewed.is_lost()


@pytest.mark.parametrize("closes", [False, True])
def test_a_loop_that_stops_during_a_loan_strands_nothing(
    broker: ticketing.TicketBroker, server: Server, new_loop: Callable[[], asyncio.AbstractEventLoop], closes: bool
) -> None:
    loop, ticket = new_loop(), broker.acquire_sync("key", 60, 250)
    waiter = on_threads(1, lambda _: broker.acquire_sync("key", 60).release_sync())
    eventually(lambda: server.waiting() == 1)

    async def release_and_stop() -> asyncio.Task[None]:
        await borrow(broker)
        return asyncio.Task(ticket.release(), loop=loop, eager_start=True)

    release = loop.run_until_complete(release_and_stop())
    if closes:
        release.get_coro().close()  # type: ignore[union-attr]
        loop.close()
    join(waiter)
    assert is_free(broker, "key")
    if not closes:
        loop.run_until_complete(release)
        loop.close()


async def test_other_threads_and_loops_do_not_need_the_borrower(broker: ticketing.TicketBroker) -> None:
    async def hold() -> None:
        await borrow(broker)
        async with broker.hold("key"):
            pass

    works: list[Callable[[int], object]] = [lambda _: broker.acquire_sync("key").release_sync(), lambda _: asyncio.run(hold())]
    for work in works:
        await borrow(broker)
        join(on_threads(1, work))
    await hold()


def test_a_fork_during_a_loan_affects_neither_process(server: Server) -> None:
    script = f"""
import asyncio, os, warnings, ticketing
from ticketing._loop import loop_mailbox
warnings.filterwarnings("ignore", "{FORK_WARNING}", DeprecationWarning)
broker = ticketing.TicketBroker(["{server.address}"])

async def borrow_and_hold(key):
    while not loop_mailbox(asyncio.get_running_loop()).queue.has_loan():
        await asyncio.gather(*(broker.wait_ready() for _ in range(20)))
    child = os.fork() if key == "parent" else None
    if child == 0:
        asyncio.run(borrow_and_hold("child"))
        broker.close_sync()
        os._exit(0)
    for _ in range(200):
        async with broker.hold(key):
            pass
    return child

async def main():
    async with broker.hold("outer") as outer:
        child = await borrow_and_hold("parent")
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), outer.is_lost())
    print([status.last_error for status in broker.connections()])

asyncio.run(main())
"""
    assert stdout_of(python(script)).splitlines() == ["0 False", "[None, None]"]
