"""fsck: match erasure blocks with the revisions that lack contents, and with the erasures' own rows."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from stele.format.erasure import Erasure
from stele.format.names import table_number
from storage import keys, rows
from storage.check.findings import FsckReport
from storage.check.fsck.scratch import AWAITING_ERASURE, ScratchRows
from storage.database.disk import differences
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.journal.blocks import Leaf

_DOCUMENT_AT = len(AWAITING_ERASURE) + rows.SALT_SIZE_BYTES
_decode_document = msgspec.msgpack.Decoder(tuple[str, str]).decode


def _awaiting_key(erased_by: int, table: str, key: str, version: int) -> bytes:
    # A row has `erased_by` in place of its salt, so a damaged number can be that long.
    block = erased_by.to_bytes(rows.SALT_SIZE_BYTES)
    return AWAITING_ERASURE + block + rows.encode((table, key)) + rows.U64.pack(version)


def _shown(table: int, key: str) -> bytes:
    return repr((table, key)).encode()


class SeenErasures:
    """The erasure blocks and erased revisions of a ledger that the pass over its journal has seen."""

    def __init__(self, scratch: ScratchRows, number: int) -> None:
        self._scratch = scratch
        self._number = number

    def add_revision(self, leaf: Leaf, erased_by: int) -> None:
        self._scratch.put(_awaiting_key(erased_by, leaf.table, leaf.key, leaf.version), b"")

    def add_block(self, seq: int, erasure: Erasure) -> int:
        """Add an erasure block. Returns the number of added revisions that it accounts for."""
        self._scratch.put(keys.erasure(self._number, seq), _shown(table_number(erasure.table), erasure.key))
        count = 0
        for first, last in erasure.versions:
            start, end = (_awaiting_key(seq, erasure.table, erasure.key, each) for each in (first, last + 1))
            count += sum(1 for _ in self._scratch.scan(start, end))
            self._scratch.delete_range(start, end)
        return count

    def unaccounted(self) -> Iterator[tuple[str, str, int, int]]:
        """Yield (table id, key, version, `erased_by`) of each revision that no block accounts for."""
        for key, _ in self._scratch.scan(*under(AWAITING_ERASURE)):
            table, document = _decode_document(key[_DOCUMENT_AT : -rows.U64.size])
            erased_by = int.from_bytes(key[len(AWAITING_ERASURE) : _DOCUMENT_AT])
            yield table, document, int.from_bytes(key[-rows.U64.size :]), erased_by

    def count_unaccounted(self) -> int:
        return sum(1 for _ in self.unaccounted())

    def check_rows(self, engine: Engine, report: FsckReport, name: str, first_seq: int = 0) -> None:
        """Check that erasure blocks and their cleanup rows match. Ignores the node-local cleanup progress."""
        prefix, end = under(keys.of_ledger(b"E", self._number))
        start = keys.erasure(self._number, first_seq) if first_seq else prefix

        def where(key: bytes) -> str:
            return f"ledger {name!r} erasure {int.from_bytes(key[len(prefix) :])}"

        def stored() -> Iterator[tuple[bytes, bytes]]:
            for key, value in engine.walk(start, end):
                try:
                    row = rows.decode_erasure(value)
                except (msgspec.MsgspecError, UnicodeDecodeError) as error:
                    report.add(where(key), f"the row is unreadable: {error}")
                    continue
                if len(key) != len(prefix) + rows.U64.size:
                    report.add(where(key), f"its key is {key.hex()}")
                yield key, _shown(row.table, row.key)

        for key, found, expected in differences(stored(), self._scratch.scan(start, end)):
            in_row, in_journal = (None if each is None else each.decode() for each in (found, expected))
            report.add(where(key), f"its row names {in_row}, but the journal {in_journal}")
