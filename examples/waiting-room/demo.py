"""Runs a ticket sale with a virtual waiting room, kills the lock service's leader halfway, and audits the result."""

import argparse
import asyncio
import math
import signal
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, closing

import ticketing
from buyers import WebServer
from cluster import Cluster, Failed, exit_with_parent, run_until_signal
from room import Room
from sale import Sale
from shop import Shop, create_database
from web import serve

WEB_SERVERS = 2

#: Configuration errors, each of which one check of the audit must detect.
FAULTS = {
    "split-queue": "each web server has its own queue, and one has twice the permits of the other",
    "double-limit": "the semaphore has twice the permits",
    "split-seat-locks": "each web server has its own seat locks",
    "no-grace": "the cluster runs with --place-grace 0",
}


async def run(options: argparse.Namespace) -> bool:
    """Returns whether every check passed."""
    async with AsyncExitStack() as stack:
        # The long round-trip time prevents unplanned elections on a busy machine.
        settings = {"TICKETING_PEER_ROUND_TRIP": "500"}
        if options.fault == "no-grace":
            settings["TICKETING_PLACE_GRACE"] = "0"
        cluster = await stack.enter_async_context(Cluster.start(**settings))
        database = stack.enter_context(closing(create_database()))
        servers = []
        for index in range(WEB_SERVERS):
            broker = await stack.enter_async_context(ticketing.TicketBroker(cluster.clients))
            await broker.wait_ready(60)
            room, shop = Room(broker, "concert:room", options.limit), Shop(broker, "concert:seat:", database)
            if options.fault == "split-queue":
                third = math.ceil(options.limit / 3)
                room = Room(broker, f"concert-{index}:room", (third, options.limit - third)[index])
            elif options.fault == "double-limit":
                room = Room(broker, room.key, 2 * options.limit)
            elif options.fault == "split-seat-locks":
                shop = Shop(broker, f"concert-{index}:seat:", database)
            servers.append(WebServer(room, shop))

        sale = Sale(cluster, servers, database, options.buyers, options.limit, options.countdown)
        url = await stack.enter_async_context(serve(sale, options.port))
        print(f"Open {url} to watch the sale and to join the queue.\n", flush=True)
        await sale.run()

    print()
    for check in sale.checks:
        print(f"{'PASS' if check.passed else 'FAIL'}  {check.name:30}{check.evidence}")
    return all(check.passed for check in sale.checks)


def between(low: int, high: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not (text.isdecimal() and len(text) < 10 and low <= int(text) <= high):
            raise argparse.ArgumentTypeError(f"expected a whole number from {low} to {high}, not {text!r}")
        return int(text)

    return parse


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask waiting-room", description=__doc__)
    parser.add_argument("--buyers", type=between(10, 10_000), default=5_000, metavar="N", help="simulated buyers (default: %(default)s)")
    parser.add_argument("--limit", type=between(2, 200), default=50, metavar="N", help="buyers admitted at a time (default: %(default)s)")
    parser.add_argument("--countdown", type=between(0, 600), default=30, metavar="SECS", help="time until the doors open (default: %(default)s)")
    parser.add_argument("--port", type=between(0, 65_535), default=8225, help="port of the page; 0 selects a free one (default: %(default)s)")
    faults = "; ".join(f"{name}: {description}" for name, description in FAULTS.items())
    parser.add_argument("--fault", choices=FAULTS, metavar="FAULT", help=f"inject an error that the audit must detect ({faults})")
    options = parser.parse_args()
    if options.buyers < 5 * options.limit:
        parser.error("--buyers must be at least 5 times --limit, so that buyers are waiting when the leader is killed")
    return options


def main() -> int:
    options = parse_options()
    exit_with_parent(signal.SIGTERM)
    try:
        return 0 if asyncio.run(run_until_signal(run(options))) else 1
    except (Failed, ticketing.TicketError) as failure:
        print(f"The demo could not run: {failure}", file=sys.stderr)
    except asyncio.CancelledError:
        print("Interrupted; all processes were stopped.", file=sys.stderr)
    return 2


if __name__ == "__main__":
    sys.exit(main())
