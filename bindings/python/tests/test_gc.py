"""Garbage collection of tickets and brokers."""

import asyncio
import gc
import warnings
from typing import Any

import pytest
import ticketing
from support import Server, eventually, is_free, join, on_threads, python, stdout_of


def test_dropped_ticket_stays_held_with_a_warning(broker: ticketing.TicketBroker, key: str) -> None:
    ticket = broker.acquire_sync(key, lease=250)
    with pytest.warns(ResourceWarning, match="never released"):
        del ticket
    with pytest.raises(ticketing.TicketTimeout):
        broker.acquire_sync(key, wait=1)


@pytest.mark.parametrize("start", ["acquire_sync", "__enter__"])
def test_dropped_hold_stays_renewed(server: Server, key: str, start: str) -> None:
    with ticketing.connect(server.address, drain_timeout=0) as broker:
        getattr(broker.hold(key, lease=2), start)()
        gc.collect()
        with pytest.raises(ticketing.TicketTimeout):
            broker.acquire_sync(key, wait=4)


def test_block_of_a_destroyed_task_is_released(broker: ticketing.TicketBroker, key: str) -> None:
    async def block() -> None:
        async with broker.hold(key):
            loop.stop()
            await loop.create_future()

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    loop.create_task(block())  # noqa: RUF006
    loop.run_forever()
    loop.close()
    gc.collect()
    eventually(lambda: is_free(broker, key))


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_tickets_are_collected_in_cycles_and_on_other_threads(
    broker: ticketing.TicketBroker, server: Server, key: str
) -> None:
    before = server.held()
    for number in range(200):
        cycle: list[Any] = [broker.acquire_sync(f"{key}:{number}", lease=250)]
        cycle.append(cycle)
    del cycle
    join(on_threads(4, lambda _: gc.collect()))
    tickets = [broker.acquire_sync(f"{key}:{number}", lease=250) for number in range(200, 400)]
    join(on_threads(4, lambda _: tickets.clear()))
    broker.status_sync(key)
    assert server.held() == before + 400
    broker.close_sync()
    eventually(lambda: server.held() == before)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_finalizer_may_use_the_broker(broker: ticketing.TicketBroker, key: str) -> None:
    class Owner:
        def __init__(self) -> None:
            self.ticket = broker.acquire_sync(key, lease=250)
            self.cycle = self

        def __del__(self) -> None:
            self.ticket.release_sync()
            # A second release fails.
            with pytest.raises(ticketing.TicketNotHeld):
                self.ticket.release_sync()

    Owner()
    gc.collect()
    assert is_free(broker, key)


def test_released_or_detached_ticket_does_not_warn(broker: ticketing.TicketBroker, key: str) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with broker.hold(key):
            pass
        grant = broker.acquire_sync(key).detach()
        broker.release_sync(grant.key, grant.token)
        gc.collect()


def test_unclosed_broker_warns(server: Server) -> None:
    broker = ticketing.connect(server.address)
    broker.wait_ready_sync()
    with pytest.warns(ResourceWarning, match="never closed"):
        del broker


@pytest.mark.parametrize("where", ["held = ticket", "sys.keep = ticket", "atexit.register(lambda: ticket)", "loop = [ticket]; loop.append(loop)"])
def test_exit_with_live_tickets_is_clean(server: Server, where: str) -> None:
    script = f"""
        import atexit, sys, ticketing
        broker = ticketing.connect(sys.argv[1])
        ticket = broker.acquire_sync("shutdown", wait=250, lease=1)
        {where}
        print("done", flush=True)
    """
    assert stdout_of(python(script, server.address)) == "done\n"


@pytest.mark.parametrize("dropped", ["ticket", "broker", "broker, ticket"])
def test_exit_releases_after_a_collection(server: Server, broker: ticketing.TicketBroker, dropped: str) -> None:
    script = f"""
        import sys, ticketing
        broker = ticketing.connect(sys.argv[1])
        ticket = broker.acquire_sync("dropped-at-end", lease=250)
        del {dropped}
    """
    stdout_of(python(script, server.address))
    eventually(lambda: is_free(broker, "dropped-at-end"))
