"""fsck: rebuild the Merkle trees of provable indexes from the documents, and compare rows and roots.

Documents are visited in the order of the stored leaves, and a count shows that none is left out. So only
changes newer than the stored tree are kept in memory. Findings omit a tree node's path, because the path
would reveal indexed values.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from stele.format.errors import FormatError
from stele.format.index_keys import scalars_size_bytes
from stele.format.index_tree import Bucket, built, node_of, root_of
from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document
from stele.rules.provable import Provable, RootDocument, root_key
from stele.rules.system import system_kind
from storage import keys, rows
from storage.check.findings import FsckReport, Progress
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.index.definition import Index
from storage.index.provable import HEAD, NODES, STAGED, Head, Leaves, decode_head, decode_staged, node_key
from storage.ledger_state import TableState, stored_block

_PROGRESS_EVERY_NODES = 256
_PUT = rows.OP_NUMBERS["put"]
DAMAGE = (
    InvariantBroken,
    RuleBroken,
    FormatError,
    msgspec.MsgspecError,
    struct.error,
    ValueError,
    LookupError,
)

_Entry = tuple[bytes, int, bytes]
"""An index tree entry: its key, its amount to sum, and the hash that binds it to a revision."""


@dataclass
class KnownNodes:
    """The counts and keys that fsck needs about an index's Merkle tree that it need not rebuild.

    The tree is known to match the documents at the newest seal block.

    `erased` counts the documents that were erased as of that seal.
    """

    erased: int
    newer_keys: list[str]
    """The keys of the documents written after the newest seal block, and so not yet in the tree."""


SoundIndexes = Mapping[bytes, KnownNodes | None]
"""The indexes that the caller has computed itself, so that fsck can trust them.

Maps an index's key prefix to the facts about its Merkle tree, or to None if it has no tree.
"""

NO_INDEXES: SoundIndexes = {}


def check_trees(
    disk: Disk,
    report: FsckReport,
    progress: Progress,
    name: str,
    ledger: rows.LedgerRow,
    tables: Sequence[TableState],
    sound: SoundIndexes = NO_INDEXES,
) -> None:
    """Check the provable indexes of a ledger. `tables` must include the roots table."""
    try:
        end = rows.decode_journal_end(disk.get(keys.journal_end(ledger.number)) or b"")
    except msgspec.MsgspecError:
        return  # Reported by the pass over the journal.
    roots = _root_documents(disk, tables)
    for table in tables:
        for index in table.indexes.values():
            if index.provable is None:
                continue
            what = f"tree of index {index.definition.name!r} of {table.id!r}"
            check = _TreeCheck(disk, table, index, index.provable, end, partial(progress, f"{name}: {what}"))
            try:
                fault = next(check.faults(roots, sound.get(index.prefix)), None)
            except DAMAGE as error:
                fault = f"a row of it or of its table is damaged ({type(error).__name__})"
            if fault is not None:
                report.add(f"ledger {name!r} {what}", fault)
    # The next seal replaces the roots of an import, and deletes those of dropped indexes.
    if not ledger.importing and end.sealed is not None and end.sealed.size == end.size:
        for table_id, key in roots:
            report.add(f"ledger {name!r} root {key!r} in {table_id!r}", "no index has a sealed tree for it")


def root_document(disk: Disk, roots: TableState, key: bytes) -> bytes:
    """Read the JSON that records an index's Merkle root from the system table `roots`; empty if absent."""
    stem = roots.revisions_prefix + key + b"\0"
    return next((row[rows.REVISION_HEAD_SIZE_BYTES :] for _, row in disk.scan(stem, keys.end_of(stem))), b"")


def _root_documents(disk: Disk, tables: Iterable[TableState]) -> dict[tuple[str | None, str], bytes]:
    """The documents that record the roots of provable indexes, by (table id, key)."""
    return {
        (table.id, key.decode(errors="replace")): document
        for table in tables
        if system_kind(table.name, table.entry.system) == "roots"
        for key, _ in _rows_under(disk, table.current_prefix)
        if (document := root_document(disk, table, key))
    }


