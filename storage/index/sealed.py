"""Read a provable index as of the newest seal, for proofs."""

from __future__ import annotations

from functools import partial

from stele.format.index_keys import scalars_size_bytes
from storage import keys, rows
from storage.database.disk import Disk, FrozenRows
from storage.errors import InvariantBroken
from storage.index.definition import Index
from storage.index.provable import Leaves, node_key
from storage.ledger_state import LedgerState, TableState


class SealedIndex:
    """A snapshot of an index's Merkle tree and documents, as of the root last recorded in the journal.

    While it is open, erased contents cannot be purged from the database's files.
    """

    def __init__(self, frozen: FrozenRows, table: TableState, index: Index, seal_seq: int) -> None:
        self.definition = index.definition
        self._frozen = frozen
        self._table = table
        self._prefix = index.tree_prefix
        self._newest = keys.revision_suffix(seal_seq, 0)
        self._leaves = Leaves(table.id, partial(_block, frozen, index.ledger))

    def read(self, path: str) -> bytes | None:
        """The encoded Merkle tree node at `path`, or None if there is no such node."""
        return _get(self._frozen, node_key(self._prefix, path))

    def document(self, tree_key: bytes) -> tuple[bytes, bytes, bytes]:
        """The (journal leaf, salt, payload) of the revision indexed at `tree_key`. Raises InvariantBroken."""
        ended_key = tree_key[scalars_size_bytes(tree_key, len(self.definition.fields)) :]
        key, stem = ended_key[:-1].decode(), self._table.revisions_prefix + ended_key
        row = next(self._frozen.scan(stem + self._newest, keys.end_of(stem)), None)
        if row is None or not rows.is_live(row[1]):
            raise InvariantBroken(f"table {self._table.id!r} lacks {key!r} of index {self.definition.name!r}")
        (seq, _), revision = keys.place_of(row[0][len(stem) :]), rows.decode_revision(row[1])
        return self._leaves.leaf(key, seq, revision), revision.salt, revision.payload


def sealed_index(disk: Disk, state: LedgerState, table: str, name: str) -> SealedIndex | None:
    """Open an index as of the newest seal block. None if that block does not cover it, or it was dropped."""
    found = state.tables.get(table)
    index = None if found is None else found.indexes.get(name)
    if not (found and index and index.tree and index.tree.is_published and state.sealed):
        return None
    return SealedIndex(disk.frozen(), found, index, state.sealed.seal_seq)


def _block(frozen: FrozenRows, ledger: int, seq: int) -> rows.StoredBlock:
    if (row := _get(frozen, keys.block(ledger, seq))) is None:
        raise InvariantBroken(f"ledger {ledger}: block {seq} is missing")
    return rows.decode_block(row)


def _get(frozen: FrozenRows, key: bytes) -> bytes | None:
    return next((row for _, row in frozen.scan(key, key + b"\0")), None)
