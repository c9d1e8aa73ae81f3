"""fsck, first pass: the chain of blocks, their leaves and revisions, and the tiles over them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import msgspec

from stele.format.block import Header, parse_header
from stele.format.canonical import is_json_object
from stele.format.erasure import Erasure, parse_erasure
from stele.format.errors import FormatError
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.names import table_number
from stele.format.times import parse_time
from storage import keys, rows
from storage.check.findings import FsckReport, Progress
from storage.check.fsck.erasures import SeenErasures
from storage.check.fsck.scratch import ScratchRows
from storage.check.fsck.sorted_revisions import SortedRevisions, revision_digest
from storage.database.engine import Engine
from storage.journal.blocks import Leaf, decode_leaf
from storage.journal.tree import JournalTree
from storage.ledger_state import LedgerState

PROGRESS_EVERY_BLOCKS = 256
PROGRESS_EVERY_REVISIONS = 4_096


@dataclass
class CheckedJournal:
    """The results of fsck's pass over the journal, with which later passes compare the stored rows."""

    tree: JournalTree
    revisions: int = 0
    transactions: int = 0
    tiles: int = 0
    seals: int = 0
    uses: dict[int, rows.TableUse] = field(default_factory=dict)
    """Each table's counts and size, by table number. `check_revisions` adds the document counts later."""

    blocks_size_bytes: int = 0

    count_erased_earlier: Callable[[int, Erasure], int] | None = None
    """Counts the revisions that an erasure block has erased in the blocks that the check skips."""

    covers_all_revisions: bool = False
    """Whether each stored revision is known to have its leaf in a block."""


class StateCheck(Protocol):
    """Recomputes the state map from the revisions, and checks the seals."""

    def put(self, table: str, key: str, version: int, seq: int, leaf_hash: bytes) -> None: ...
    def seal(self, where: str, header: Header, size: int, root: bytes) -> None: ...
    def check_end(self, end: rows.JournalEnd) -> None: ...


