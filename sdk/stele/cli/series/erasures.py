"""`stele erasure subject --series`: erase one person's documents in every ledger of a series."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from stele.cli.options.connection import Output
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series.option import Periods
from stele.cli.terminal.output import Item, Printer, item_of
from stele.period.receipts import PERIOD_COLUMN, with_period


class _Collector(Printer):
    """Keeps the items of all periods, so that they form one table or JSON array."""

    def __init__(self) -> None:
        super().__init__("table")
        self.period = ""
        self.found: list[Item] = []
        self.columns: Sequence[str] = ()

    def items(self, found: Iterable[Item | msgspec.Struct], columns: Sequence[str]) -> None:
        self.columns = columns
        for each in found:
            self.found.append(
                with_period(self.period, item_of(each) if isinstance(each, msgspec.Struct) else each)
            )


@dataclass(frozen=True, kw_only=True)
class _Collected(Output):
    collector: _Collector

    def printer(self, *, signed: bool = False) -> Printer:
        return self.collector


def erase_in_periods(
    periods: Periods, erase: Callable[[str, Path | None, Output], int], folder: Path | None, output: Output
) -> int:
    """Call `erase` for each period of a series, and return the exit code.

    `folder` gets an erasure list for each period with a match.
    """
    if folder is not None and folder.exists() and not folder.is_dir():
        raise UsageError(f"with --series, --list-file names a folder, and {folder} is a file")
    collector, codes = _Collector(), set()
    for name in periods.names:
        complain(f"{name}:")
        collector.period = name
        with periods.attempt(name):
            codes.add(
                erase(name, folder / f"{name}.json" if folder else None, _Collected(collector=collector))
            )
    output.printer().items(collector.found, (PERIOD_COLUMN, *collector.columns))
    worst = next((code for code in (Exit.ERROR, Exit.KEPT, Exit.OK) if code in codes), Exit.NOT_FOUND)
    return periods.finish() or worst
