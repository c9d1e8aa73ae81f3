"""Compare the index trees that a new node has adopted from a snapshot with the documents, between writes.

The first pass recomputes each node and entry of a tree. Writes add only correct entries, so afterwards the
tree can at most lack some. The second pass excludes that: it counts the documents as of one seal.
No pass holds a view of the database between its steps, because that would delay erasures.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import Annotated

import msgspec
from msgspec.structs import replace

from stele.format.index_keys import scalars_size_bytes
from stele.format.index_tree import Bucket, Inner, Node, Summary, node_of, opened
from stele.format.limits import TREE_BUCKET_ENTRIES_MAX
from storage import keys, rows
from storage.check.fsck.trees import DAMAGE, TreeEntries
from storage.check.scrub_trees import is_intact_bucket
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.index.definition import Index
from storage.index.provable import HEAD, decode_head, node_key
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState, TableState, stored_block

ENTRIES_AT_ONCE = 16
"""A step of the first pass ends with the bucket in which it reaches this many entries."""

DOCUMENTS_AT_ONCE = 256

_PUT = rows.OP_NUMBERS["put"]
_Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class TreeProgress(msgspec.Struct, frozen=True):
    """How far the check of a tree is. It has no keys or values, so an erasure need not clean it."""

    ledger: int
    index: int
    size: _Count = 0
    root: bytes = b""
    """The journal's root at `size` blocks. The progress is void for any other journal."""
    seal_seq: _Count = 0
    """The seal as of which the latest step has read the documents."""
    document: tuple[_Count, _Count] | None = None
    """The block and leaf of a revision of the last document that this pass has checked."""
    uncounted: tuple[int, int] | None = None
    """In the second pass: the live and the erased documents that are still expected."""


class AdoptedTree:
    """Checks one tree in short steps. `progress` lets another process continue."""

    def __init__(self, disk: Disk, progress: TreeProgress) -> None:
        self._disk = disk
        self.progress = progress
        self._position: bytes | None = None

    def step(self, state: LedgerState, table: TableState, index: Index) -> bool:
        """Check some rows of a sealed tree, and return whether the check is complete.

        Raises InvariantBroken and StorageFailed. A step that fails leaves `progress` unchanged.
        """
        at = self.progress
        if self._position is None and not (0 < at.size <= state.size and state.tree.root(at.size) == at.root):
            at = TreeProgress(at.ledger, at.index)
        try:
            reached = _Step(self._disk, state, table, index, at).run(self._position)
        except DAMAGE as error:
            # The other errors may quote contents.
            fault = (
                error if isinstance(error, InvariantBroken) else f"a row is damaged ({type(error).__name__})"
            )
            raise InvariantBroken(
                f"ledger {state.name!r}: the tree of index {index.definition.name!r} of {table.id!r} came "
                f"from a snapshot, and does not follow from the journal: {fault} (docs/runbooks/damage.md)"
            ) from None
        if reached is not None:
            self._position, at = reached
            self.progress = replace(at, size=state.size, root=state.tree.root(state.size))
        return reached is None


_Reached = tuple[bytes, TreeProgress]
"""The last checked key (of the tree in the first pass, of the table in the second), and the progress."""