def _rows_under(disk: Disk, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    return ((key[len(prefix) :], row) for key, row in disk.walk(prefix, keys.end_of(prefix)))


class TreeEntries:
    """Computes documents' entries in a provable index. Corrupt rows raise an error listed in `DAMAGE`."""

    def __init__(self, disk: Disk, table: TableState, index: Index) -> None:
        self._disk = disk
        self._table = table
        self._index = index
        self._leaves = Leaves(table.id, partial(stored_block, disk, index.ledger))

    def as_of(self, key: str, seal_seq: int) -> tuple[int | None, _Entry | None]:
        """(operation code, index entry) of a document before block `seal_seq`; (None, None) if absent."""
        stem = self._table.revisions_prefix + key.encode() + b"\0"
        found = self._disk.cursor(keys.end_of(stem)).seek(stem + keys.revision_suffix(seal_seq, 0))
        if found is None:
            return None, None
        revision = rows.decode_revision(found[1])
        return revision.current_op, self._entry(key, keys.place_of(found[0][len(stem) :])[0], revision)

    def current(self, key: str) -> _Entry | None:
        encoded = key.encode()
        current = rows.decode_current(self._disk.get(self._table.current_prefix + encoded) or b"")
        place = keys.revision_suffix(current.seq, current.leaf_index)
        row = self._disk.get(self._table.revisions_prefix + encoded + b"\0" + place)
        return self._entry(key, current.seq, rows.decode_revision(row or b""))

    def _entry(self, key: str, seq: int, revision: rows.RevisionRow) -> _Entry | None:
        if revision.current_op != _PUT or self._index.provable is None:
            return None
        place, amount = self._index.provable.entry(key, Document(revision.payload))
        return place, amount, self._leaves.tag(key, seq, revision, self._index.number)


class _TreeCheck:
    """Checks the stored Merkle tree of one provable index against the table's documents.

    Once the journal records the tree's root, the stored nodes reflect the documents as of the newest seal
    block. Until then, they reflect the current documents.
    """

    def __init__(
        self,
        disk: Disk,
        table: TableState,
        index: Index,
        provable: Provable,
        end: rows.JournalEnd,
        progress: Callable[[int, int], None],
    ) -> None:
        self._disk = disk
        self._table = table
        self._index = index
        self._provable = provable
        self._end = end
        self._progress = progress
        self._entries = TreeEntries(disk, table, index)
        self._nodes_seq = end.size
        self._changed: dict[str, _Entry | None] = {}
        """For each document written since the tree was stored: its old entry in the tree, or None."""
        self._documents = self._found = self._erased_now = self._erased_in_nodes = 0
        self._known_rows = 0

    def faults(self, roots: dict[tuple[str | None, str], bytes], known: KnownNodes | None) -> Iterator[str]:
        """Yield a message for each fault in the index tree. Raises one of `DAMAGE`.

        `roots` has the index roots that the journal records. If the tree is marked as recorded there, its
        root is compared and removed from `roots`.
        """
        index, prefix = self._index, self._index.tree_prefix
        row = self._disk.get(prefix + HEAD) if index.is_kept else None
        head, self._known_rows = (Head(), 0) if row is None else (decode_head(row), 1)
        document = None
        if head.is_published:
            document = roots.pop((index.definition.roots, root_key(index.definition)), b"")
            if index.progress.state != "ready" or self._end.sealed is None:
                yield "it is marked as sealed before it was built"
                return
            self._nodes_seq = self._end.sealed.seal_seq
        if known is not None:
            if not head.is_published:
                yield "it is no longer marked as sealed"
            self._read_newer(known)
            yield from self._faults_of_staged()
        elif index.is_kept:
            self._read_table()
            yield from self._faults_of_nodes()
            yield from self._faults_of_staged()
        if head.erased != self._erased_in_nodes:
            yield f"it counts {head.erased} erased documents, not {self._erased_in_nodes}"
        if (stored := self._count_rows(with_nodes=known is None)) != self._known_rows:
            yield f"{stored} rows are stored, but the documents make {self._known_rows}"
        root = root_of(self._disk.get(node_key(prefix, ""))).hex()
        if document not in (None, RootDocument(head.erased, root).encode()):
            yield f"the journal lacks its root, {root} with {head.erased} erased documents"

    def _count_rows(self, *, with_nodes: bool) -> int:
        prefix = self._index.tree_prefix
        rest = prefix + NODES if with_nodes else keys.end_of(prefix + NODES)
        ranges = (prefix, prefix + NODES), (rest, keys.end_of(prefix))
        return sum(1 for each in ranges for _ in self._disk.walk(*each))

    def _read_newer(self, known: KnownNodes) -> None:
        """Load the old index entries of documents written since the tree was stored; count erased documents.

        Reads only `known.newer_keys`, not the whole table.
        """
        self._erased_now = self._erased_in_nodes = known.erased
        for key in known.newer_keys:
            op, self._changed[key] = self._entries.as_of(key, self._nodes_seq)
            current = rows.decode_current(self._disk.get(self._table.current_prefix + key.encode()) or b"")
            self._erased_now += (current.op == rows.CURRENT_ERASED) - (op == rows.CURRENT_ERASED)

    def _read_table(self) -> None:
        """Count the documents indexed so far, and find those written since the tree was stored."""
        for encoded, row in _rows_under(self._disk, self._table.current_prefix):
            key, current = encoded.decode(), rows.decode_current(row)
            if not self._index.has_passed(key):
                return
            op: int | None = current.op
            self._erased_now += op == rows.CURRENT_ERASED
            if current.seq > self._nodes_seq:
                op, self._changed[key] = self._entries.as_of(key, self._nodes_seq)
            self._documents += op == _PUT
            self._erased_in_nodes += op == rows.CURRENT_ERASED

    def _faults_of_nodes(self) -> Iterator[str]:
        for path, row in built(self._recomputed()):
            self._known_rows += 1
            if self._disk.get(node_key(self._index.tree_prefix, path)) != row:
                yield "a node is missing, or does not match the documents"
            if self._known_rows % _PROGRESS_EVERY_NODES == 0:
                self._progress(self._found, self._documents)
        self._progress(self._documents, self._documents)
        if self._found != self._documents:
            yield f"it has {self._found} of {self._documents} documents"

    def _recomputed(self) -> Iterator[_Entry]:
        """Recompute the entry of each document that the stored tree lists; skip misplaced entries."""
        last, fields = b"", len(self._provable.fields)
        for _, row in _rows_under(self._disk, self._index.tree_prefix + NODES):
            for place in node.keys if isinstance(node := node_of(row), Bucket) else ():
                key = place[scalars_size_bytes(place, fields) : -1].decode()
                entry = self._changed[key] if key in self._changed else self._entries.current(key)
                if entry is not None and entry[0] == place > last:
                    last = place
                    self._found += self._index.has_passed(key)  # Writes add documents ahead of the build.
                    yield entry

    def _faults_of_staged(self) -> Iterator[str]:
        """Yield faults unless the stored tree plus its staged changes matches the current documents."""
        entries = {key: (amount, tag) for key, amount, tag in filter(None, self._changed.values())}
        erased = self._erased_in_nodes
        for place, row in _rows_under(self._disk, self._index.tree_prefix + STAGED):
            staged, (seq,) = decode_staged(row), rows.U64.unpack(place)
            self._known_rows += self._nodes_seq < seq < self._end.size
            erased += staged.erased
            for key, entry in staged.changes.items():
                if entry is not None:
                    entries[key] = entry
                elif entries.pop(key, None) is None:
                    yield f"the staged changes of block {seq} remove a wrong entry"
        now = {
            key: (amount, tag) for key, amount, tag in filter(None, map(self._entries.current, self._changed))
        }
        if (entries, erased) != (now, self._erased_now):
            yield "its staged changes are not those of the documents since the newest seal"
