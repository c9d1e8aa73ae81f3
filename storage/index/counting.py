"""Counts the entries in ranges of an index as of a recent block, without reading documents."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice

from stele.format.index_keys import Range
from storage import keys
from storage.database.disk import FrozenRows
from storage.index import change_log
from storage.index.definition import Index

ENTRIES_AT_ONCE = 128


def entry_counts(rows: FrozenRows, index: Index, ranges: Sequence[Range], seq: int) -> Iterator[int | None]:
    """Yield numbers that add up to the entries in sorted, disjoint `ranges` as of block `seq`.

    The index's change log must reach back to `seq`. None means that an erasure has made the count unknown.
    Each step is short, and others may read `rows` between steps.
    """
    yield from _reverted_changes(rows, index, ranges, seq)
    for low, high in ranges:
        start, end = index.prefix + low, index.prefix + high if high else keys.end_of(index.prefix)
        while len(found := [*islice(rows.scan(start, end), ENTRIES_AT_ONCE)]) == ENTRIES_AT_ONCE:
            yield len(found)
            start = found[-1][0] + b"\0"
        yield len(found)


def _reverted_changes(
    rows: FrozenRows, index: Index, ranges: Sequence[Range], seq: int
) -> Iterator[int | None]:
    """For each block after `seq`: the entries that left the ranges, less those that entered them."""
    lows = [each.low for each in ranges]

    def is_inside(values: bytes) -> bool:
        at = bisect_right(lows, values)
        return bool(values and at) and ranges[at - 1].has(values)

    start = keys.index_changes(index.ledger, index.table, seq + 1)
    end = keys.end_of(keys.index_changes_of_table(index.ledger, index.table))
    while (stored := next(rows.scan(start, end), None)) is not None:
        start, block = stored[0] + b"\0", change_log.decode(stored[1])
        place, difference = block.indexes.index(index.number), 0
        for each in block.documents:
            before, after = each.before[place], each.after[place]
            if before is None or after is None:
                yield None
                return
            difference += is_inside(before) - is_inside(after)
        yield difference
