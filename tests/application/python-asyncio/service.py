"""A FastAPI service that does elected, exclusive and limited work until SIGTERM."""

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import ticketing
import uvicorn
from fastapi import FastAPI
from work import report, work


async def run_job(broker: ticketing.TicketBroker, key: str, limit: int) -> None:
    try:
        async with broker.lock(key, wait=60, lease=10, keep=3600, limit=limit, resolve=True) as ticket:
            await work(ticket)  # calls asyncio.to_thread
    except Exception as error:
        await report(error)
        await asyncio.sleep(0.2)


async def serve(broker: ticketing.TicketBroker, key: str, limit: int) -> None:
    while True:
        # Like a request, each job has its own task and can be cancelled alone.
        await asyncio.gather(run_job(broker, key, limit), return_exceptions=True)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    servers, secret_file = os.environ["TICKETING_SERVERS"], os.environ["TICKETING_CLIENT_SECRET_FILE"]
    async with ticketing.TicketBroker(servers, secret_file=secret_file) as broker:
        app.state.broker = broker
        async with broker.elector("scheduler", os.environ["SERVICE_NAME"], work):
            tasks = [asyncio.create_task(serve(broker, *lock)) for lock in [("stock", 1), ("exports", 3)]]
            # After a second Ctrl-C, uvicorn cancels the lifespan. The wait for `to_thread` jobs must still run.
            with suppress(asyncio.CancelledError):
                yield
            for task in tasks:
                task.cancel()
        await asyncio.wait(tasks)
        # Waits for `to_thread` jobs, but not for AnyIO's threads. Closing gives a running block only 5 s.
        await asyncio.get_running_loop().shutdown_default_executor()


app = FastAPI(lifespan=lifespan)

if __name__ == "__main__":
    # uvicorn raises the signal again after its graceful shutdown.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]))
