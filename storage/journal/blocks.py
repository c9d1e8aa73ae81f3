"""Reads of a ledger's journal: blocks, the tree's roots and proofs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice

import msgspec

from stele.format.block import parse_header
from stele.format.names import table_name, table_number
from stele.format.signed_write import Signed
from stele.wire.journal import Departure
from storage import keys, rows
from storage.database.disk import Disk
from storage.errors import BlockUnknown, InvariantBroken
from storage.journal.erased_counts import erased_sides
from storage.ledger_state import LedgerState, stored_block, stored_blocks
from storage.scans import LEAF_MAX, revision_of
from storage.view import Revision


class Leaf(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A revision leaf, decoded (docs/reference/formats.md)."""

    commitment: str
    key: str
    op: str
    prev_seq: int | None
    table: str
    version: int
    signed: Signed | None = None


decode_leaf = msgspec.json.Decoder(Leaf).decode


def _encoded_revision(
    leaf: bytes, row: rows.RevisionRow, shows: Callable[[bytes], bool], later: range
) -> bytes:
    if row.erased_by is not None and row.erased_by not in later:
        return b'{"leaf":%b,"erased":%d}' % (leaf, row.erased_by)
    if row.erased_by is not None or not shows(leaf):
        return b'{"leaf":%b}' % leaf
    data = b',"data":' + row.payload if row.payload else b""
    return b'{"leaf":%b,"salt":"%b"%b}' % (leaf, row.salt.hex().encode(), data)


