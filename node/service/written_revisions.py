"""Reads the revisions of a table that were written in a period, for `history()`.

Revisions are stored by key, so the journal tells which documents to read. If searching the journal would cost
more than a part of a scan, the table is scanned instead.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import islice
from typing import NamedTuple

from node import limits
from node.service.journal_changes import is_listed
from node.service.views import Views
from stele.format.block import parse_header
from stele.format.limits import INTEGER_MAX
from stele.format.names import table_name
from stele.query.plan.past import Period
from storage.journal.blocks import Journal, decode_leaf
from storage.view import Revision, RevisionPlace, View

SEARCH_COST_MIN = 32
SEARCH_COST_MAX = 100_000
SCANNED_PER_COST = 4
"""A search gives up at SEARCH_COST_MIN, plus 1 for this many revisions of the table.

A block costs 1, and so does each revision of the table in it.
"""

LEAVES_PER_COST = 64
"""How many leaves of other tables are skipped for a cost of 1."""

COST_AT_ONCE = 256
"""The cost of a search between two turns of other work."""


class Written(NamedTuple):
    """The revisions of `table` in `blocks`. `keys` are their documents' keys in order, if they are known."""

    view: View
    table: str
    blocks: range
    keys: list[str] | None

    def page(
        self, since: int, after: RevisionPlace | None, rows: int
    ) -> tuple[list[Revision], RevisionPlace | None]:
        """As `View.revisions`, without the revisions of other blocks."""
        since, size_left_bytes = max(since, self.blocks.start - 1), limits.QUERY_PAGE_SIZE_BYTES
        found: list[Revision] = []
        first = bisect_left(self.keys, after.key) if self.keys and after else 0
        for key in [None] if self.keys is None else islice(self.keys, first, None):
            own, after = self.view.revisions(
                self.table, since, after, rows - len(found), size_left_bytes, key
            )
            found += own
            size_left_bytes -= sum(len(each.payload) for each in own)
            if key is not None and after is None and (len(found) >= rows or size_left_bytes <= 0):
                after = RevisionPlace(key, own[-1].seq, own[-1].leaf_index)
            if after is not None:
                break
        return [each for each in found if each.seq in self.blocks], after


async def written_in(views: Views, view: View, table: str, period: Period, since: int) -> Written:
    """Find the revisions of the table with the id `table` that a history from block `since` on may need."""
    ledger, now = views.store.ledger(view.ledger), views.store.view(view.ledger)
    info = now.table(table_name(table))
    # After a correction of the clock, times do not ascend with the blocks.
    if (
        ledger is None
        or ledger.corrections
        or info is None
        or info.id != table
        or info.entry.system
        or not is_listed(info.name)
    ):
        return Written(view, table, range(view.seq + 1), None)
    journal = views.store.journal(view.ledger)
    first = max(period.first_seq, info.created_seq, _next_seq(journal, period.first_us - 1))
    last = min(period.last_seq, info.last_seq, view.seq, _next_seq(journal, period.last_us) - 1)
    if first > last:
        return Written(view, table, range(0), [])
    search = _Search(journal, table, first, period.newest, since)
    cost_max = min(SEARCH_COST_MIN + now.table_use(info.name).revisions // SCANNED_PER_COST, SEARCH_COST_MAX)
    seq = last
    while seq >= search.first and search.cost + (not search.wanted) * (seq - search.first) <= cost_max:
        async with views.reads.slice():
            turn_cost = min(search.cost + COST_AT_ONCE, cost_max)
            while seq >= search.first and search.cost <= turn_cost:
                search.read(seq)
                seq -= 1
    keys = sorted(search.keys) if seq < search.first and search.cost <= cost_max else None
    return Written(views.store.view(view.ledger, last), table, range(search.first, last + 1), keys)


class _Search:
    """Collects keys from the newest block down to `first`, which rises once `wanted` revisions are found."""

    def __init__(self, journal: Journal, table: str, first: int, wanted: int | None, since: int) -> None:
        self._journal, self._table, self._since = journal, table, since
        self.first, self.wanted, self.cost = first, wanted or 0, 0
        self.keys: set[str] = set()

    def read(self, seq: int) -> None:
        block, name = self._journal.block(seq), self._table.encode()
        leaves = [decode_leaf(block.leaves[at]) for at, end in enumerate(block.leaf_ends) if name in end]
        keys = [each.key for each in leaves if each.table == self._table]
        self.keys.update(keys)
        self.cost += 1 + len(leaves) + len(block.leaf_ends) // LEAVES_PER_COST
        if self.wanted and seq > self._since:
            self.wanted = max(0, self.wanted - len(keys))
            if not self.wanted:  # Earlier blocks with the same time tie in an order by time.
                self.first = max(self.first, _next_seq(self._journal, parse_header(block.header).at_us - 1))


def _next_seq(journal: Journal, time_us: int) -> int:
    """The first block after a time."""
    if not 0 <= time_us < INTEGER_MAX - 1:  # An open bound needs no search.
        return 0 if time_us < 0 else journal.size
    seq = journal.seq_at(time_us)
    return 0 if seq is None else seq + 1
