"""Code that reads the stack or a private API fails safe when the interpreter or another project changes."""

import types

import pytest
import ticketing
from support import Server, is_free, python, stdout_of


@pytest.mark.parametrize(
    "change", ["sys.modules[backend.__name__] = None", "del backend.backend_class"], ids=["module", "function"]
)
def test_async_work_does_not_start_if_anyio_threads_cannot_be_tracked(server: Server, change: str) -> None:
    script = f"""
        import asyncio, logging, sys, pytest, ticketing
        import anyio, anyio._backends._asyncio as backend
        # AnyIO caches its backend, so it still works after the change.
        anyio.run(asyncio.sleep, 0)
        {change}

        async def lead(leadership):
            print("ran untracked")

        async def main():
            async with ticketing.TicketBroker(sys.argv[1]) as broker:
                with pytest.raises(RuntimeError, match="AnyIO"):
                    async with broker.hold("k", lease=250):
                        print("ran untracked")
                async with broker.elector("k", "a", lead, lease=250):
                    assert "AnyIO" in str(await errors.get())
                ticket = await broker.acquire("k", wait=50)
                with pytest.raises(RuntimeError, match="AnyIO"):
                    async with ticket:
                        print("ran untracked")
                await ticket.release()

        errors, handler = asyncio.Queue(), logging.Handler(logging.ERROR)
        handler.emit = lambda record: errors.put_nowait(record.exc_info[1])
        logging.getLogger("ticketing").addHandler(handler)
        asyncio.run(main())
    """
    assert stdout_of(python(script, server.address)) == ""


@pytest.mark.parametrize(
    "change",
    ["import anyio; sys.modules['anyio._backends._asyncio'] = None", "sys.modules['anyio'] = unittest.mock.Mock()"],
    ids=["no backend", "mock"],
)
def test_unusable_anyio_does_not_affect_blocks(server: Server, change: str) -> None:
    script = f"""
        import asyncio, sys, unittest.mock, ticketing
        {change}

        async def main():
            async with ticketing.TicketBroker(sys.argv[1]) as broker, broker.hold("k"):
                pass

        asyncio.run(main())
    """
    stdout_of(python(script, server.address))


def test_discarded_ticket_stays_held_without_stack_frames(
    broker: ticketing.TicketBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing._call_site.inspect", types.SimpleNamespace(currentframe=lambda: None))
    with pytest.warns(ResourceWarning, match="never released"):
        broker.acquire_sync("k", lease=250)
    assert not is_free(broker, "k")
