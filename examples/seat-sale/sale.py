"""Sells the seats of an event under fault injection and audits the result. Run it with `cargo xtask seat-sale`."""

import argparse
import asyncio
import signal
import sys
import time
from collections import Counter
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from audit import recount
from cluster import Cluster, Failed, exit_with_parent, run_until_signal, until
from crowd import SHOPS, Crowd
from faults import cut_connections, die_while_holding, kill_the_leader, lose_the_database, pause_past_the_lease
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn
from rich.table import Table
from sqlalchemy import Engine, text
from stage import Bank, Proxy, database, listen

#: `Console.print` options for unformatted text.
PLAIN: Any = {"highlight": False, "markup": False, "soft_wrap": True}


class Sale:
    """The state that the faults observe and modify."""

    def __init__(self, console: Console, seats: int, database: Engine, cluster: Cluster, proxy: Proxy, bank: Bank, crowd: Crowd) -> None:
        self.seats = seats
        self.database = database
        self.cluster = cluster
        self.proxy = proxy
        self.bank = bank
        self.crowd = crowd
        #: Number of shops whose fault has been injected.
        self.victims = 0
        #: Seats that a late write has overwritten.
        self.overwritten: set[int] = set()
        #: The result of each fault.
        self.notes: list[tuple[str, str]] = []
        self._console = console
        self._start = time.monotonic()

    def secs(self) -> float:
        return time.monotonic() - self._start

    def note(self, fault: str, result: str) -> None:
        self.notes.append((fault, result))
        self._console.print(f"{self.secs():5.1f} s  {fault}: {result}", **PLAIN)

    def owner(self, seat: int) -> str | None:
        return self._query("SELECT buyer FROM seats WHERE id = :seat", seat=seat)

    async def has_sold(self, share: float) -> None:
        await until(lambda: self._sold() >= share * self.seats, f"{share:.0%} of the seats are sold")

    async def show_progress(self) -> None:
        """Shows a progress bar, only on a terminal."""
        columns = TextColumn("seats sold"), BarColumn(), MofNCompleteColumn()
        with Progress(*columns, console=self._console, disable=not self._console.is_terminal) as progress:
            bar = progress.add_task("", total=self.seats)
            while not progress.finished:
                await asyncio.sleep(0.1)
                progress.update(bar, completed=self._sold())

    def _sold(self) -> int:
        return self._query("SELECT count(buyer) FROM seats")

    def _query(self, sql: str, **values: int) -> Any:
        with self.database.connect() as connection:
            return connection.scalar(text(sql), values)


async def run_sale(options: argparse.Namespace, console: Console) -> bool:
    """Runs the sale. Returns whether the audit had the expected result."""
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(prefix="seat-sale-")))
        engine = await stack.enter_async_context(database(options.database, directory, options.seats))
        cluster = await stack.enter_async_context(Cluster.start())
        proxy, bank = Proxy(), Bank()
        environment = {
            "DATABASE_URL": engine.url.set(drivername=engine.dialect.name).render_as_string(),
            "TICKETING_SERVERS": ",".join([await stack.enter_async_context(listen(proxy.to(node))) for node in cluster.clients]),
            "BANK": await stack.enter_async_context(listen(bank.serve)),
        }
        if options.no_fence:
            environment["NO_FENCE"] = "1"
        crowd = Crowd(directory, environment)
        name = {"postgres": "PostgreSQL", "sqlite": "SQLite"}[options.database]
        console.print(f"{options.seats:,} seats in {name}, {options.buyers:,} buyers, {'NO FENCE' if options.no_fence else 'with the fence'}", **PLAIN)
        console.print(f"Shops: {', '.join(SHOPS)}", **PLAIN)
        sale = Sale(console, options.seats, engine, cluster, proxy, bank, crowd)

        victims = [*(pause_past_the_lease(sale, kind) for kind in SHOPS), die_while_holding(sale, "django")]
        if options.database == "postgres":
            victims.append(lose_the_database(sale, "asyncio"))

        async def buy(kind: str) -> None:
            # Inject the shop faults first, while there are still free seats for them.
            await until(lambda: sale.victims == len(victims), "all shop faults are injected")
            share, remainder = divmod(options.buyers, len(SHOPS))
            await crowd.buy(kind, share + (list(SHOPS).index(kind) < remainder))

        try:
            await run_all(sale.show_progress(), *victims, kill_the_leader(sale), cut_connections(sale), *(buy(kind) for kind in SHOPS))
        except Failed as failure:
            raise Failed(f"{failure}\n{crowd.log_tails()}") from failure
        console.print(summary(sale))
        return report_audit(options, console, sale.overwritten, recount(engine, options.seats, crowd.responses))


def report_audit(options: argparse.Namespace, console: Console, overwritten: set[int], wrong: dict[int, str]) -> bool:
    """Prints the audit's findings. Returns whether they are as expected."""
    for seat in sorted(wrong)[:20]:
        console.print(f"Seat {seat} {wrong[seat]}.", **PLAIN)
    if options.no_fence:
        caught = bool(overwritten) and overwritten <= wrong.keys()
        console.print(f"{'Caught' if caught else 'NOT CAUGHT'}: without the fence, late writes took {len(overwritten)} of the seats from their buyers.", **PLAIN)
        return caught
    found = f"{len(wrong)} seats are WRONG" if wrong else f"all {options.seats:,} seats are sold, none twice, each to its buyer"
    console.print(f"Audit: {found}.", **PLAIN)
    return not wrong


async def run_all(*work: Coroutine[Any, Any, None]) -> None:
    """Runs the coroutines concurrently, and cancels the others if one fails."""
    tasks = [asyncio.create_task(part) for part in work]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def summary(sale: Sale) -> Table:
    counts = Counter(response.partition(" ")[0] for response in sale.crowd.responses.values())
    table = Table(show_header=False)
    table.add_row("sold", f"{counts['yours']:,} of {sale.seats:,} seats")
    table.add_row("rejected as sold out", f"{counts['sold-out']:,}")
    table.add_row("stale writes prevented", f"{counts['too-late']:,}")
    table.add_row("no definite response", f"{counts['nothing'] + counts['unknown']:,}")
    table.add_row("time", f"{sale.secs():.0f} s", end_section=True)
    for note in sale.notes:
        table.add_row(*note)
    return table


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--database", choices=["postgres", "sqlite"], required=True)
    parser.add_argument("--seats", type=int, required=True)
    parser.add_argument("--buyers", type=int, required=True)
    parser.add_argument("--no-fence", action="store_true")
    options = parser.parse_args()
    console = Console()
    exit_with_parent(signal.SIGTERM)
    try:
        return 0 if asyncio.run(run_until_signal(run_sale(options, console))) else 1
    except Failed as failure:
        console.print(f"The demo could not run: {failure}", **PLAIN)
    except asyncio.CancelledError:
        console.print("Interrupted; all processes were stopped.")
    return 2


if __name__ == "__main__":
    sys.exit(main())
