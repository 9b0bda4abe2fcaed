"""A block or a term under asyncio."""

import asyncio
import concurrent.futures.thread  # noqa: F401 (asyncio imports it lazily, possibly after privileges were dropped)
import os
import signal
import sys

import ticketing
from cell import CASE, HAS_BACKGROUND_WORKER, IS_TERM, KEY, LEASE, Host, create_block, is_go, open_client, report


async def wait_for_go() -> None:
    while not is_go():
        await asyncio.sleep(0.05)


async def end(host: Host, ticket: ticketing.Ticket) -> None:
    if isinstance(ticket, ticketing.Leadership):
        ticket.step_down()
    else:
        await host.broker.close()


async def run(host: Host, ticket: ticketing.Ticket) -> None:
    if not host.start(ticket):
        return
    if CASE == "busy":
        # Starves the loop too.
        return host.work(ticket)
    if not HAS_BACKGROUND_WORKER:
        return await asyncio.to_thread(host.work, ticket)
    await wait_for_go()
    if CASE == "failure":
        raise ValueError("injected failure")
    if CASE == "exit":
        sys.exit(3)
    await asyncio.create_task(end(host, ticket))
    await asyncio.Event().wait()


async def run_block(host: Host) -> None:
    try:
        async with create_block(host.broker) as ticket:
            await run(host, ticket)
        report("result ok")
    except (Exception, asyncio.CancelledError) as error:
        report(f"result error {error!r}")
    try:
        async with (open_client() if CASE == "subtask" else host.broker).hold(f"{KEY}.again"):
            pass
        report("again ok")
    except Exception as error:
        report(f"again error {error!r}")


async def main() -> None:
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    # A child must not unwind the loop, whose selector it shares with the parent.
    host = Host(os._exit)

    async def lead(leadership: ticketing.Leadership) -> None:
        await run(host, leadership)

    async with host.broker as broker:
        if IS_TERM:
            elector = broker.elector(KEY, "subject", lead, LEASE)
            elector.start()
        else:
            block = asyncio.create_task(run_block(host))
        if CASE == "cancel":
            await wait_for_go()
            if IS_TERM:
                await elector.stop()
            else:
                block.cancel()
        await shutdown.wait()
    # Python would wait forever for a hung `to_thread` job.
    signal.alarm(3)


asyncio.run(main())