class JournalCheck:
    """Checks a ledger's blocks in order, each against the hash and time of the previous block."""

    def __init__(
        self,
        engine: Engine,
        report: FsckReport,
        name: str,
        row: rows.LedgerRow,
        state: StateCheck,
        scratch: ScratchRows,
    ) -> None:
        self.engine = engine
        self.report = report
        self.name = name
        self.row = row
        self.prev = bytes(32)
        self.last_at = 0
        self.corrections: tuple[tuple[int, int], ...] = ()
        self.state = state
        self.scratch = scratch
        self.erasures = SeenErasures(scratch, row.number)
        self.first_seq = 0
        self.sorted_revisions: SortedRevisions | None = None
        self.result = CheckedJournal(JournalTree(partial(_recomputed_tile, engine, scratch, row.number)))

    def continue_after(self, known: CheckedJournal, state: LedgerState) -> None:
        """Start the check after the last block of `state`. `known` has the results up to there."""
        self.result, self.first_seq = known, state.size
        self.prev, self.last_at, self.corrections = state.head, state.last_at, state.corrections

    def check_to_end(self, progress: Progress) -> rows.JournalEnd | None:
        """Check the journal's blocks and its summary row. Returns the summary, or None if unreadable."""
        where = f"ledger {self.name!r} end of journal"
        try:
            end = rows.decode_journal_end(self.engine.get(keys.journal_end(self.row.number)) or b"")
        except msgspec.MsgspecError as error:
            self.report.add(where, f"the row is missing or unreadable: {error}")
            return None
        shown = self.report.revisions
        for seq in range(self.first_seq, end.size):
            self.check(seq, self.engine.get(keys.block(self.row.number, seq)))
            if seq % PROGRESS_EVERY_BLOCKS == 0 or self.report.revisions - shown >= PROGRESS_EVERY_REVISIONS:
                shown = self.report.revisions
                progress(f"{self.name}: blocks", seq, end.size)
        progress(f"{self.name}: blocks", end.size, end.size)
        self.check_erased()
        self.check_end(where, end)
        return end

    def where(self, seq: int) -> str:
        return f"ledger {self.name!r} block {seq}"

    def check(self, seq: int, stored: bytes | None) -> None:
        """Checks one block. The next is compared with its stored hash, so that faults do not cascade."""
        where = self.where(seq)
        if stored is None:
            self.report.add(where, "the row is missing")
            return
        try:
            block = rows.decode_block(stored)
        except msgspec.MsgspecError as error:
            self.report.add(where, f"the row is unreadable: {error}")
            return
        self.report.compare(f"{where} row", stored, rows.encode(block))
        self.result.blocks_size_bytes += len(stored)
        header = self._check_header(where, seq, block)
        hashed = leaf_hash(block.header)
        self.prev = hashed
        self.report.blocks += 1
        for level, index, tile in self.result.tree.append(hashed):
            self.result.tiles += 1
            self._check_tile(level, index, tile)
        if header is not None and header.kind == "seal":
            tree = self.result.tree
            self.result.seals += 1
            self.state.seal(where, header, tree.size, tree.root(tree.size))

    def _check_tile(self, level: int, index: int, tile: bytes) -> None:
        where = f"ledger {self.name!r} tile {index} of level {level}"
        self.report.tiles += 1
        key = keys.tile(self.row.number, level, index)
        stored = self.engine.get(key)
        self.report.compare(where, stored, tile)
        if stored != tile:
            self.scratch.put(key, tile)

    def _check_header(self, where: str, seq: int, block: rows.StoredBlock) -> Header | None:
        """Check a header against its block and the previous block. Returns it, or None if unparsable."""
        try:
            header = parse_header(block.header)
            at = header.at_us
        except FormatError as error:
            self.report.add(f"{where} header", f"it is not a valid header: {error}")
            return None
        claims = (
            ("seq", header.seq, seq),
            ("prev", header.prev, self.prev.hex()),
            ("ledger", header.ledger, self.row.id.hex()),
            ("info", header.info, hashlib.sha256(block.information).hexdigest()),
            ("revision_count", header.revision_count, len(block.leaves)),
            (
                "revision_root",
                header.revision_root,
                root_of_leaves([leaf_hash(x) for x in block.leaves]).hex(),
            ),
        )
        for member, stored, expected in claims:
            if stored != expected:
                self.report.add(f"{where} header", f"{member} is {stored}, but {expected} was computed")
        if block.leaves and header.kind != "tx":
            self.report.add(f"{where} header", f"a block of kind {header.kind} has no revisions")
        if header.kind == "correction":
            self.corrections = (*(each for each in self.corrections if each[1] < at), (seq, at))
        elif at < self.last_at:
            self.report.add(f"{where} header", "its time is earlier than that of the previous block")
        self.last_at = at if header.kind == "correction" else max(at, self.last_at)
        if header.kind == "seal":
            named = tuple((corrected, parse_time(then)) for corrected, then in header.corrections)
            self._check_corrections(f"{where} header", named)
        self._check_transaction(where, seq, header)
        if header.kind == "erasure":
            self._check_erasure(where, seq, block.information)
        for index, leaf in enumerate(block.leaves):
            self._check_leaf(f"{where} revision {index}", header, at, index, leaf)
        return header

    def _check_corrections(self, where: str, named: tuple[tuple[int, int], ...]) -> None:
        if named != self.corrections:
            self.report.add(
                where, f"it names the corrections {named}, but the journal has {self.corrections}"
            )

    def check_end(self, where: str, end: rows.JournalEnd) -> None:
        if self.prev != end.head:
            self.report.add(
                where, f"it names head {end.head.hex()}, but the last block hashes to {self.prev.hex()}"
            )
        if end.blocks_size_bytes != self.result.blocks_size_bytes:
            self.report.add(
                where,
                f"it says that blocks take {end.blocks_size_bytes} bytes, but they take "
                f"{self.result.blocks_size_bytes}",
            )
        self._check_corrections(where, end.corrections)
        self.state.check_end(end)

    def _check_erasure(self, where: str, seq: int, information: bytes) -> None:
        """Checks that an erasure has erased all that it names."""
        try:
            erasure = parse_erasure(information)
            number = table_number(erasure.table)
        except ValueError as error:
            self.report.add(where, f"its information is unreadable: {error}")
            return
        use = self.result.uses.get(number, rows.TableUse())
        self.result.uses[number] = use._replace(last_seq=seq)
        wanted = sum(last - first + 1 for first, last in erasure.versions)
        gone = self.erasures.add_block(seq, erasure)
        if self.result.count_erased_earlier is not None:
            gone += self.result.count_erased_earlier(seq, erasure)
        if gone != wanted:
            self.report.add(where, f"it erased {wanted} revisions, but the content of {gone} is gone")

    def check_erased(self) -> None:
        """Reports revisions whose content is missing although no block erased it. Call last.

        Erasures in blocks that an unfinished import still awaits are allowed.
        """
        if self.row.importing and self.erasures.count_unaccounted() <= self.row.awaited:
            return  # Imported blocks may name the wrong erasure. Such an import cannot be finished.
        awaited = range(self.result.tree.size, self.row.awaits + 1) if self.row.importing else range(0)
        for table, key, version, seq in self.erasures.unaccounted():
            if seq not in awaited:
                self.report.add(
                    f"ledger {self.name!r} document {key!r} of {table!r}, version {version}",
                    f"its content is gone, but block {seq} did not erase it",
                )

    def _check_transaction(self, where: str, seq: int, header: Header) -> None:
        stored = self.engine.get(keys.transaction(self.row.number, bytes.fromhex(header.tx)))
        named_seq = int.from_bytes(stored or b"", "big")
        # Before UNIQUE_ID_VERSION, two blocks could have one id. Its row names the later one.
        if seq < named_seq < 1 << 64 and self._has_id(named_seq, header.tx):
            return
        self.result.transactions += 1
        self.report.compare(f"{where} transaction row", stored, rows.U64.pack(seq))

    def _has_id(self, seq: int, tx: str) -> bool:
        try:
            stored = self.engine.get(keys.block(self.row.number, seq))
            return parse_header(rows.decode_block(stored or b"").header).tx == tx
        except (msgspec.MsgspecError, FormatError):
            return False  # The walk reports a damaged block when it reaches it.

    def _check_leaf(self, where: str, header: Header, at: int, index: int, encoded: bytes) -> None:
        """Checks that a revision's stored row matches the content hash and the metadata in its block."""
        self.result.revisions += 1
        self.report.revisions += 1
        try:
            leaf = decode_leaf(encoded)
            number = table_number(leaf.table)
        except (msgspec.MsgspecError, ValueError) as error:
            self.report.add(where, f"its leaf is unreadable: {error}")
            return
        self.state.put(leaf.table, leaf.key, leaf.version, header.seq, leaf_hash(encoded))
        where = f"{where} (document {leaf.key!r} of {leaf.table!r}, version {leaf.version})"
        size_bytes = self._check_revision(where, header, at, index, leaf, number)
        use = self.result.uses.get(number) or rows.TableUse()
        self.result.uses[number] = rows.TableUse(
            header.seq, use.documents, use.revisions + 1, use.size_bytes + size_bytes
        )

    def _check_revision(self, where: str, header: Header, at: int, index: int, leaf: Leaf, table: int) -> int:
        """Compares a revision's row with its leaf. Returns the size of the stored payload."""
        stem = keys.revisions_of_table(self.row.number, table) + leaf.key.encode() + b"\0"
        suffix = keys.revision_suffix(header.seq, index)
        op = rows.OP_NUMBERS.get(leaf.op, 0xFF)
        tx = bytes.fromhex(header.tx)
        if self.sorted_revisions is not None and not self.report.findings:
            # After a finding, the leaf's numbers may not fit into a row.
            blank = rows.encode_revision(
                leaf.version,
                index,
                op,
                at,
                leaf.prev_seq,
                tx,
                bytes(32),
                b"",
                is_signed=leaf.signed is not None,
            )
            digest = revision_digest(stem + suffix, blank[:-32], leaf.commitment)
            size_bytes = self.sorted_revisions.payload_size_bytes(suffix, digest)
            if size_bytes is not None:
                return size_bytes
        stored = self.engine.get(stem + suffix)
        if stored is None:
            self.report.add(where, "its row is missing")
            return 0
        try:
            revision = rows.decode_revision(stored)
        except ValueError as error:
            self.report.add(where, f"its row is unreadable: {error}")
            return 0
        if revision.erased_by is not None:
            self.erasures.add_revision(leaf, revision.erased_by)
        elif hashlib.sha256(revision.salt + revision.payload).hexdigest() != leaf.commitment:
            self.report.add(where, "salt and payload are not what its leaf commits to")
        elif not (is_json_object(revision.payload) if leaf.op == "put" else not revision.payload):
            self.report.add(where, "the content of a put is a JSON object, and a delete has none")
        salt = revision.salt.rjust(32, b"\0")
        expected = rows.encode_revision(
            leaf.version,
            index,
            op,
            at,
            leaf.prev_seq,
            tx,
            salt,
            revision.payload,
            is_signed=leaf.signed is not None,
        )
        if revision.erased_by is not None:
            expected = rows.erased_revision(expected, revision.erased_by)
        self.report.compare(where, stored, expected)
        return len(revision.payload)


