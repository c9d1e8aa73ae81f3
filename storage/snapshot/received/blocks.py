"""Append a snapshot's new blocks, and related rows such as their revisions, to this node's ledger.

Only rows that a new block refers to are read from the snapshot, so the snapshot cannot alter other blocks or
revisions. journal.py then verifies the copied blocks and rows.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from stele.format.erasure import Erasure, parse_erasure
from stele.format.merkle import leaf_hash
from stele.format.names import make_table_id, table_number
from stele.format.tiles import TILE_WIDTH
from storage import keys, rows
from storage.check.findings import Progress
from storage.check.fsck.journal import CheckedJournal
from storage.check.fsck.revisions import COUNTS_IN_MEMORY_MAX
from storage.database.engine import Engine
from storage.erasure.erased_ranges import stem_of, under
from storage.journal.blocks import Leaf, decode_leaf
from storage.journal.erased_counts import ErasedTally
from storage.ledger_state import CATALOGUE_NUMBER, LedgerState, new_tree, stored_block
from storage.snapshot.received.rows import RowWriter, unfounded
from storage.view import newest_up_to

IMPLIED_KINDS = (b"B", b"T", b"Z", b"X", b"D", b"C", b"E", b"e")
"""Key prefixes of the rows that follow from the journal, such as blocks, revisions and erasures."""

_PUT = rows.OP_NUMBERS["put"]


class MissedBlocks:
    """Copies the blocks of a ledger that this node lacks from a received snapshot.

    The destination is a copy of this node's database, in which the ledger's rows must still be unchanged.
    """

    def __init__(self, own: LedgerState, sent: Engine, copy: Engine) -> None:
        self._own = own
        self._sent = sent
        self._copy = copy
        self._writer = RowWriter(copy)
        self._erased = ErasedTally(own.number)
        self._known = CheckedJournal(new_tree(copy, own.number), blocks_size_bytes=own.blocks_size_bytes)
        self._known.count_erased_earlier = partial(_count_erased, copy, own)
        self._known.tree.load(own.size, lambda seq: leaf_hash(stored_block(copy, own.number, seq).header))
        prefix = keys.of_ledger(b"U", own.number)
        for key, row in copy.scan(*under(prefix)):
            self._known.uses[int.from_bytes(key[len(prefix) :])] = rows.decode_table_use(row)

    def append(self, size: int, progress: Progress) -> CheckedJournal:
        """Copy blocks from the snapshot until the journal has `size` blocks.

        Returns the starting state for the check of these blocks. Raises RulesViolated, `DAMAGE`, and as
        `RowWriter`.
        """
        own = self._own
        for seq in range(own.size, size):
            progress(f"{own.name}: missed blocks", seq - own.size, size - own.size)
            self._append_block(seq)
            if len(self._erased) >= COUNTS_IN_MEMORY_MAX:
                self._write_counts()
        self._write_counts()
        self._writer.flush()
        return self._known

    def _write_counts(self) -> None:
        batch = self._copy.batch()
        self._erased.flush(self._copy, batch)
        self._copy.write(batch)

    def _take(self, key: bytes) -> bytes:
        row = self._sent.get(key)
        if row is None:
            raise unfounded(f"ledger {self._own.name!r} row {keys.shown(key)}", "the row is missing")
        self._writer.set(key, row)
        return row

    def _append_block(self, seq: int) -> None:
        number = self._own.number
        block = rows.decode_block(self._take(keys.block(number, seq)))
        commit = block.commit()
        self._writer.set(keys.transaction(number, commit.tx), rows.U64.pack(seq))
        for index, leaf in enumerate(block.leaves):
            self._append_revision(seq, index, decode_leaf(leaf))
        if commit.kind == "seal":
            self._take(keys.seal(number, seq + 1))
        elif commit.kind == "erasure":
            self._take(keys.erasure(number, seq))
            self._erase_own_revisions(seq, block.information)
        level, width = 0, seq + 1
        while width % TILE_WIDTH == 0:
            width //= TILE_WIDTH
            self._take(keys.tile(number, level, width - 1))
            level += 1

    def _append_revision(self, seq: int, index: int, leaf: Leaf) -> None:
        """Copy a revision from the snapshot, and make it its document's newest revision.

        If a later block erases the revision, its row arrives already erased.
        """
        table = table_number(leaf.table)
        stem = stem_of(self._own.number, table, leaf.key)
        op = rows.decode_revision(self._take(stem + keys.revision_suffix(seq, index))).current_op
        stored = self._writer.get(keys.current_of_stem(stem))
        before = None if stored is None else rows.decode_current(stored)
        if (leaf.version, leaf.prev_seq) != (
            (0, None) if before is None else (before.version + 1, before.seq)
        ):
            raise unfounded(
                f"ledger {self._own.name!r} block {seq}",
                f"version {leaf.version} of document {leaf.key!r} does not follow the previous revision",
            )
        self._writer.set(keys.current_of_stem(stem), rows.encode_current(leaf.version, seq, index, op))
        op_before = None if before is None else before.op
        self._count(table, documents=(op == _PUT) - (op_before == _PUT))
        if op == rows.CURRENT_ERASED:
            self._erased.begin(table, seq)
        if op_before == rows.CURRENT_ERASED:
            self._erased.end(table, seq)

    def _erase_own_revisions(self, seq: int, information: bytes) -> None:
        number, erasure = self._own.number, parse_erasure(information)
        table = table_number(erasure.table)
        self._writer.flush()
        if table == CATALOGUE_NUMBER or erasure.table != self._id_of_table(table):
            raise unfounded(f"ledger {self._own.name!r} block {seq}", f"it cannot erase in {erasure.table!r}")
        stem, newer_key = stem_of(number, table, erasure.key), None
        for key, row in _own_revisions(self._copy, self._own, erasure):
            if newer_key is None and (newer := self._copy.last(stem, key)) is not None:
                newer_key = newer[0]
            revision = rows.decode_revision(row)
            place = keys.place_of(key[len(stem) :])
            if revision.erased_by is None and erasure.names(revision.version):
                self._writer.set(key, rows.erased_revision(row, seq))
                self._count(table, size_bytes=-len(revision.payload))
                if revision.op == _PUT:
                    self._erased.add_span(key, newer_key)
                if revision.op == _PUT and newer_key is None:
                    current = rows.encode_current(revision.version, *place, rows.CURRENT_ERASED)
                    self._writer.set(keys.current_of_stem(stem), current)
                    self._count(table, documents=-1)
            newer_key = key

    def _id_of_table(self, table: int) -> str:
        return make_table_id(
            decode_leaf(stored_block(self._copy, self._own.number, table).leaf(0)).key, table
        )

    def _count(self, table: int, *, documents: int = 0, size_bytes: int = 0) -> None:
        use = self._known.uses.get(table) or rows.TableUse()
        self._known.uses[table] = rows.TableUse(
            use.last_seq, use.documents + documents, use.revisions, use.size_bytes + size_bytes
        )


def _own_revisions(copy: Engine, own: LedgerState, erasure: Erasure) -> Iterator[tuple[bytes, bytes]]:
    """The revision rows of the blocks of `own`, from an erasure's last version down to its first."""
    stem, end = under(stem_of(own.number, table_number(erasure.table), erasure.key))
    # Expiry erases the oldest revisions, and a document may have millions of newer revisions.
    first = newest_up_to(copy.cursor(end), stem, erasure.versions[-1][1], own.size - 1)
    if first is None:
        return
    for key, row in copy.scan(first[0], end):
        if rows.version_of(row) < erasure.versions[0][0]:
            return
        yield key, row


def _count_erased(copy: Engine, own: LedgerState, seq: int, erasure: Erasure) -> int:
    """Count the revisions in the blocks of `own` that the missed block `seq` has erased."""
    revisions = (rows.decode_revision(row) for _, row in _own_revisions(copy, own, erasure))
    return sum(each.erased_by == seq and erasure.names(each.version) for each in revisions)
