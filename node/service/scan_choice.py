"""Decides whether a scan of a table costs less than reading ranges of an index.

Costs are in documents of a scan.
"""

from __future__ import annotations

from itertools import pairwise

from node.ledger.reads import Reads
from node.query.pages import WeighRanges
from storage import limits
from storage.database.cache_sizes import CacheSizes
from storage.index.reading import IndexRange
from storage.view import View

LOOKUP_COST = 3
"""The cost of looking up a document in a cached RocksDB block, where scanning a document costs 1."""

JUMP_COST = 16
"""The extra cost of a lookup in an uncached RocksDB block, where scanning a document costs 1."""


async def prefers_scan(reads: Reads, view: View, wanted: WeighRanges, cache_sizes: CacheSizes) -> bool:
    """Whether scanning the table is cheaper than reading the index ranges in `wanted`.

    Counts index entries only until their cost exceeds that of the scan.
    """
    use = view.table_use(wanted.table)
    cost_left = (use.documents + use.revisions) // 2  # A scan only skips a row that is not live.
    jump_cost = JUMP_COST if use.size_bytes > cache_sizes.blocks_size_bytes // 2 else 0
    after = wanted.place
    for low, high in wanted.ranges:
        while True:
            async with reads.slice():
                entries = view.index_entries(wanted.table, wanted.index, IndexRange(low, high, after))
            # Keys that follow the index, as those of a log follow its times, are in the same blocks.
            descents = sum([key < before for (_, before), (_, key) in pairwise(entries)])
            jumps = 2 * min(descents, len(entries) - descents)
            cost_left -= LOOKUP_COST * len(entries) + jump_cost * jumps
            if cost_left < 0:
                return True
            if len(entries) < limits.SCAN_LIMIT_MAX:
                break
            after = entries[-1][0]
        after = b""
    return False