class Journal:
    """The journal of one ledger, as of now.

    Raises `BlockUnknown` for blocks it does not have yet, and `LedgerUnknown` once the ledger is deleted.
    """

    def __init__(self, disk: Disk, state: LedgerState) -> None:
        self._disk = disk
        self._state = state

    @property
    def size(self) -> int:
        self._state.check_not_deleted()
        return self._state.size

    @property
    def ledger_id(self) -> bytes:
        return self._state.row.id

    @property
    def erased_seq(self) -> int:
        return self._state.erased_seq

    def block(self, seq: int) -> rows.StoredBlock:
        if not 0 <= seq < self.size:
            raise BlockUnknown(seq, self.size)
        return stored_block(self._disk, self._state.number, seq)

    def recent_block(self, seq: int) -> rows.StoredBlock:
        """As `block`, but from memory if `apply` has just written it."""
        self._state.check_not_deleted()
        found = self._state.recent_blocks.get(seq)
        return self.block(seq) if found is None else found

    def blocks(self, seqs: range) -> Iterator[tuple[int, rows.StoredBlock]]:
        """Some blocks with their numbers. Successive blocks are read with one scan."""
        if seqs.step == 1 and 0 <= seqs.start < seqs.stop <= self.size:
            return stored_blocks(self._disk, self._state.number, seqs.start, seqs.stop)
        return ((seq, self.block(seq)) for seq in seqs)

    def information(self, seq: int) -> bytes:
        """The metadata JSON of block `seq`, such as its writer, read without decoding the leaves."""
        row = self._disk.get(keys.block(self._state.number, seq)) if 0 <= seq < self.size else None
        return self.block(seq).information if row is None else rows.information_of(row)

    def is_system(self, table_id: str) -> bool:
        """Whether the table with this id is a system table."""
        table = self._state.tables.get(table_name(table_id))
        return table is not None and table.entry.system and table.id == table_id

    def own_leaves(self, block: rows.StoredBlock) -> list[Leaf]:
        """The leaves of a block, without those of system tables."""
        return [each for each in map(decode_leaf, block.leaves) if not self.is_system(each.table)]

    def signers(self, revision: Revision) -> tuple[str, ...]:
        """Verifier keys of the signers of a revision."""
        if not revision.is_signed:
            return ()
        signed = decode_leaf(self.block(revision.seq).leaves[revision.leaf_index]).signed
        return () if signed is None else tuple([each.key for each in signed.signatures])

    def header(self, seq: int) -> bytes:
        return self.block(seq).header

    def leaf_hash(self, seq: int) -> bytes:
        if not 0 <= seq < self.size:
            raise BlockUnknown(seq, self.size)
        return self._state.tree.node(0, seq)

    def revisions(self, block: rows.StoredBlock) -> list[tuple[bytes, rows.RevisionRow]]:
        """The leaf and the row of each revision of a block, in the order of its leaves."""
        self._state.check_not_deleted()
        seq = parse_header(block.header).seq
        found = []
        for index, leaf in enumerate(block.leaves):
            found.append((leaf, self._stored_revision(decode_leaf(leaf), seq, index)))
        return found

    def encoded(self, block: rows.StoredBlock, shows: Callable[[bytes], bool], later: range) -> bytes:
        """A block as JSON, built from its stored bytes, with the contents for which `shows(leaf)` is true.

        An erased revision omits the number of the erasing block if that number is in `later`, because an
        export that a checkpoint proves cannot refer to blocks after its end.
        """
        revisions = [_encoded_revision(leaf, row, shows, later) for leaf, row in self.revisions(block)]
        return b'{"header":%b,"info":%b,"revisions":[%b]}' % (
            block.header,
            block.information,
            b",".join(revisions),
        )

    def changes(
        self, seq: int, block: rows.StoredBlock, wanted: Callable[[Leaf], bool]
    ) -> list[tuple[Leaf, rows.RevisionRow]]:
        """The revisions of block `seq` whose leaves are `wanted`, in their order."""
        leaves = enumerate(map(decode_leaf, block.leaves))
        return [(leaf, self._stored_revision(leaf, seq, index)) for index, leaf in leaves if wanted(leaf)]

    def rows_naming(self, seq: int, block: rows.StoredBlock, table: str) -> Iterator[rows.RevisionRow]:
        """The revisions of one table in a block, without decoding the other leaves."""
        name = table.encode()
        for index, end in enumerate(block.leaf_ends):
            if name in end and table_name((leaf := decode_leaf(block.leaves[index])).table) == table:
                yield self._stored_revision(leaf, seq, index)

    def with_previous(self, leaf: Leaf, seq: int, index: int) -> tuple[Revision, Revision | None]:
        """The revision of a leaf, and the one before it, which may be in the same block."""
        stem = self._stem(leaf.table, leaf.key)
        place = stem + keys.revision_suffix(seq, index)
        if not leaf.version:
            stored = self._disk.get(place)
            found = [] if stored is None else [(place, stored)]
        else:
            found = [*islice(self._disk.walk(place, keys.end_of(stem)), 2)]
        if not found or found[0][0] != place:
            raise self._missing(leaf, seq)
        own, *previous = [revision_of(leaf.key, *each) for each in found]
        return own, previous[0] if previous else None

    def nearest_seq(self, table_id: str, key: str, seq: int, *, descending: bool) -> int | None:
        """The first block from `seq` on, in either direction, with a revision of a document."""
        stem = self._stem(table_id, key)
        if descending:
            row = next(self._disk.walk(stem + keys.revision_suffix(seq, LEAF_MAX), keys.end_of(stem)), None)
        else:
            row = self._disk.last(stem, stem + keys.revision_suffix(seq, 0) + b"\0")
        return None if row is None else keys.place_of(row[0][len(stem) :])[0]

    def erased_sides(self, table_id: str, first_seq: int, last_seq: int) -> int:
        """Count the erased contents among the before and after images of a table's changes in some blocks."""
        return erased_sides(self._disk, self._state.number, table_number(table_id), first_seq, last_seq)

    def _stored_revision(self, leaf: Leaf, seq: int, index: int) -> rows.RevisionRow:
        row = self._disk.get(self._stem(leaf.table, leaf.key) + keys.revision_suffix(seq, index))
        if row is None:
            raise self._missing(leaf, seq)
        return rows.decode_revision(row)

    def _stem(self, table_id: str, key: str) -> bytes:
        return keys.revisions_of_table(self._state.number, table_number(table_id)) + key.encode() + b"\0"

    def _missing(self, leaf: Leaf, seq: int) -> InvariantBroken:
        return InvariantBroken(
            f"ledger {self._state.name!r}: block {seq} names revision {leaf.version} of document"
            f" {leaf.key!r} in {leaf.table!r}, whose row is missing"
        )

    @property
    def shared_size(self) -> int:
        """The number of blocks, excluding those appended here after the ledger moved to another cluster."""
        size, end = self.size, self._state.row.shared_end
        return size if end is None else end.size

    @property
    def departure(self) -> Departure | None:
        """The journal's size and root when the ledger moved to another cluster, or None."""
        move = self._state.row.move
        if move is None or move.state == "paused":
            return None
        return Departure(self.shared_size, self.root(self.shared_size).hex())

    def root(self, size: int) -> bytes:
        self._check_size(size)
        return self._state.tree.root(size)

    def inclusion(self, seq: int, size: int) -> list[bytes]:
        """Inclusion proof of block `seq` in the tree of `size` blocks (RFC 6962, section 2.1.1)."""
        self._check_size(size)
        if not 0 <= seq < size:
            raise BlockUnknown(seq, size)
        return self._state.tree.inclusion(seq, size)

    def consistency(self, old_size: int, new_size: int) -> list[bytes]:
        """Consistency proof between two sizes (RFC 6962, section 2.1.2); empty when they are equal."""
        self._check_size(new_size)
        if not 0 < old_size <= new_size:
            raise BlockUnknown(old_size - 1, new_size)
        return self._state.tree.consistency(old_size, new_size)

    def tile(self, level: int, index: int, width: int) -> bytes:
        """The first `width` hashes of a tile (C2SP tlog-tiles), all of which must exist."""
        self._state.check_not_deleted()
        return self._state.tree.tile(level, index, width)

    def seq_at(self, at: int) -> int | None:
        """The newest block committed at or before `at` (microseconds since the epoch), if any.

        Block times ascend, except where a correction block sets the ledger's clock back. All blocks before a
        correction count as committed by the corrected time. So the binary search starts after the last
        correction whose time is at most `at`.
        """
        low, high = 0, self.size
        for seq, corrected_at in self._state.corrections:
            if corrected_at <= at:
                low = seq + 1
        while low < high:
            middle = (low + high) // 2
            if parse_header(self.header(middle)).at_us <= at:
                low = middle + 1
            else:
                high = middle
        return low - 1 if low else None

    def continues(self, seq: int, commit: rows.Commit) -> bool:
        """Whether block `seq`, with this commit, is followed by another block of its transaction."""
        if seq + 1 >= self.size or commit.kind != "tx":
            return False
        last = self._disk.get(keys.transaction(self._state.number, commit.tx))
        # Before UNIQUE_ID_VERSION, two transactions could have one id, but not one time.
        return int.from_bytes(last or b"") > seq and self.block(seq + 1).commit().at == commit.at

    def run_start(self, seq: int) -> int:
        """The first block of the transaction that has made block `seq`."""
        own = self.block(seq).commit()
        while seq and (before := self.block(seq - 1).commit()).tx == own.tx and before.at == own.at:
            seq -= 1
        return seq

    def is_past(self, at: int, latest: int) -> bool:
        """Whether no later block can get a time at or below `at`: what was committed by then is final.

        Times after `latest` come from a wrong clock and may be corrected, so they prove nothing.
        """
        state = self._state
        if (end := state.row.shared_end) is not None and at > max(end.at_us, state.closed_at):
            return False  # The target of the move may have blocks of that time.
        if any(at <= known <= latest for known in (state.last_at, state.closed_at)):
            return True
        if not self.is_ahead(latest):
            return False
        before = self.seq_at(at - 1)
        reached = 0 if before is None else before + 1
        return reached < self.size and parse_header(self.header(reached)).at_us <= latest

    def is_ahead(self, latest: int) -> bool:
        """Whether a wrong clock has put the ledger's time past `latest`, the latest plausible time (µs)."""
        return max(self._state.last_at, self._state.closed_at) > latest

    def _check_size(self, size: int) -> None:
        if not 0 < size <= self.size:
            raise BlockUnknown(size - 1, self.size)
