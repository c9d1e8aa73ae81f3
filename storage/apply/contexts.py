"""Find the transaction contexts (application metadata) that an erasure must erase too.

A context is erased once all contents that its transaction wrote are erased. Deterministic, like all of apply.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stele.format.limits import TRANSACTION_ROWS_ASSURED, TRANSACTION_ROWS_MAX
from stele.format.names import table_name
from stele.rules.contexts import is_content
from stele.rules.system import CONTEXTS_TABLE, kind_of_id
from storage import rows
from storage.apply.retention_checks import contents_kept
from storage.apply.system_facts import Row as Row
from storage.apply.system_facts import revision_row
from storage.apply.transition import Transition
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState

_STRIDE = 1_000_003
"""A prime above the size of any block, so that its multiples reach each leaf once."""

_ROWS_PER_COST = TRANSACTION_ROWS_MAX // TRANSACTION_ROWS_ASSURED
"""So many rows of a block count as one in an entry's budget, which must cover a largest block."""


def ended_contexts(
    state: LedgerState, transition: Transition, chosen: Sequence[Row]
) -> Iterator[tuple[str, Row]]:
    """Yield key and row of each transaction context to erase with the revisions `chosen`.

    Omits contexts that a retention or hold protects. Stops early if the Raft entry has used up its read
    budget, so the caller must check that budget afterwards.
    """
    table = state.tables.get(CONTEXTS_TABLE)
    if table is None or not table.entry.system:
        return
    going = {row_key for row_key, _ in chosen}
    for key in dict.fromkeys(rows.decode_revision(row).tx.hex() for _, row in chosen):
        current = transition.current(table, table.current_prefix + key.encode())
        if current is None or current.op == rows.CURRENT_ERASED:
            continue
        row_key, row = revision_row(state, transition, table.id, key, current.seq, current.leaf_index)
        if row_key in going or _has_other_contents(state, transition, current.seq, going):
            continue
        if not contents_kept(
            state, transition, key, table.id, table.number, [rows.decode_revision(row)], None, going
        ):
            yield key, (row_key, row)


def _has_other_contents(state: LedgerState, transition: Transition, seq: int, going: set[bytes]) -> bool:
    counts_position = transition.legacy.position_keeps_context
    block, is_legacy = transition.block(state, seq), transition.legacy.has_small_transactions
    count = len(block.leaf_ends)
    # Documents tend to be erased in the order of their leaves. A scattered search soon finds one left.
    for step in range(count):
        index = step if is_legacy else (state.size + step * _STRIDE) % count
        leaf = decode_leaf(block.leaf(index))
        table = state.tables[table_name(leaf.table)]
        if not is_content(leaf.table, leaf.key, leaf.op, counts_position=counts_position):
            continue
        if kind_of_id(leaf.table, table.definition):
            continue
        row_key, row = revision_row(state, transition, leaf.table, leaf.key, seq, index)
        if row_key not in going:  # The erasure has counted its own rows.
            transition.erasure_rows_left -= is_legacy or step % _ROWS_PER_COST == 0
            transition.erasure_size_bytes_left -= len(row)
            if transition.erasure_rows_left < 0 or rows.decode_revision(row).erased_by is None:
                return True
    return False
