"""What the Python layer adds to an unscoped hold. The conformance scenarios cover its renewal and outcome."""

import asyncio
import gc
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any, assert_type

import pytest
import ticketing
from support import TIMEOUT, Server, eventually, in_loop, is_free, join, on_threads, python, stdout_of
from test_asyncio import eventually_async
from ticketing import Ticket, TicketBroker, TicketNotHeld, Tickets


def test_hold_outlives_its_loop(broker: TicketBroker, key: str, new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    hold, loop = broker.hold([key, "other"]), new_loop()
    tickets = assert_type(loop.run_until_complete(in_loop(hold.acquire)), Tickets)
    loop.close()
    assert not tickets.should_stop() and not is_free(broker, key)
    join(on_threads(1, lambda _: asyncio.run(in_loop(tickets.release))))

    later = hold.acquire_sync()
    with pytest.raises(TicketNotHeld, match="already released"):
        tickets.release_sync()
    later.release_sync()


@pytest.mark.parametrize("is_lost", [False, True])
async def test_outermost_with_releases(broker: TicketBroker, key: str, is_lost: bool) -> None:
    reason = None
    try:
        async with assert_type(await broker.hold(key).acquire(), Ticket) as ticket:
            with ticket:
                pass
            assert not is_free(broker, key)
            if is_lost:
                await broker.release(key, ticket.token)
    except TicketNotHeld as error:
        reason = error.loss_reason
    assert reason == ("not_held" if is_lost else None) and is_free(broker, key)


async def test_with_continues_the_hold_after_a_signal(server: Server, key: str) -> None:
    broker = TicketBroker([server.address], drain_timeout=50)
    lost, stopped = await broker.hold(key).acquire(), await broker.hold(f"{key}:stopped").acquire()
    server.force_release(key, lost.token)
    assert await lost.lost()
    with pytest.raises(TicketNotHeld, check=lambda it: it.loss_reason == "revoked"), lost:
        pytest.fail("the scope has run without its lock")
    closing = asyncio.ensure_future(broker.close())
    assert await stopped.lost()
    async with stopped:
        pass
    await closing
    with TicketBroker([server.address]) as other:
        assert is_free(other, stopped.key)


async def test_loss_cancels_no_task(server: Server, broker: TicketBroker, key: str) -> None:
    ticket = await broker.hold(key).acquire()
    server.force_release(key, ticket.token)
    assert await ticket.lost()
    await broker.status(key)
    with pytest.raises(TicketNotHeld, check=lambda it: it.loss_reason == "revoked"):
        await ticket.release()


@pytest.mark.parametrize("ending", ["release", "loss"])
def test_collection_waits_for_the_end(server: Server, broker: TicketBroker, key: str, ending: str) -> None:
    stop, signalled = ticketing.StopEvent(), threading.Event()
    owner = TicketBroker(server.address)
    ticket = owner.hold(key, stop=stop).acquire_sync()
    ticket.on_lost(signalled.set)
    token = ticket.token
    reference: Any = weakref.ref(ticket)
    with pytest.warns(ResourceWarning, match="never closed"):
        del ticket, owner
    gc.collect()
    assert not reference().should_stop() and not is_free(broker, key)
    if ending == "loss":
        server.force_release(key, token)
        assert signalled.wait(TIMEOUT)
    else:
        ticket = reference()
        stop.set()
        assert signalled.wait(TIMEOUT)
        ticket.release_sync()
        del ticket
    eventually(lambda: reference() is None, "the ticket to be freed")
    eventually(lambda: server.status()["connections"]["open"] <= len(broker.connections()), "its client to disconnect")


@pytest.mark.parametrize("is_granted", [False, True])
@pytest.mark.parametrize("cause", ["task", "task with an event", "event"])
async def test_cancelled_acquire_holds_nothing(server: Server, broker: TicketBroker, cause: str, is_granted: bool) -> None:
    stop, first = ticketing.StopEvent(), await broker.hold("key").acquire()
    task = asyncio.create_task(broker.hold("key", lease=250, stop=None if cause == "task" else stop).acquire())
    await eventually_async(lambda: server.waiting() == 1)
    if is_granted:
        # Blocks the loop, so that the task cannot claim its grant.
        first.release_sync()
        broker.status_sync("key")
    (stop.set if cause == "event" else task.cancel)()
    with pytest.raises(asyncio.CancelledError):
        await task
    if not is_granted:
        await first.release()
    eventually(lambda: is_free(broker, "key"))


async def test_late_grant_is_renewed_first(broker: TicketBroker, key: str) -> None:
    task = asyncio.create_task(broker.hold(key, lease=3).acquire())
    await asyncio.sleep(0)
    time.sleep(2)
    async with await task as ticket:
        assert ticket.remaining() > 1


def test_late_grant_of_a_greenlet_is_renewed_first(server: Server) -> None:
    script = """
        import gevent.monkey; gevent.monkey.patch_all()
        import sys, ticketing
        with ticketing.connect(sys.argv[1]) as broker:
            broker.wait_ready_sync()
            gevent.spawn(gevent.monkey.get_original("time", "sleep"), 4)
            with broker.hold("key", lease=6).acquire_sync() as ticket:
                print(ticket.remaining() > 2)
    """
    assert stdout_of(python(script, server.address)) == "True\n"


@pytest.mark.parametrize("prelude", ["", "import gevent.monkey; gevent.monkey.patch_all()\n"], ids=["threads", "gevent"])
def test_fork_and_exit_without_a_client_reference(server: Server, prelude: str) -> None:
    script = """
        import os, sys, threading, ticketing
        ticket = ticketing.connect(sys.argv[1], drain_timeout=50).hold("key", lease=250).acquire_sync()
        if not os.fork():
            try:
                ticket.release_sync()
            except ticketing.TicketForked:
                print("forked")
            sys.exit()
        os.wait()
        ticket.renew_sync(250)
        threading.Thread(target=lambda: ticket.wait_for_stop_sync() and ticket.release_sync(), daemon=True).start()
    """
    assert stdout_of(python(script, server.address, prelude=prelude)) == "forked\n"
    eventually(lambda: server.held() == 0)


def test_exit_leaves_an_unreleased_hold_to_expire(server: Server) -> None:
    script = """
        import sys, ticketing
        broker = ticketing.connect(sys.argv[1], drain_timeout=0.1)
        broker.hold("forgotten").acquire_sync()
        del broker
    """
    done = python(script, server.address)
    assert done.returncode == 0 and "forgotten" in done.stderr and "Warning" not in done.stderr, done.stderr
    assert server.held() == 1


async def test_misuse_is_reported(broker: TicketBroker) -> None:
    with pytest.raises(ticketing.TicketInvalidInput, match="key_for"):
        await broker.hold("a key").acquire()
    with pytest.warns(ticketing.TicketWarning, match="blocks the event loop"):
        ticket = broker.hold("key").acquire_sync()
    with ticket, pytest.raises(ticketing.TicketInvalidInput, match="detach"):
        ticket.detach()


def test_release_reports_a_forced_release(server: Server, broker: TicketBroker, key: str) -> None:
    ticket = broker.hold(key).acquire_sync()
    with pytest.raises(ticketing.TicketTimeout):
        broker.hold(key, wait=0).acquire_sync()
    server.force_release(key, ticket.token)
    with pytest.raises(TicketNotHeld):
        ticket.release_sync()
    assert is_free(broker, key)
