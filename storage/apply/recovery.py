"""Load all ledgers from the store at a start, as the last applied command left them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

import msgspec

from stele.format.block import parse_header
from stele.format.erasure import is_expiry
from stele.format.merkle import leaf_hash
from storage import keys, rows
from storage.approval_requests import decode_request, pending
from storage.database.disk import Disk
from storage.erasure.retention import find_written_at_us
from storage.errors import InvariantBroken
from storage.index import change_log
from storage.index.definition import decode_progress
from storage.index.provable import StoredTree
from storage.journal.tree import JournalTree
from storage.learned import load_learned
from storage.ledger_state import (
    CATALOGUE_TABLE,
    LedgerState,
    TableState,
    catalogue_table,
    new_tree,
    replaced_table,
    stored_block,
)
from storage.statemap import saved_tree
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap
from storage.statemap.stored import load_tree

T = TypeVar("T")


def load_ledgers(disk: Disk, cache: NodeCache) -> dict[str, LedgerState]:
    """Every ledger of the store. Their state maps share `cache`.

    Raises InvariantBroken.
    """
    return _for_each_ledger(disk, lambda name, row: _load(disk, name, row, cache))


def load_without_maps(disk: Disk) -> dict[str, LedgerState]:
    """Load every ledger with an empty state map, which the caller computes. Raises InvariantBroken."""
    return _for_each_ledger(disk, lambda name, row: load_without_map(disk, name, row))


def load_without_map(disk: Disk, name: str, row: rows.LedgerRow) -> LedgerState:
    """Load one ledger with an empty state map. Raises InvariantBroken and msgspec.MsgspecError."""
    return _load(disk, name, row, None)


def load_for_trial(disk: Disk, live: LedgerState, changing: Iterable[str]) -> LedgerState:
    """A second state of a ledger, in which only the tables named in `changing` may be changed.

    It shares the other tables with `live`, so that its cost does not grow with their number. The disk must
    have all changes of `live`. Raises InvariantBroken.
    """
    state, _ = _load_end(disk, live.name, live.row, None)
    state.tables, state.indexed = {**live.tables}, live.indexed
    state.content_size_bytes = live.content_size_bytes
    copies = []
    for each in filter(None, map(live.tables.get, changing)):
        use = each.last_seq, each.documents, each.revisions, each.size_bytes
        table = state.tables[each.name] = TableState(each.name, each.number, live.row, each.entry, *use)
        _load_indexes(disk, table)
        copies.append(table)
    state.note_indexes(*copies)
    return state


def load_journals(disk: Disk) -> dict[str, tuple[int, JournalTree]]:
    """Load each ledger's number and journal tree, but no state map. Raises InvariantBroken."""
    return _for_each_ledger(disk, lambda name, row: (row.number, _load_journal(disk, name, row.number)[0]))


def save_trees(disk: Disk, ledgers: Iterable[LedgerState]) -> None:
    """Save the trees of the state maps for the next start."""
    for state in ledgers:
        if state.sealed is not None:
            saved_tree.save(disk, state.number, state.sealed, state.map.tree)


def _for_each_ledger(disk: Disk, load: Callable[[str, rows.LedgerRow], T]) -> dict[str, T]:
    ledgers = {}
    for key, value in disk.scan(keys.LEDGERS, keys.end_of(keys.LEDGERS)):
        name = key[len(keys.LEDGERS) :].decode()
        try:
            ledgers[name] = load(name, rows.decode_ledger(value))
        except msgspec.MsgspecError as error:
            raise InvariantBroken(
                f"ledger {name!r}: a row cannot be read: {error}; steled fsck names it"
            ) from error
    return ledgers


def _load_journal(disk: Disk, name: str, number: int) -> tuple[JournalTree, rows.JournalEnd]:
    stored_end = disk.get(keys.journal_end(number))
    if stored_end is None:
        raise InvariantBroken(f"ledger {name!r}: the row of its journal's end is missing")
    end = rows.decode_journal_end(stored_end)
    tree = new_tree(disk, number)
    tree.load(end.size, lambda seq: leaf_hash(stored_block(disk, number, seq).header))
    if leaf_hash(stored_block(disk, number, end.size - 1).header) != end.head:
        raise InvariantBroken(f"ledger {name!r}: block {end.size - 1} is not the one the journal ended with")
    _check_sealed_root(name, tree, end.sealed)
    return tree, end


def _load_end(
    disk: Disk, name: str, row: rows.LedgerRow, cache: NodeCache | None
) -> tuple[LedgerState, rows.JournalEnd]:
    """A ledger's state without its tables, and the stored end of its journal."""
    number = row.number
    tree, end = _load_journal(disk, name, number)
    last_header = stored_block(disk, number, end.size - 1).header
    if cache is None:
        state_map = StateMap(disk, number, NodeCache(0))
    else:
        state_map = StateMap(disk, number, cache, load_tree(disk, name, number, end.sealed))
    state = LedgerState(name, row, tree, state_map, end.head, parse_header(last_header).at_us)
    state.refusals_from = end.refusals_from
    state.refusals_to = end.refusals_to
    state.closed_at = end.closed_at
    state.corrections = end.corrections
    state.blocks_size_bytes = end.blocks_size_bytes
    state.replayed = end.replayed
    state.sealed = end.sealed
    state.unsealed_from = end.size
    return state, end


