#!/usr/bin/env python3
"""Benchmarks Ticketing against other lock services, with the same workload, in alternating rounds.

    cargo xtask compare                 # builds and installs the dependencies, then runs this

Prints Markdown tables. Exits with 1 if a run failed, if a key had more holders than its limit, or if a check of the sale failed.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import batch_sale
import callers
import clients
import features
import packet_loss
import plot
import report
import sale
import servers
from results import Sample

RESULTS = Path(__file__).resolve().parents[2] / "target/compare/results"

Run = clients.Contender | callers.Run | features.Run | batch_sale.Run | sale.Run | packet_loss.Run
Rows = dict[Run, report.Row]


def between(kind: type[int] | type[float], minimum: float, maximum: float) -> Callable[[str], float]:
    """Returns an argparse type for a number in this range."""

    def number(text: str) -> float:
        value = kind(text)
        if not minimum <= value <= maximum:
            raise argparse.ArgumentTypeError(f"must be between {minimum} and {maximum}")
        return value

    return number


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=between(int, 1, 64), default=16, help="concurrent tasks [default: %(default)s]")
    parser.add_argument("--keys", type=between(int, 1, 64), default=4, help="locks in the contended workload [default: %(default)s]")
    parser.add_argument("--secs", type=between(float, 0.1, 30), help="seconds per workload and round [default: 1, or 0.3 with --callers]")
    parser.add_argument("--rounds", type=between(int, 1, 1000), help="rounds [default: 5, 15 with --callers, or 1 with both --sale and --only]")
    parser.add_argument("--only", metavar="TEXT", action="append", help="instead of the published runs, select all whose name contains this; can be repeated")
    benchmark = parser.add_mutually_exclusive_group()
    benchmark.add_argument("--callers", action="store_true", help="benchmark each SDK with 1, 16 and 64 callers on their own keys instead")
    benchmark.add_argument("--sale", action="store_true", help="benchmark the sales instead, which have fixed sizes")
    benchmark.add_argument("--features", action="store_true", help="benchmark single features in Node.js instead, on loopback and with a delay")
    benchmark.add_argument("--network", action="store_true", help="benchmark clusters on a network with delay and packet loss instead; requires root")
    parser.add_argument("--list", action="store_true", help="print the names of all runs, and exit")
    parser.add_argument("--results", metavar="FILE", type=Path, help="append each result to this file, and skip the runs that it already has [default: a new file]")
    parser.add_argument("--redraw", action="store_true", help="measure nothing, and report from --results; repeat the other options of the measurement")
    parser.add_argument("--json", action="store_true", help="print JSON instead of the tables")
    parser.add_argument("--plot", metavar="FILE", type=Path, help="write an SVG plot of the first table")
    parser.add_argument("--quick", action="store_true", help="smoke test; the results are meaningless")
    arguments = parser.parse_args()
    if arguments.plot and not arguments.plot.absolute().parent.is_dir():
        parser.error(f"--plot: directory does not exist: {arguments.plot.parent}")
    for option, path in ("--plot", arguments.plot), ("--results", arguments.results):
        if path and path.is_dir():
            parser.error(f"{option}: expected a file, but this is a directory: {path}")
    if arguments.redraw and not (arguments.results and arguments.results.is_file()):
        parser.error("--redraw requires an existing --results file")
    secs, rounds = (0.3, 15) if arguments.callers else (1.0, 5)
    arguments.secs = 0.1 if arguments.quick else arguments.secs or secs
    arguments.rounds = arguments.rounds or (1 if arguments.quick or (arguments.sale and arguments.only) else rounds)
    arguments.results = arguments.results or RESULTS / time.strftime(f"%Y%m%d-%H%M%S-{os.getpid()}.jsonl")
    return arguments


def settings(arguments: argparse.Namespace) -> dict[str, object]:
    """The options that all results in one file must share."""
    return {name: getattr(arguments, name) for name in ("tasks", "keys", "secs", "quick")}


def load(rows: Rows, arguments: argparse.Namespace) -> None:
    named = {str(run): row for run, row in rows.items()}
    for record in map(json.loads, arguments.results.read_text().splitlines()):
        if record["settings"] != settings(arguments):
            raise SystemExit(f"{arguments.results} was measured with other options: {record['settings']}")
        if row := named.get(record["run"]):
            row.samples[record["round"]] = Sample(**record["sample"])


@contextlib.contextmanager
def prepare(runs: list[Run], arguments: argparse.Namespace) -> Iterator[dict[Run, Callable[[], Sample | None]]]:
    """Starts the servers that the runs share. Yields the function that measures each run, if its programs are installed."""
    contenders = [run for run in runs if isinstance(run, clients.Contender | callers.Run)]
    singles = [run for run in runs if isinstance(run, features.Run)]
    for language in sorted(({each.language for each in contenders} | {"Node" for _ in singles}) - clients.WORKERS.keys()):
        print(f"skipping {language} clients: install {clients.TOOLCHAINS[language]}, and run cargo xtask compare", file=sys.stderr)
    contenders = [each for each in contenders if each.language in clients.WORKERS]
    singles = singles if "Node" in clients.WORKERS else []
    systems = {each.system for each in contenders}.union(*(run.systems for run in singles))
    batches = [run for run in runs if isinstance(run, batch_sale.Run)]
    missing = {run: run.missing() for run in runs if isinstance(run, packet_loss.Run)}
    for need in sorted(set(filter(None, missing.values()))):
        print(f"skipping the runs that require {need}", file=sys.stderr)
    sizes = arguments.tasks, arguments.keys, arguments.secs, arguments.quick
    with servers.start([batch_sale.DATABASE] if batches else sorted(systems)) as addresses, contextlib.ExitStack() as workers:
        started = [(run, addresses[run.system]) for run in contenders if run.system in addresses]
        yield {
            **{run: partial(run.measure, address, *sizes) for run, address in started if isinstance(run, clients.Contender)},
            **{run: callers.Rounds(run, address, arguments.secs, arguments.quick, workers) for run, address in started if isinstance(run, callers.Run)},
            **{run: partial(run.measure, addresses, arguments.secs) for run in singles if addresses.keys() >= set(run.systems)},
            **{run: partial(batch_sale.measure, run, addresses[batch_sale.DATABASE], arguments.quick) for run in batches if addresses},
            **{run: partial(sale.measure, run, arguments.quick) for run in runs if isinstance(run, sale.Run)},
            **{run: partial(run.measure, arguments.quick) for run, need in missing.items() if not need},
        }


def measure(rows: Rows, arguments: argparse.Namespace) -> list[str]:
    """Measures the missing rounds, and saves each result at once. Returns a message for each run that failed."""
    failures: list[str] = []
    arguments.results.parent.mkdir(parents=True, exist_ok=True)
    print(f"saving results to {arguments.results}", file=sys.stderr)
    with arguments.results.open("a") as file, prepare(list(rows), arguments) as runs:
        for number in range(1, arguments.rounds + 1):
            # Every second round is reversed, so that no system always runs before its competitor.
            for run in runs if number % 2 else reversed(runs):
                if number in rows[run].samples:
                    continue
                name, start = f"round {number} of {arguments.rounds}: {run}", time.monotonic()
                try:
                    sample = runs[run]()
                except (Exception, SystemExit) as error:
                    # A failed server or seller exits with a message, and an interruption with a number.
                    if isinstance(error, SystemExit) and isinstance(error.code, int):
                        raise
                    failures.append(f"{name} failed: {error}")
                    print(failures[-1], file=sys.stderr)
                    continue
                if sample:
                    rows[run].samples[number] = sample
                    record = {"run": str(run), "round": number, "settings": settings(arguments), "sample": dataclasses.asdict(sample)}
                    print(json.dumps(record), file=file, flush=True)
                    print(f"{name} ({time.monotonic() - start:.1f} s)", file=sys.stderr)
    return failures


def to_json(run: Run, row: report.Row) -> dict[str, object]:
    """The timeline is that of the first round. Only the batched sale has several kinds of violations, and lists them."""
    medians, samples = row.medians(), list(row.samples.values())
    in_secs = {name.removesuffix("ms") + "secs": value / 1000 for name, value in medians.items() if name.startswith("longest")}
    violations = row.violations() if isinstance(run, batch_sale.Run) else sum(sample.overlaps for sample in samples)
    return {**dataclasses.asdict(run), **medians, **in_secs, "timeline": samples[0].timeline, "errors": row.errors(), "violations": violations}


def show(rows: Rows, arguments: argparse.Namespace) -> None:
    tables = report.tables(list(rows.values()))
    versions = sorted({version for row in rows.values() for sample in row.samples.values() for version in sample.versions})
    if arguments.json:
        named = {str(run): to_json(run, row) for run, row in rows.items()}
        print(json.dumps(named if arguments.sale or arguments.network or arguments.features else {"versions": versions, "rows": list(named.values())}))
    else:
        rounds = max(max(row.samples) for row in rows.values())
        print(*(report.markdown(table, rounds) for table in tables), sep="\n\n")
        if versions:
            print(f"\nVersions: {'; '.join(versions)}.")
    if arguments.plot:
        arguments.plot.write_text(plot.draw(tables[0]), encoding="utf-8")


def main() -> int:
    arguments = parse_arguments()
    for interruption in (signal.SIGINT, signal.SIGTERM):
        # Raise an exception, so that the servers are stopped.
        signal.signal(interruption, lambda number, _: sys.exit(128 + number))
    runs: list[Run] = [*batch_sale.RUNS, *sale.RUNS] if arguments.sale else [*packet_loss.RUNS] if arguments.network else [*clients.CONTENDERS]
    runs = [*features.RUNS] if arguments.features else [*callers.RUNS] if arguments.callers else runs
    if arguments.list:
        print(*(f"{run}{' (published)' * run.is_published}" for run in runs), sep="\n")
        return 0
    runs = [run for run in runs if (any(text in str(run) for text in arguments.only) if arguments.only else run.is_published)]
    status_without_runs = 1 if arguments.sale else 2
    if not runs:
        print("no run matches --only: see --list", file=sys.stderr)
        return status_without_runs

    rows = {run: run.row(arguments.tasks, arguments.keys) if isinstance(run, clients.Contender) else run.row() for run in runs}
    if arguments.results.exists():
        load(rows, arguments)
    failures = [] if arguments.redraw else measure(rows, arguments)
    rows = {run: row for run, row in rows.items() if row.samples}
    if not rows:
        print("none of the selected runs has a result", file=sys.stderr)
        return 1 if failures else status_without_runs
    show(rows, arguments)

    failures += [f"{run}: {violation}" for run, row in rows.items() for violation in row.violations()]
    if not arguments.quick and all(run in rows for run in batch_sale.GAIN_RUNS):
        failures += batch_sale.check_gain(*(rows[run] for run in batch_sale.GAIN_RUNS))
    for failure in failures:
        print(failure, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
