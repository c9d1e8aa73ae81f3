"""Update this node's indexes for a received snapshot's new blocks, or check the roots of adopted indexes."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from functools import partial

from stele.format.erasure import parse_erasure
from stele.format.index_tree import IndexTree
from stele.format.names import table_number
from stele.rules.index_layout import is_rekeyed
from storage import keys, rows
from storage.apply.index_writes import entries_of
from storage.check.findings import Progress
from storage.check.fsck.indexes import indexed_tables
from storage.check.fsck.trees import KnownNodes, TreeEntries, check_trees
from storage.database.engine import Engine
from storage.erasure.erased_ranges import stem_of
from storage.index.definition import Index, encode_progress
from storage.index.provable import HEAD, decode_head, node_key
from storage.index.step import entry_row
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState, TableState, stored_blocks
from storage.snapshot.received.rows import Refusal, RowWriter, refusing_damage

_TREE_CHANGES_IN_MEMORY_MAX = 8_192


def continued_indexes(own: LedgerState, received: Engine) -> Iterator[tuple[TableState, Index]]:
    """The indexes that were ready on this node, and have not been dropped or built again since."""
    for table in indexed_tables(received, own.row) if own.phase == "live" else ():
        before = own.tables.get(table.name)
        if before is None or before.number != table.number:
            continue
        declarations = before.entry.declaration, table.entry.declaration
        for name, index in table.indexes.items():
            known = before.indexes.get(name)
            if known is None or known.definition != index.definition or known.progress.state != "ready":
                continue
            progress = received.get(keys.index_progress(own.number, table.number, index.number))
            if progress != encode_progress(known.progress) or is_rekeyed(
                index.definition.fields, *declarations
            ):
                continue
            is_published = known.tree is not None and known.tree.is_published
            if index.provable is None or (is_published and declarations[0] == declarations[1]):
                yield table, index


def update_indexes(
    disk: Engine, own: LedgerState, received: Engine, found: LedgerState, progress: Progress
) -> dict[bytes, KnownNodes | None]:
    """Update this node's existing indexes for a snapshot's new blocks.

    `own` is the ledger in this node's database, `disk`. `found` is the same ledger in the new database,
    `received`, to which the index rows are written. The caller must already have verified the new blocks.
    Only the indexes that `continued_indexes` selects are updated.

    Returns the updated indexes, so that `check_indexes` need not recompute them. Each key is an index's key
    prefix. The value describes the index's Merkle tree, or is None if the index is not provable.
    Raises an error listed in `DAMAGE` for a corrupt row, and the errors of `RowWriter`.
    """
    writer, known = RowWriter(received), dict[bytes, KnownNodes | None]()
    indexes: dict[int, list[Index]] = {}
    trees: dict[int, list[_Nodes]] = {}
    for table, index in continued_indexes(own, received):
        indexes.setdefault(table.number, []).append(index)
        known[index.prefix] = None
        if index.provable:
            nodes = _Nodes(disk, received, writer, table, index)
            trees.setdefault(table.number, []).append(nodes)
            known[index.prefix] = nodes.known
    if not known:
        return known
    # The nodes of trees are as of the newest seal.
    own_seq, found_seq = (each.sealed.seal_seq if each.sealed else 0 for each in (own, found))
    changed = _changed_documents(received, found, own_seq if trees else own.size, set(indexes), progress)
    all_trees, tree_changes = [nodes for each in trees.values() for nodes in each], 0
    for number, key, seq in changed:
        stem = stem_of(own.number, number, key)
        _update_entries(writer, indexes[number], key, _newest(disk, stem), _newest(received, stem))
        for nodes in trees.get(number, ()):
            nodes.change(key, own_seq, found_seq, is_newer=seq > found_seq)
            tree_changes += 1
            if tree_changes % _TREE_CHANGES_IN_MEMORY_MAX == 0:
                _write_nodes(all_trees)
    _write_nodes(all_trees)
    writer.flush()
    return known


def check_index_roots(received: Engine, found: LedgerState, progress: Progress) -> None:
    """Compare the stored roots of sealed trees with the journal's, and check the changes since the seal.

    The nodes below the roots are left to storage/check/scrub_adopted.py. Raises RulesViolated and
    StorageFailed.
    """
    tables, known = [copy(each) for each in found.tables.values()], dict[bytes, KnownNodes]()
    newer_keys: dict[int, list[str]] = {}
    with refusing_damage(f"ledger {found.name!r} indexes"):
        for table in tables:
            table.indexes = {name: each for name, each in table.indexes.items() if _is_sealed_or_staged(each)}
            for index in table.indexes.values():
                head = decode_head(received.get(index.tree_prefix + HEAD) or b"")
                known[index.prefix] = KnownNodes(head.erased, newer_keys.setdefault(table.number, []))
        if known and found.sealed is not None:
            unsealed = _changed_documents(received, found, found.sealed.size, set(newer_keys), progress)
            for number, key, seq in unsealed:
                if seq >= found.sealed.size:
                    newer_keys[number].append(key)
    check_trees(received, Refusal(), progress, found.name, found.row, tables, known)


def _is_sealed_or_staged(index: Index) -> bool:
    return index.tree is not None and (index.tree.is_published or index.tree.staged_changes > 0)


def _changed_documents(
    received: Engine, found: LedgerState, first_seq: int, tables: set[int], progress: Progress
) -> Iterator[tuple[int, str, int]]:
    """Yield each document once if its newest revision was written or erased in block `first_seq` or later.

    Yields the table's number, the key, and the block of that revision.
    """
    for seq, block in stored_blocks(received, found.number, first_seq, found.size):
        progress(f"{found.name}: indexes", seq - first_seq, found.size - first_seq)
        for index, leaf in enumerate(map(decode_leaf, block.leaves)):
            if (table := table_number(leaf.table)) in tables:
                current = _current(received, stem_of(found.number, table, leaf.key))
                if current is not None and (current.seq, current.leaf_index) == (seq, index):
                    yield table, leaf.key, seq
        if block.commit().kind == "erasure":
            erasure = parse_erasure(block.information)
            if (table := table_number(erasure.table)) in tables:
                current = _current(received, stem_of(found.number, table, erasure.key))
                if current is not None and current.seq < first_seq and erasure.names(current.version):
                    yield table, erasure.key, current.seq


def _current(engine: Engine, stem: bytes) -> rows.Current | None:
    row = engine.get(keys.current_of_stem(stem))
    return None if row is None else rows.decode_current(row)


def _newest(engine: Engine, stem: bytes) -> bytes | None:
    """The row of a document's newest revision, if the document is live."""
    current = _current(engine, stem)
    if current is None or current.op != rows.OP_NUMBERS["put"]:
        return None
    return engine.get(stem + keys.revision_suffix(current.seq, current.leaf_index))


