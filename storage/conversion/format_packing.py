"""Convert the rows of store formats 5 and 6 to those of format 7, which packs blocks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from stele.format.block import parse_header
from storage import keys, rows
from storage.database.engine import Batch, Engine
from storage.errors import InvariantBroken
from storage.outcomes import Refused

FORMAT_5 = b"stele-store-5"
FORMAT_6 = b"stele-store-6"
HALF_PACKED_FORMAT = b"stele-store-converting"
"""The format marker of a store whose conversion is unfinished.

Rows before `_RESUME_AT` are converted. No other version opens such a store.
"""

UNPACKED_FORMATS = FORMAT_5, FORMAT_6, HALF_PACKED_FORMAT

BATCH_SIZE_BYTES = 2 << 20
"""The total size of the old-format rows that are converted in one write batch."""

_RESUME_AT = b"Mconverted"
_LEDGER_PREFIX_SIZE_BYTES = len(keys.of_ledger(b"I", 0))
_SHORT_KEY_SIZE_BYTES = len(keys.idempotency(0, keys.request_hash("")))
_CURRENT_SIZE_BYTES = len(rows.encode_current(0, 0, 0, 0))

_decode_block = msgspec.msgpack.Decoder(tuple[bytes, bytes, tuple[bytes, ...]]).decode
_decode_fields = msgspec.msgpack.Decoder(list[Any]).decode
_decode_pair = msgspec.msgpack.Decoder(tuple[bytes, bytes]).decode

_Changes = Iterator[tuple[bytes, bytes | None]]
"""Rows to put; None deletes one."""


def pack(engine: Engine, next_format: bytes, on_row: Callable[[], None]) -> None:
    """Convert a store of UNPACKED_FORMATS in place.

    Each batch records where the next one begins, so a conversion resumes after a crash. Raises
    StorageFailed, InvariantBroken, and the errors of decoding a damaged row.
    """
    batch = Batch()
    if engine.get(keys.FORMAT) == FORMAT_6:
        batch.put(keys.WAS_FORMAT_6, b"")
    batch.put(keys.FORMAT, HALF_PACKED_FORMAT)
    engine.write(batch, sync=True)
    start = engine.get(_RESUME_AT) or b""
    for kind, convert in sorted(_CONVERSIONS.items()):
        start, end = max(start, kind), keys.end_of(kind)
        while start < end:
            # A scan for each batch: an open one keeps the files of all old rows on the disk.
            batch, size_bytes = Batch(), 0
            for key, row in engine.scan(start, end):
                if size_bytes >= BATCH_SIZE_BYTES:
                    start = key
                    break
                size_bytes += len(key) + len(row)
                _add(batch, convert(engine, key, row))
                on_row()
            else:
                start = end
            batch.put(_RESUME_AT, start)
            engine.write(batch)
    batch = Batch()
    batch.delete(_RESUME_AT)
    batch.put(keys.FORMAT, next_format)
    engine.write(batch, sync=True)


def _add(batch: Batch, changes: _Changes) -> None:
    for key, row in changes:
        if row is None:
            batch.delete(key)
        else:
            batch.put(key, row)


def _block(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    text, information, leaves = _decode_block(row)
    header = parse_header(text)
    block = rows.StoredBlock(text, information)
    if header.kind == "tx":
        block = rows.transaction_block(
            ledger=bytes.fromhex(header.ledger),
            seq=header.seq,
            prev=bytes.fromhex(header.prev),
            at_us=header.at_us,
            tx=bytes.fromhex(header.tx),
            information=information,
            leaves=leaves,
            revision_root=bytes.fromhex(header.revision_root),
        )
    if (block.header, block.leaves) != (text, leaves):
        raise InvariantBroken(f"cannot convert the store: block {header.seq} does not match its header")
    yield key, rows.encode(block)


def _current(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    """Convert a document's newest-revision pointer to format 7: drop its leaf hash."""
    yield key, row[:_CURRENT_SIZE_BYTES]


def _erasure(engine: Engine, key: bytes, row: bytes) -> _Changes:
    """Yield the (key, value) updates that format 7 needs for one stored erasure.

    They flag the document if its newest revision is erased, and advance the table's last-changed block.
    """
    number, erasure = keys.ledger_of(key), rows.decode_erasure(row)
    document = erasure.key.encode()
    current_key = keys.current_of_table(number, erasure.table) + document
    current = rows.decode_current(engine.get(current_key) or b"")
    suffix = keys.revision_suffix(current.seq, current.leaf_index)
    revision = engine.get(keys.revisions_of_table(number, erasure.table) + document + b"\0" + suffix)
    yield current_key, rows.encode_current(*current[:-1], rows.decode_revision(revision or b"").current_op)
    use = keys.table_use(number, erasure.table)
    yield use, max(engine.get(use) or b"", key[_LEDGER_PREFIX_SIZE_BYTES:])


def _first_answer(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    digest, outcome, stream = _decode_fields(row)
    yield key, None
    if outcome is None:
        answer = rows.FirstAnswer(digest, None, stream)
    elif outcome[0] == Refused.__struct_config__.tag:
        return  # See `_refusal`.
    elif isinstance(stream, int):
        answer = rows.legacy_load(digest, stream)
    else:
        answer = rows.FirstAnswer(digest, outcome[1])
    yield key[:_SHORT_KEY_SIZE_BYTES], rows.encode(answer)


def _journal_end(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    """Convert a `JournalEnd` row to format 7: add the checksum, `closed_at` and `corrections`."""
    yield key, rows.with_checksum(rows.encode([*_decode_fields(row), 0, ()]))


def _ledger(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    """Encode a ledger's row again with its optional fields, as an upgraded replica would write it."""
    yield key, rows.encode(rows.decode_ledger(row))


def _line_run(_engine: Engine, key: bytes, row: bytes) -> _Changes:
    """Convert a row of committed bulk load lines: shorten the idempotency hash in its key.

    A converted row, which the scan may meet again, stays as it is.
    """
    yield key, None
    yield key[:_SHORT_KEY_SIZE_BYTES] + key[-rows.U64.size :], row


def _refusal(engine: Engine, key: bytes, row: bytes) -> _Changes:
    if engine.get(keys.WAS_FORMAT_6) is None:
        tx, key_hash = _decode_pair(row)
        yield key, tx
        if key_hash:
            yield keys.idempotency(keys.ledger_of(key), key_hash), rows.encode(rows.legacy_refusal(tx))


_CONVERSIONS: dict[bytes, Callable[[Engine, bytes, bytes], _Changes]] = {
    b"B": _block,
    b"C": _current,
    b"E": _erasure,
    b"I": _first_answer,
    b"J": _journal_end,
    b"L": _ledger,
    b"N": _line_run,
    b"R": _refusal,
}
"""The conversion function for each kind of row (the first byte of its key).

They run in this order, because `_erasure` and `_refusal` write rows of kinds that must be converted already.
"""
