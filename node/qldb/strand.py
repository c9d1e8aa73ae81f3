"""Presents a journal as a QLDB strand (block chain): block numbers, hashes and digest.

Normally, each block of a ledger is the QLDB block with the same number. Blocks committed by a QLDB client,
or imported, store QLDB's hashes in their metadata. Any other block uses its leaf hash in Stele's Merkle tree.

In an imported ledger, the numbering skips the blocks that create tables between imported blocks, so that
QLDB's numbers and digests stay valid. If Stele wrote the export, the numbering also skips the blocks that
finish the import, so the ledger keeps the export's digest until it is changed.

A node computes a journal's tree on first use, and caches it (strand_tree.py).
"""

from __future__ import annotations

import asyncio
import base64
import re
from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from dataclasses import dataclass, field
from hashlib import sha256
from time import perf_counter

import msgspec

from node.qldb.errors import QldbError
from node.qldb.strand_tree import StrandTree
from node.query.qldb_blocks import Address, Block
from stele.format.block import parse_header
from stele.format.erasure import parse_erasure
from stele.format.names import make_table_id
from stele.format.times import parse_time
from stele.qldb import tree
from stele.qldb.block_origin import imported_block_hash, is_native
from stele.qldb.export.block import microseconds
from stele.qldb.ids import STEP_SIZE_BYTES, id_bytes, id_text, is_id, step_id
from stele.qldb.ion import IonValue, read_text
from stele.qldb.original import ERASED_AT_ORIGIN
from storage.errors import LedgerUnknown, TableUnknown
from storage.journal.blocks import Journal, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE
from storage.outcomes import Committed
from storage.store import Store
from storage.view import View

QLDB_STRANDS_KEPT = 64
"""Ledgers whose QLDB journal tree is cached."""

SLICE_S = 0.002
"""Yield to other tasks after this long."""

_entries_hash = re.compile(r"\bentriesHash:\{\{([^}]*)\}\}").search
_sequence_no = re.compile(r"\bsequenceNo:(\d+)").search
_tx_time = re.compile(r"txTime:([0-9T:.-]+Z)").match
_timestamp = re.compile(r"\bblockTimestamp:([0-9TZ:.+-]+)").search
_strand_id = re.compile(r'strandId:"(\w+)"').search


class _Information(msgspec.Struct):
    qldb: str | None = None


_information = msgspec.json.Decoder(_Information).decode