def _update_entries(
    writer: RowWriter, indexes: list[Index], key: str, before: bytes | None, after: bytes | None
) -> None:
    if before is not None:
        for index, values in zip(indexes, entries_of(indexes, before), strict=True):
            writer.set(index.prefix + values + key.encode(), None)
    if after is not None:
        for index, values in zip(indexes, entries_of(indexes, after), strict=True):
            writer.set(index.prefix + values + key.encode(), entry_row(values))


def _write_nodes(trees: list[_Nodes]) -> None:
    for nodes in trees:
        nodes.write()


class _Nodes:
    """Updates an index's stored Merkle tree from this replica's last recorded root to the snapshot's."""

    def __init__(
        self, disk: Engine, received: Engine, writer: RowWriter, table: TableState, index: Index
    ) -> None:
        self._writer = writer
        self._key_of = partial(node_key, index.tree_prefix)
        self._own = TreeEntries(disk, table, index)
        self._found = TreeEntries(received, table, index)
        self._changes: dict[bytes, tuple[int, bytes] | None] = {}
        self.known = KnownNodes(decode_head(disk.get(index.tree_prefix + HEAD) or b"").erased, [])

    def change(self, key: str, own_seq: int, found_seq: int, *, is_newer: bool) -> None:
        op_before, before = self._own.as_of(key, own_seq)
        op_after, after = self._found.as_of(key, found_seq)
        if before is not None:
            self._changes[before[0]] = None
        if after is not None:
            self._changes[after[0]] = after[1:]
        self.known.erased += (op_after == rows.CURRENT_ERASED) - (op_before == rows.CURRENT_ERASED)
        if is_newer:
            self.known.newer_keys.append(key)

    def write(self) -> None:
        tree = IndexTree(lambda path: self._writer.get(self._key_of(path)))
        tree.update(self._changes)
        self._changes = {}
        for path, row in tree.take_changed().items():
            self._writer.set(self._key_of(path), row)
