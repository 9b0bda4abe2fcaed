"""`try_hold` skips on contention for its own lock, and on nothing else."""

import asyncio
import inspect

import pytest
import ticketing
from support import is_free
from ticketing import SKIPPED, Ticket, TicketBroker


def test_block_reports_a_skip(broker: TicketBroker, key: str) -> None:
    with broker.try_hold(key) as first:
        with broker.try_hold(key) as second:
            assert second.skipped and not second
            with pytest.raises(ticketing.TicketNotHeld, match="check `skipped`"):
                _ = second.ticket
        assert first and first.ticket.key == key and not is_free(broker, key)
    assert is_free(broker, key)


def test_function_is_skipped_but_a_nested_timeout_is_raised(broker: TicketBroker, key: str) -> None:
    @broker.try_hold(key)
    def job(ticket: Ticket, nested: str) -> str:
        with broker.hold(nested, wait=0):
            return ticket.key

    assert list(inspect.signature(job).parameters) == ["nested"]
    assert job("other") == key
    with broker.hold(key):
        assert job("other") is SKIPPED
    with pytest.raises(ticketing.TicketTimeout):
        job(key)
    with pytest.raises(ticketing.TicketTimeout), broker.try_hold(key):
        broker.try_acquire_sync(key)
    broker.close_sync()
    with pytest.raises(ticketing.TicketClosed):
        job("other")


async def test_async_block_and_function(broker: TicketBroker, key: str) -> None:
    @broker.try_hold(key, keep=60)
    async def job(ticket: Ticket, nested: str) -> str:
        async with broker.hold(nested, wait=0):
            return ticket.key

    async with broker.try_hold(key) as first, broker.try_hold(key) as second:
        assert first and not second
        assert await job("other") is SKIPPED
    assert await job("other") == key
    with pytest.raises(ticketing.TicketTimeout):
        await job(key)


@pytest.mark.parametrize("is_held", [False, True])
async def test_unchecked_attempt_raises(broker: TicketBroker, key: str, is_held: bool) -> None:
    def block() -> None:
        with broker.try_hold(key):
            pass

    async with broker.hold(key if is_held else "other"):
        with pytest.raises(TypeError, match="try_hold.* also runs without the lock"):
            await asyncio.to_thread(block)
        with pytest.raises(TypeError, match="check `attempt.skipped`"):
            async with broker.try_hold(key):
                pass
    assert is_free(broker, key)


def test_short_circuited_check_names_the_remedy(broker: TicketBroker, key: str) -> None:
    def run(enabled: bool) -> None:
        with broker.try_hold(key) as attempt:
            assert not (attempt and enabled)
        with pytest.raises(TypeError, match="test the attempt first"), broker.try_hold(key) as attempt:
            assert not (enabled and attempt)

    run(enabled=False)


def test_misuse_is_reported(broker: TicketBroker, key: str) -> None:
    with pytest.warns(ticketing.TicketWarning, match=r"never acquired.*broker\.try_hold\("):
        broker.try_hold(key)
    lock = broker.try_hold(key)
    with pytest.raises(TypeError, match="as attempt"):
        bool(lock)
    with broker.hold(key), lock as attempt:
        assert attempt.skipped
        with pytest.raises(RuntimeError, match="already in use"), lock:
            pass
    with pytest.raises(ticketing.TicketInvalidInput, match="lease"):
        broker.try_hold(key, lease=251)
    with pytest.raises(TypeError, match="wait"):
        broker.try_hold(key, wait=None)  # type: ignore[call-overload]
