"""Build an imported ledger's indexes: when the import ends, or during it so that no write must wait."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from stele.rules.provable import root_key
from stele.rules.table import TableEntry
from storage.apply.catalogue import begin_indexes, end_indexes
from storage.apply.index_building import redeclare
from storage.apply.index_roots import root_document, root_keys
from storage.apply.index_writes import TableChange, changes_of
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.index.definition import BEGUN, RESTORING
from storage.ledger_state import LedgerState
from storage.outcomes import Refused


def index_ahead(state: LedgerState, transition: Transition) -> None:
    """Start building all indexes before the import ends. Later imported blocks keep them up to date."""
    transition.change_row(state, indexes_ahead=True)
    for table in state.tables.values():
        if table.indexes:
            begin_indexes(state, transition, table)


def take_entry(state: LedgerState, transition: Transition, seq: int, entry: TableEntry) -> None:
    """Apply an imported catalogue entry to its table.

    If indexes are built during the import, also create, drop or rebuild them to match.
    """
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
    """The index changes that an imported block makes, as `changes_of` returns them.

    If an index refuses the block, that index had failed in the source cluster. The indexes of the block's
    tables are then rebuilt, and the result is empty.
    """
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


def adopt_roots(state: LedgerState, transition: Transition) -> Refused | None:
    """Accept an import's index Merkle roots once this replica has recomputed them, as it will cosign them.

    Returns a refusal while the indexes are being built, or if a root differs; None if the import may finish.
    """
    roots = state.roots_table
    if roots is None or not (stated := root_keys(transition, roots)):
        return None
    if not state.row.indexes_ahead:
        index_ahead(state, transition)
    indexes = {}
    for table in state.tables.values():
        for each in table.indexes.values():
            if each.provable and root_key(each.definition) in stated:
                indexes[root_key(each.definition)] = each
                if each.progress.state == "failed" and each.progress.ready_seq < state.size - 1:
                    transition.indexes.set_progress(each, BEGUN)  # The cause may be gone by now.
                    begin_indexes(state, transition, table)
    if any(each.progress.state == "building" for each in indexes.values()):
        detail = "provable indexes are being rebuilt: repeat this when `stele index list` shows them as ready"
        return Refused("overloaded", detail)
    if state.needs_seal:
        return None  # Replicas cosign only the next seal, which gets their own roots.
    trees = {key: transition.indexes.tree(each) for key, each in indexes.items() if each.is_kept}
    for key in stated:
        if key not in trees or trees[key].document().encode() != root_document(transition, roots, key):
            return Refused("import-refused", f"root {key!r} in {roots.name!r} does not match the documents")
    for tree in trees.values():
        tree.publish(transition.batch)
    return None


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