def _load(disk: Disk, name: str, row: rows.LedgerRow, cache: NodeCache | None) -> LedgerState:
    state, end = _load_end(disk, name, row, cache)
    _load_tables(disk, state)
    state.written_at = find_written_at_us(disk, state) if end.written_at is None else end.written_at
    _load_dropped_indexes(disk, state)
    learned = load_learned(disk, state)
    state.examined_size, state.swept_size = learned.examined_size, learned.swept_size
    _load_erasures(disk, state, learned.cleared_size)
    _load_approval_requests(disk, state)
    return state


def _check_sealed_root(name: str, tree: JournalTree, sealed: rows.Sealed | None) -> None:
    """Raises InvariantBroken if the journal's Merkle root differs from the sealed root.

    This detects an altered tile before the node cosigns a wrong root.
    """
    found = b"" if sealed is None else tree.root(sealed.size)
    if sealed is not None and found != sealed.root:
        raise InvariantBroken(
            f"ledger {name!r}: the root of {sealed.size} blocks is {found.hex()}, but seal {sealed.seal_seq} "
            f"had {sealed.root.hex()}; steled fsck names the block or tile"
        )


def _load_erasures(disk: Disk, state: LedgerState, cleared_size: int) -> None:
    prefix = keys.of_ledger(b"E", state.number)
    state.loaded_erasures_size = cleared_size
    for key, value in disk.scan(keys.erasure(state.number, cleared_size), keys.end_of(prefix)):
        seq, row = rows.U64.unpack(key[len(prefix) :])[0], rows.decode_erasure(value)
        state.loaded_erasures_size = seq + 1
        if not row.completed_at:
            state.erasures.add(seq, row, is_expiry=_was_expiry(disk, state.number, seq))


def _was_expiry(disk: Disk, number: int, seq: int) -> bool:
    """Whether block `seq` of ledger `number` is an expiry. A damaged block counts as a request."""
    try:
        return is_expiry(rows.information_of(disk.get(keys.block(number, seq)) or b""))
    except msgspec.DecodeError:
        return False


def _load_approval_requests(disk: Disk, state: LedgerState) -> None:
    prefix = keys.of_ledger(b"A", state.number)
    for key, value in disk.scan(prefix, keys.end_of(prefix)):
        state.approval_requests[key[len(prefix) :]] = pending(decode_request(value))


def _load_tables(disk: Disk, state: LedgerState) -> None:
    prefix = state.tables[CATALOGUE_TABLE].current_prefix
    for key, value in disk.scan(prefix, keys.end_of(prefix)):
        name = key[len(prefix) :].decode()
        table = state.tables[name] = catalogue_table(disk, state.row, name, rows.decode_current(value))
        if table.indexes:
            _load_indexes(disk, table)
    tables = {table.number: table for table in state.tables.values()}
    prefix = keys.of_ledger(b"U", state.number)
    for key, value in disk.scan(prefix, keys.end_of(prefix)):
        use = rows.decode_table_use(value)
        state.content_size_bytes += use.size_bytes
        number = rows.U64.unpack(key[len(prefix) :])[0]
        found = tables.get(number)
        if found is not None:
            found.last_seq, found.documents, found.revisions, found.size_bytes = use
            for index in found.indexes.values():
                index.survey.since_seq = found.last_seq
        elif use.size_bytes:
            replaced = replaced_table(disk, state.row, number)
            if replaced.entry.erase_after_days is not None:
                state.replaced[replaced.id] = replaced
    state.note_indexes(*state.tables.values())


def _load_dropped_indexes(disk: Disk, state: LedgerState) -> None:
    prefix = keys.of_ledger(keys.INDEX_PROGRESS, state.number)
    for key, value in disk.scan(prefix, keys.end_of(prefix)):
        if decode_progress(value).state == "dropped":
            _, table, index = keys.index_of(key)
            state.dropped_indexes.add((table, index))


def _load_indexes(disk: Disk, table: TableState) -> None:
    """Loads the build progress of indexes. Those of a ledger that is being imported have none."""
    for index in table.indexes.values():
        progress = disk.get(keys.index_progress(index.ledger, index.table, index.number))
        if progress is not None:
            index.progress = decode_progress(progress)
        if index.provable:
            index.tree = StoredTree.load(disk, index.tree_prefix)
    prefix = keys.index_changes_of_table(table.ledger.number, table.number)
    newest = disk.last(prefix, keys.end_of(prefix))
    if newest is not None:
        table.index_log = change_log.decode(newest[1]).bounds
