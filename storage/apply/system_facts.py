"""Database lookups that decide if attachments and transaction metadata may be erased (stele.rules)."""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import dataclass

from stele.format.block import parse_header
from stele.format.names import table_name, table_number
from stele.rules.erasure import Protection
from stele.rules.system import Owner, kind_of_id
from stele.rules.table import Table
from storage import keys, rows
from storage.apply.transition import Transition
from storage.errors import InvariantBroken
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState

Row = tuple[bytes, bytes]


@dataclass
class StoredFacts:
    """Looks up the facts that decide whether an attachment or a transaction's metadata may be erased.

    Answers are as of just before block `seq`: later erasures, which rows from an import or snapshot already
    show, are ignored. `going` has the keys of rows that count as erased already.
    """

    state: LedgerState
    transition: Transition
    seq: int
    protection: Callable[[str], Protection]
    going: Container[bytes] = ()

    def newest(self, table_id: str) -> Table | None:
        table = self.state.tables.get(table_name(table_id))
        return None if table is None else table.definition

    def owners(self, table_id: str, key: str) -> list[Owner] | None:
        written = self._written(table_id, key)
        if written is None:
            return None
        block = self.transition.block(self.state, written.seq)
        at_us = parse_header(block.header).at_us
        return [
            Owner(leaf.table, leaf.key, leaf.version, written.seq, index, at_us)
            for index, leaf in enumerate(map(decode_leaf, block.leaves))
            if kind_of_id(leaf.table, self.newest(leaf.table)) is None
        ]

    def is_live(self, table_id: str, key: str) -> bool:
        written = self._written(table_id, key)
        return written is not None and not self._is_erased(table_id, key, written.seq, written.leaf_index)

    def is_erased(self, owner: Owner) -> bool:
        return self._is_erased(owner.table_id, owner.key, owner.seq, owner.leaf_index)

    def _written(self, table_id: str, key: str) -> rows.Current | None:
        table = self.state.tables[table_name(table_id)]
        current = self.transition.current(table, table.current_prefix + key.encode())
        return current if current is not None and current.seq < self.seq else None

    def _is_erased(self, table_id: str, key: str, seq: int, index: int) -> bool:
        row_key, row = revision_row(self.state, self.transition, table_id, key, seq, index)
        erased_by = rows.decode_revision(row).erased_by
        return row_key in self.going or (erased_by is not None and erased_by < self.seq)


def revision_row(
    state: LedgerState, transition: Transition, table_id: str, key: str, seq: int, index: int
) -> Row:
    """The key and the row of a revision that must exist."""
    stem = keys.revisions_of_table(state.number, table_number(table_id)) + key.encode() + b"\0"
    row_key = stem + keys.revision_suffix(seq, index)
    row = transition.revision(row_key)
    if row is None:
        raise InvariantBroken(f"ledger {state.number}: revision {index} of block {seq} is missing")
    return row_key, row
