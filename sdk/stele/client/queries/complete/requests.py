"""Choose the proofs to request after a trial: a run of the query on the data proved so far."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import starmap
from typing import NamedTuple

from stele.complete.statement import IndexName
from stele.complete.trial import EVERYTHING, Trial
from stele.format.index_keys import Range
from stele.query.plan.index_entries import in_tree
from stele.query.plan.provable_table import IndexRead
from stele.verify.limits import RANGES_MAX
from stele.verify.range_shape import KeyRange, RangeRequest

FIRST_ROWS = 100
"""The row limit of the first proof request for a query without LIMIT.

It is small because MIN and EXISTS need few rows, and a short answer needs no stream.
"""

FIRST_SCANNED_ROWS = 1_001
"""The row limit of a table scan's first proof request.

A smaller table arrives whole, so its rows can be sorted by key, as in a scan on the server.
"""

LIMITED_ROWS_MAX = 10_000
"""The largest row limit in a proof request. A query that needs more rows requests its ranges whole."""

_GROWTH = 4


class Wanted(NamedTuple):
    table: str
    index_name: str
    request: RangeRequest


class Requests:
    """Builds a query's proof requests. Per index, at most: one for rows, one for totals, one per GROUP BY."""

    def __init__(self) -> None:
        self._limits: dict[IndexName, int] = {}

    def after(self, trial: Trial, *, whole: bool) -> list[Wanted]:
        """Return the proof requests for all data that a trial run of the query tried to read.

        With `whole`, request all rows of the indexes that it used.
        """
        if whole:
            everything = RangeRequest(_in_hex([EVERYTHING]), rows=True)
            names = [*trial.totals, *[name for name, _ in trial.subtotals], *trial.reads]
            found = [Wanted(*name, everything) for name in dict.fromkeys(names)]
        else:
            found = [Wanted(*name, RangeRequest(_in_hex(each))) for name, each in trial.totals.items()]
            found += [
                Wanted(*name, RangeRequest(_in_hex(each), group_fields=fields))
                for (name, fields), each in trial.subtotals.items()
            ]
            found += [Wanted(*name, self._of_rows(trial, name, each)) for name, each in trial.reads.items()]
        # The head of a proof confirms the entry of a table that is not read, and gives keys their block.
        confirmed = {each.table for each in found} | {table for table, _ in trial.keys if found}
        for table, indexes in trial.statement.indexes.items():
            if indexes and table not in confirmed:
                found.append(Wanted(table, indexes[0].name, RangeRequest(())))
        return found

    def _of_rows(self, trial: Trial, name: IndexName, reads: list[IndexRead]) -> RangeRequest:
        first = reads[0]
        if all(each == first for each in reads):
            limit = self._limits[name] = max(self._limits.get(name, 0), _rows_needed(trial, name, first))
            bounded = limit if limit <= LIMITED_ROWS_MAX else None
            return RangeRequest(_in_hex(first.ranges), rows=True, descending=first.descending, limit=bounded)
        ranges = in_tree([one for each in reads for one in each.ranges])
        if len(ranges) > RANGES_MAX:
            ranges = [Range(ranges[0].low, ranges[-1].high)]
        return RangeRequest(_in_hex(ranges), rows=True)


def _rows_needed(trial: Trial, name: IndexName, read: IndexRead) -> int:
    """Estimate how many rows to request from an index. The estimate grows after it was too low."""
    statement, table = trial.statement, name[0]
    if table in trial.scanned and table in statement.in_key_order:
        return LIMITED_ROWS_MAX + 1
    if name in trial.exhausted:
        return _GROWTH * trial.exhausted[name] if statement.is_page else LIMITED_ROWS_MAX + 1
    if read.limit is not None:
        return read.limit
    if statement.is_page:
        return statement.page_end(trial.parameters) + 1
    return FIRST_SCANNED_ROWS if table in trial.scanned else FIRST_ROWS


def _in_hex(ranges: Iterable[Range]) -> tuple[KeyRange, ...]:
    return tuple(starmap(KeyRange.of, ranges))