class Strand:
    """A ledger's journal with QLDB's block numbers, block hashes and Merkle tree.

    `first` is the number of its first block.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        outline = _information(journal.block(0).information).qldb
        found = None if outline is None else _strand_id(outline)
        self.id = id_text(journal.ledger_id) if found is None else found[1]
        self._is_imported = found is not None
        self.first = 0
        self._next = 1 if self._is_imported else 0
        self._tree = StrandTree(self._recomputed_hash)
        self._run_numbers, self._run_seqs = array("Q"), array("Q")
        """Where each run of consecutive blocks begins, in the tree and in the journal."""

        self._between = range(0)
        """Blocks since the last imported block. They get no QLDB number if an imported block follows."""

        self._is_as_exported = False
        """Whether the ledger was imported from a Stele export, and has had no writes of its own so far."""

        self._catching_up = asyncio.Lock()

    @property
    def ledger_id(self) -> bytes:
        return self._journal.ledger_id

    @property
    def size(self) -> int:
        return self._tree.size

    async def catch_up(self, size: int) -> None:
        """Extend the Merkle tree behind QLDB's digest to cover the ledger's first `size` blocks."""
        async with self._catching_up:
            begun_s = perf_counter()
            while self._next < size or self._between:
                if self._next < size:
                    self._add(self._next)
                    self._next += 1
                else:
                    self._append(self._between[0], self.outline(self._between[0]))
                    self._between = self._between[1:]
                if perf_counter() - begun_s > SLICE_S:
                    await asyncio.sleep(0)
                    begun_s = perf_counter()

    def _add(self, seq: int) -> None:
        outline = self.outline(seq)
        if outline is not None and imported_block_hash(outline) is not None:
            self._between = range(0)
            if not self.size:
                number = _sequence_no(outline)
                self.first = 0 if number is None else int(number[1])
            self._append(seq, outline)
            self._is_as_exported = self._is_as_exported or is_native(outline)
        elif self._is_imported:
            self._is_as_exported = self._is_as_exported and self._is_of_import(seq)
            if not self._is_as_exported:
                self._between = range(seq - len(self._between), seq + 1)
        else:
            self._append(seq, outline)

    def _is_of_import(self, seq: int) -> bool:
        """Whether the import process, rather than a client, may have added this block.

        An import adds seals (blocks that record the state's root hash), repeats the erasures of the exported
        ledger, and writes table changes whose times continue those of the imported blocks.
        """
        block = self._journal.block(seq)
        header = parse_header(block.header)
        if header.kind == "erasure":
            return parse_erasure(block.information).reason == ERASED_AT_ORIGIN
        if not block.leaves:
            return header.kind == "seal"
        imported = parse_header(self._journal.header(self.seq(self.size - 1)))
        is_in_step = header.at_us - imported.at_us == seq - imported.seq
        return is_in_step and decode_leaf(block.leaves[0]).table.startswith(CATALOGUE_TABLE)

    def outline(self, seq: int) -> str | None:
        """The QLDB block stored in journal block `seq`, as Ion text without its documents.

        None if the journal block was not written through QLDB's interfaces.
        """
        information = self._journal.information(seq)
        return _information(information).qldb if b'"qldb":' in information else None

    def tx_time_us(self, seq: int) -> int | None:
        """The `txTime` of a block's revisions; None if it has none, or no client of QLDB has written it."""
        outline = self.outline(seq)
        # The last one is in the last revision. Before the revisions, statements may have any text.
        found = None if outline is None or is_native(outline) else _tx_time(outline, outline.rfind("txTime:"))
        return None if found is None else parse_time(found[1])

    def _hash(self, seq: int, outline: str | None, previous_hash: bytes) -> bytes:
        """QLDB's hash of journal block `seq`."""
        if outline is not None and (imported := imported_block_hash(outline)) is not None:
            return base64.b64decode(imported)
        found = None if outline is None else _entries_hash(outline)
        entries_hash = self._journal.leaf_hash(seq) if found is None else base64.b64decode(found[1])
        return tree.dot(entries_hash, previous_hash)

    def _recomputed_hash(self, number: int, previous_hash: bytes) -> bytes:
        seq = self.seq(number)
        return self._hash(seq, self.outline(seq), previous_hash)

    def _append(self, seq: int, outline: str | None) -> None:
        number = self.size
        self._tree.append(self._hash(seq, outline, self.previous_hash(number)))
        if not number or self.seq(number - 1) != seq - 1:
            self._run_numbers.append(number)
            self._run_seqs.append(seq)

    # Below, numbers start at 0 for the first block in the tree.

    def block_hash(self, number: int) -> bytes:
        return self._tree.read(0, number)

    def previous_hash(self, number: int) -> bytes:
        return self._tree.previous_hash(number)

    def digest(self, size: int) -> bytes:
        return tree.root_of(size, self._tree.read)

    def proof(self, number: int, size: int) -> list[bytes]:
        """The proof from a block's hash to the digest of `size` blocks."""
        return tree.path_of(number, size, self._tree.read)

    def address(self, number: int) -> Address:
        return Address(self.id, self.first + number)

    def number(self, seq: int) -> int | None:
        """The index of block `seq` in QLDB's view of the journal; None if that view skips it."""
        run = bisect_right(self._run_seqs, seq) - 1
        if run < 0:
            return None
        number = self._run_numbers[run] + seq - self._run_seqs[run]
        return number if number < self.size and self.seq(number) == seq else None

    def number_of(self, address: IonValue) -> int | None:
        """The number of the block at an address; None if there is none.

        `address` is an Ion struct. Raises QldbError.
        """
        try:
            found = Address(address["strandId"], address["sequenceNo"])
            number = found.sequence_no - self.first
        except (KeyError, TypeError) as error:
            shown = f'{{strandId:"{self.id}",sequenceNo:0}}'
            raise QldbError("InvalidParameterException", f"write an address as {shown}") from error
        return number if found.strand == self.id and 0 <= number < self.size else None

    def number_at(self, at_us: int) -> int:
        """The first block whose `blockTimestamp` is not before a time; `size` if there is none."""
        return bisect_left(range(self.size), at_us, key=lambda number: self._timestamp_us(self.seq(number)))

    def _timestamp_us(self, seq: int) -> int:
        outline = self.outline(seq) or ""
        found = _timestamp(outline) if imported_block_hash(outline) else None
        if found is None:
            return parse_header(self._journal.header(seq)).at_us // 1000 * 1000
        return microseconds(read_text(found[1]), "blockTimestamp")

    def seq(self, number: int) -> int:
        """Convert a block's position in the QLDB strand to its number in the ledger's journal."""
        run = bisect_right(self._run_numbers, number) - 1
        return self._run_seqs[run] + number - self._run_numbers[run]

    def block(self, number: int) -> Block:
        """Read a block's data for GetBlock. `number` is its QLDB sequence number minus `first`."""
        seq = self.seq(number)
        stored = self._journal.block(seq)
        commit, outline = stored.commit(), self.outline(seq)
        contents = [] if outline is None else [row.payload for _, row in self._journal.revisions(stored)]
        return Block(
            self.address(number),
            id_text(step_id(commit.tx, seq) if self._journal.continues(seq, commit) else commit.tx),
            commit.at,
            self.block_hash(number),
            self.previous_hash(number),
            self._journal.leaf_hash(seq),
            outline,
            contents,
        )


@dataclass
class Strands:
    """Caches QLDB's view of the journal (`Strand`) for the most recently used ledgers."""

    store: Store
    _kept: OrderedDict[bytes, Strand] = field(default_factory=OrderedDict, init=False)

    async def of(self, ledger: str) -> Strand:
        """A ledger's journal as a QLDB block chain (strand), with every block that this node has applied.

        Raises LedgerUnknown and QldbError.
        """
        info = self.store.ledger(ledger)
        if info is None:
            raise LedgerUnknown(ledger)
        if info.importing:
            raise QldbError("ResourceInUseException", f"ledger {ledger} is being imported")
        strand = self._kept.get(info.id)
        if strand is None:
            strand = self._kept[info.id] = Strand(self.store.journal(ledger))
            if len(self._kept) > QLDB_STRANDS_KEPT:
                self._kept.popitem(last=False)
        self._kept.move_to_end(info.id)
        await strand.catch_up(info.size)
        return strand

    def table_of(self, ledger: str, qldb_id: str) -> str | None:
        """Convert QLDB's id of a table to the id in the catalogue."""
        if not is_id(qldb_id):
            return None
        view, given = self.store.view(ledger), id_bytes(qldb_id)
        if isinstance(created := self.store.transaction(ledger, given), Committed):
            leaves = map(decode_leaf, self.store.journal(ledger).block(created.seq).leaves)
            names = (each.key for each in leaves if each.table.startswith(CATALOGUE_TABLE))
            return next((make_table_id(name, created.seq) for name in names), None)
        page = view.revisions(CATALOGUE_TABLE, 0)
        while True:
            for each in page.revisions:
                is_alike = each.tx[:-STEP_SIZE_BYTES] == given[:-STEP_SIZE_BYTES]
                if is_alike and self.id_of(view, each.seq, each.key) == qldb_id:
                    return make_table_id(each.key, each.seq)
            if page.after is None:
                return None
            page = view.revisions(CATALOGUE_TABLE, 0, page.after)

    def table_id(self, view: View, table: str, tx: bytes = b"") -> str:
        """QLDB's id of a table. `tx` as in `id_of`. Raises TableUnknown."""
        found = view.table(table)
        if found is None:
            raise TableUnknown(table)
        return self.id_of(view, found.created_seq, table, tx)

    def id_of(self, view: View, created_seq: int, table: str = "", tx: bytes = b"") -> str:
        """QLDB's id of the `table` that a block created; without `table`, of the index.

        `tx` is the open transaction of a driver, whose definitions `view` shows.
        """
        is_of_driver = bool(tx) and created_seq > view.seq
        if not is_of_driver:
            journal = self.store.journal(view.ledger)
            commit = journal.block(created_seq).commit()
            if not journal.continues(created_seq, commit):
                return id_text(commit.tx)
            tx, last = commit.tx, self.store.transaction(view.ledger, commit.tx)
            is_of_driver = isinstance(last, Committed) and b'"qldb":' in journal.information(last.seq)
        return id_text(table_step_id(tx, table) if table and is_of_driver else step_id(tx, created_seq))

    def index_of(self, view: View, table: str, given: str, tx: bytes) -> str | None:
        """Resolve `given`, an index name or a QLDB index id, to the index name; None if unknown."""
        indexes = view.indexes(table)
        if any(each.name == given for each in indexes):
            return given
        return next(
            (each.name for each in indexes if self.id_of(view, each.created_seq, tx=tx) == given), None
        )


def table_step_id(tx: bytes, table: str) -> bytes:
    """The id of a table that a driver creates. The driver gets it before the table has a block."""
    return tx[:-STEP_SIZE_BYTES] + sha256(tx + table.encode()).digest()[:STEP_SIZE_BYTES]