@dataclass(eq=False, repr=False)
class _Step:
    """A part of a tree's check, during which the ledger does not change. Raises one of `DAMAGE`."""

    _disk: Disk
    _state: LedgerState
    _table: TableState
    _index: Index
    _at: TreeProgress

    def run(self, position: bytes | None) -> _Reached | None:
        position = self._resumed() if position is None else position
        if self._at.uncounted is not None:
            return self._count_documents(position, *self._at.uncounted)
        if self._state.sealed is None:
            raise InvariantBroken("no seal covers it")
        return self._check_entries(position, self._state.sealed.seal_seq)

    def _resumed(self) -> bytes:
        """The position of the saved progress. The first pass begins again if its last entry was erased."""
        if self._at.document is None:
            return b""
        seq, leaf_index = self._at.document
        key = decode_leaf(stored_block(self._disk, self._at.ledger, seq).leaf(leaf_index)).key
        if self._at.uncounted is not None:
            return key.encode()
        _, entry = TreeEntries(self._disk, self._table, self._index).as_of(key, self._at.seal_seq)
        return b"" if entry is None else entry[0]

    def _node(self, path: str) -> bytes | None:
        return self._disk.get(node_key(self._index.tree_prefix, path))

    def _check_entries(self, below: bytes, seal_seq: int) -> _Reached:
        """Check the next buckets, and the nodes above them.

        The pass descends, so that it need not chase new entries with rising values.
        """
        entries, linked, checked = TreeEntries(self._disk, self._table, self._index), dict[str, Summary](), 0
        for path, node in opened(self._node, b"", below, rows=True, descending=True):
            if not _is_well_formed(path, node) or (path and node.summary() != linked[path]):
                raise InvariantBroken("a node is misplaced, or does not match its hash")
            if isinstance(node, Inner):
                linked |= {node.prefix + digit: child for digit, child in node.children.items()}
                continue
            for entry in list(zip(node.keys, node.amounts, node.tags, strict=True))[node.within(b"", below)]:
                if entries.as_of(self._key_of(entry[0]).decode(), seal_seq)[1] != entry:
                    raise InvariantBroken("an entry does not match its document")
                checked += 1
            if checked >= ENTRIES_AT_ONCE:
                row = self._disk.get(self._table.current_prefix + self._key_of(node.keys[0]))
                return node.keys[0], replace(self._at, seal_seq=seal_seq, document=_place_of(row or b""))
        top, head = self._node(""), decode_head(self._disk.get(self._index.tree_prefix + HEAD) or b"")
        live = 0 if top is None else node_of(top).summary().entries
        return b"", replace(self._at, seal_seq=seal_seq, document=None, uncounted=(live, head.erased))

    def _key_of(self, tree_key: bytes) -> bytes:
        return tree_key[scalars_size_bytes(tree_key, len(self._index.definition.fields)) : -1]

    def _count_documents(self, after: bytes, live: int, erased: int) -> _Reached | None:
        """Subtract the next documents from the expected counts. Returns None at the end of the table."""
        prefix = self._table.current_prefix
        found = list(islice(self._disk.scan(prefix + after + b"\0", keys.end_of(prefix)), DOCUMENTS_AT_ONCE))
        ops = [self._op_at_seal(key.removeprefix(prefix), rows.decode_current(row)) for key, row in found]
        uncounted = live - ops.count(_PUT), erased - ops.count(rows.CURRENT_ERASED)
        if len(found) < DOCUMENTS_AT_ONCE:
            if any(uncounted):
                raise InvariantBroken("it lacks documents, or miscounts the erased documents")
            return None
        key, row = found[-1]
        return key.removeprefix(prefix), replace(self._at, document=_place_of(row), uncounted=uncounted)

    def _op_at_seal(self, key: bytes, current: rows.Current) -> int | None:
        """The operation in a document's current row at the second pass's seal; None without a row."""
        seal_seq = self._at.seal_seq
        if current.seq < seal_seq and current.op != rows.CURRENT_ERASED:
            return current.op
        if current.seq > seal_seq and not current.version:
            return None
        stem = self._table.revisions_prefix + key + b"\0"
        found = self._disk.cursor(keys.end_of(stem)).seek(stem + keys.revision_suffix(seal_seq, 0))
        if found is None:
            return None
        revision = rows.decode_revision(found[1])
        # An import by an early release may name an erasure that the journal lacks.
        is_erased_later = seal_seq < (revision.erased_by or 0) < self._state.size
        return revision.op if is_erased_later else revision.current_op


def _place_of(current_row: bytes) -> tuple[int, int]:
    current = rows.decode_current(current_row)
    return current.seq, current.leaf_index


def _is_well_formed(path: str, node: Node) -> bool:
    """Whether a node has the only form that its entries or children allow at this path."""
    if isinstance(node, Bucket):
        is_placed = all(key.hex().startswith(path) for key in node.keys)
        return is_placed and 0 < len(node.keys) <= TREE_BUCKET_ENTRIES_MAX and is_intact_bucket(node)
    expected, children = Inner(node.prefix, [b""] * 16), node.children
    for digit, child in children.items():
        expected.link(digit, child)
    is_needed = (
        len(children) > 1 and sum(each.entries for each in children.values()) > TREE_BUCKET_ENTRIES_MAX
    )
    return is_needed and node.prefix.startswith(path) and node == expected