def _recomputed_tile(engine: Engine, scratch: ScratchRows, number: int, level: int, index: int) -> bytes:
    """A tile that was compared with its row. `scratch` has the tiles whose rows are wrong or missing."""
    key = keys.tile(number, level, index)
    return scratch.get(key) or engine.get(key) or b""


def check_journal(blocks: JournalCheck, progress: Progress) -> CheckedJournal:
    """Recomputes the chain, the leaves' roots, the revisions' commitments and the tiles."""
    engine, report, name, row, result = blocks.engine, blocks.report, blocks.name, blocks.row, blocks.result
    end = blocks.check_to_end(progress)
    if end is None:
        return result
    if blocks.sorted_revisions is not None and not report.findings:
        result.covers_all_revisions = blocks.sorted_revisions.row_count == result.revisions
    if result.tree.size:
        report.last_blocks[name] = end.size - 1, end.head.hex()
        report.roots[name] = result.tree.root(result.tree.size).hex()
    check_genesis(report, name, row, engine)
    _count_rows(engine, report, name, row.number, b"B", end.size, "blocks")
    _count_rows(engine, report, name, row.number, b"T", result.tiles, "tiles")
    _count_rows(engine, report, name, row.number, b"Z", result.seals, "seals")
    return result


def check_genesis(report: FsckReport, name: str, row: rows.LedgerRow, engine: Engine) -> None:
    stored = engine.get(keys.block(row.number, 0))
    where = f"ledger {name!r}"
    try:
        header = parse_header(rows.decode_block(stored or b"").header)
        if header.name != name or header.at_us != row.created_at:
            report.add(where, "its row does not agree with its genesis block")
    except (msgspec.MsgspecError, FormatError):
        # The walk over the blocks has already reported that the genesis block is wrong.
        return


def _count_rows(
    engine: Engine, report: FsckReport, name: str, number: int, kind: bytes, expected: int, what: str
) -> None:
    """Report an error unless a ledger has `expected` rows of a kind, the count derived from its journal."""
    prefix = keys.of_ledger(kind, number)
    count = sum(1 for _ in engine.walk(prefix, keys.end_of(prefix)))
    if count != expected:
        report.add(f"ledger {name!r} {what}", f"{count} rows are stored, but the journal makes {expected}")
