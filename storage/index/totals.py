"""Count and sum of a range of a provable index, as of a recent block."""

from __future__ import annotations

from collections.abc import Callable

from stele.format.index_keys import Range
from stele.rules.index_layout import Document
from storage import keys, limits
from storage.database.disk import Rows
from storage.index import change_log
from storage.index.definition import Index
from storage.index.reading import described
from storage.ledger_state import TableState

PayloadAt = Callable[[str, int], bytes]
"""Returns a document as of a block; empty if it is absent or erased."""


def total_as_of(
    disk: Rows, table: TableState, index: Index, wanted: Range, seq: int, payload_at: PayloadAt
) -> tuple[int, int] | None:
    """The (count, sum) of an index range as of block `seq`; None if later changes cannot be reverted."""
    if index.tree is None or index.provable is None or described(table, index, seq).state != "ready":
        return None
    changed = set[str]() if table.last_seq <= seq else _changed(disk, table, index, wanted, seq)
    if changed is None:
        return None
    (count, units), size_bytes = index.tree.total(*wanted), 0
    for key in changed:
        for sign, payload in ((1, payload_at(key, seq)), (-1, payload_at(key, table.last_seq))):
            if (size_bytes := size_bytes + len(payload)) > limits.SCAN_SIZE_BYTES_MAX:
                return None
            if payload:
                place, amount = index.provable.entry(key, Document(payload))
                if wanted.has(place):
                    count, units = count + sign, units + sign * amount
    return count, units


def _changed(disk: Rows, table: TableState, index: Index, wanted: Range, seq: int) -> set[str] | None:
    """The documents that may have changed in the range after block `seq`; None if there are too many."""
    end, found = keys.end_of(keys.index_changes_of_table(index.ledger, index.table)), set[str]()
    for _, stored in disk.scan(keys.index_changes(index.ledger, index.table, seq + 1), end):
        row = change_log.decode(stored)
        if table.index_log.changes_total - row.bounds.changes_total > limits.INDEX_TOTAL_CHANGES_MAX:
            return None
        at = row.indexes.index(index.number)
        for each in row.documents:
            entries = each.before[at], each.after[at]
            if any(values is None or (values and wanted.has(values)) for values in entries):
                found.add(each.key)
    return found
