"""Summarizes the rounds of each run, and formats them as Markdown tables."""

import math
import statistics
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from results import Sample


class Column(NamedTuple):
    #: A key of `Sample.figures`.
    figure: str
    title: str
    has_ratio: bool = False


@dataclass(frozen=True)
class Table:
    title: str
    fencing_title: str
    columns: tuple[Column, ...]
    #: The two figures that the chart shows.
    plotted: tuple[Column, Column]


class Spread(NamedTuple):
    median: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        return cls(statistics.median(values), min(values), max(values))

    def __str__(self) -> str:
        return f"{number(self.median)} ({number(self.low)}–{number(self.high)})"


@dataclass
class Row:
    table: Table
    #: Ratios compare only the rows of one group that have the same number of waiters. It names the durability class.
    group: str
    label: str
    #: 0 if it differs between the columns.
    waiters: int
    fencing: str
    #: By round. A round is missing if its run failed.
    samples: dict[int, Sample] = field(default_factory=dict)

    @property
    def is_ours(self) -> bool:
        return self.label.startswith("Ticketing")

    def spread(self, figure: str) -> Spread:
        return Spread.of([sample.figures[figure] for sample in self.samples.values()])

    def medians(self) -> dict[str, float]:
        return {figure: self.spread(figure).median for figure in next(iter(self.samples.values())).figures}

    def errors(self) -> Counter[str]:
        return sum((Counter(sample.errors) for sample in self.samples.values()), Counter())

    def violations(self) -> list[str]:
        return [violation for sample in self.samples.values() for violation in sample.violations]


def number(value: float) -> str:
    """Rounds to three significant digits, and to at most two decimals."""
    rounded = float(f"{value:.3g}")
    decimals = 0 if rounded >= 100 or isinstance(value, int) else 1 if rounded >= 10 else 2
    return f"{rounded:,.{decimals}f}"


def ratio(dividend: Row, divisor: Row, figure: str) -> Spread | None:
    """Divides within each round, so that a change in the machine's speed affects both sides."""
    rounds = dividend.samples.keys() & divisor.samples.keys()
    pairs = [(dividend.samples[each].figures[figure], divisor.samples[each].figures[figure]) for each in rounds]
    return Spread.of([above / below if below else math.inf for above, below in pairs]) if pairs else None


def tables(rows: list[Row]) -> list[list[Row]]:
    return [[row for row in rows if row.table == table] for table in dict.fromkeys(row.table for row in rows)]


def markdown(rows: list[Row], rounds: int) -> str:
    """Formats the rows of one table. Notes below it list missing rounds, errors and violations."""
    table = rows[0].table
    titles = [title for column in table.columns for title in [column.title, *["Ratio"] * column.has_ratio]]
    titles = ["Waiters", *titles] if rows[0].waiters else titles
    lines = [["Class", "Lock", table.fencing_title, *titles], ["---"] * 3 + ["--:"] * len(titles)]
    # If a group has several of our rows, the first is the baseline.
    ours = {(row.group, row.waiters): row for row in reversed(rows) if row.is_ours}
    notes, previous_group = "", ""
    for row in rows:
        cells = ["" if row.group == previous_group else row.group, f"**{row.label}**" if row.is_ours else row.label, row.fencing]
        waiters = [f"{row.waiters:,}"] if row.waiters else []
        cells += waiters
        previous_group = row.group
        baseline = None if row.is_ours else ours.get((row.group, row.waiters))
        for column in table.columns:
            cells.append(str(row.spread(column.figure)))
            if column.has_ratio:
                cells.append(str(ratio(baseline, row, column.figure) or "") if baseline else "")
        lines.append(cells)
        problems = [f"{count:,} `{kind}` errors" for kind, count in row.errors().items()] + [f"FAILED: {each}" for each in row.violations()]
        if len(row.samples) < rounds:
            problems.append(f"only {len(row.samples)} of {rounds} rounds completed")
        if problems:
            name = ", ".join([row.group, row.label, *(f"{count} waiters" for count in waiters)])
            notes += f"\n- {name}: {'; '.join(problems)}."
    body = "\n".join(f"| {' | '.join(cells)} |" for cells in lines)
    return f"{table.title}. {caption(rounds)}:\n\n{body}\n{notes}".rstrip()


def caption(rounds: int) -> str:
    return f"Medians of {rounds} rounds, with their ranges" if rounds > 1 else "One round only"
