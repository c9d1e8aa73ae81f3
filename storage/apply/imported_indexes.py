"""Indexes of an import: built at its end, or ahead of it, so that no write waits for them."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from stele.rules.table import TableEntry
from storage.apply.catalogue import begin_indexes, end_indexes
from storage.apply.index_building import redeclare
from storage.apply.index_writes import TableChange, changes_of
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.index.definition import BEGUN, RESTORING
from storage.ledger_state import LedgerState
from storage.outcomes import Refused


def index_ahead(state: LedgerState, transition: Transition) -> None:
    """Begin all indexes now. Later imported blocks maintain them."""
    transition.change_row(state, indexes_ahead=True)
    for table in state.tables.values():
        if table.indexes:
            begin_indexes(state, transition, table)


def take_entry(state: LedgerState, transition: Transition, seq: int, entry: TableEntry) -> None:
    """Take an imported entry of a table. Indexes that are built ahead begin, end and change with it."""
    before = state.tables.get(entry.name)
    indexes = [] if before is None else list(before.indexes.values())
    declared = None if before is None else before.entry.declaration
    table = transition.take_entry(state, seq, entry)
    if state.row.indexes_ahead:
        end_indexes(state, transition, table, indexes)
        if any(each.is_kept for each in table.indexes.values()):
            begin_indexes(state, transition, table)
        redeclare(state, transition, table, declared)


def imported_changes(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> list[TableChange]:
    """As `changes_of`. Indexes are built again if they forbid the block: one has failed at its origin."""
    if not state.indexed:
        return []
    # A revision that is imported without its content has no entries.
    visible = [each if each.payload else replace(each, op="delete") for each in operations]
    changes = changes_of(state, transition, visible)
    if not isinstance(changes, Refused):
        return changes
    for name in dict.fromkeys([each.table for each in operations]):
        for index in state.tables[name].kept_indexes:
            transition.indexes.forget(index, BEGUN)
    return []


def finish_indexes(state: LedgerState, transition: Transition) -> None:
    """Build the indexes that are not ready at the end of an import. Writes wait for the unique ones."""
    for table in state.tables.values():
        for each in table.indexes.values():
            if each.progress.state == "failed":  # Its duplicates may be gone by now.
                transition.indexes.set_progress(each, BEGUN)
            must_wait = each.definition.unique and not transition.legacy.writes_before_unique_rebuild
            if must_wait and each.progress.state != "ready":
                transition.indexes.set_progress(each, replace(each.progress, detail=RESTORING.detail))
        if table.indexes:
            begin_indexes(state, transition, table)
