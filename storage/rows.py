"""Values of the state machine's rows. Each has one encoding, so that fsck can compare bytes."""

from __future__ import annotations

import struct
import zlib
from binascii import unhexlify
from collections.abc import Sequence
from functools import cached_property
from hashlib import sha256
from operator import itemgetter
from typing import NamedTuple

import msgspec

from stele.format.block import header_bytes, parse_header
from stele.format.errors import InvalidTime
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.merkle import leaf_hash
from stele.format.times import format_time
from stele.wire.ledgers import Move
from storage.outcomes import Committed, Refused, Violated

U64 = struct.Struct(">Q")
ROOT_SIZE_BYTES = 32
_CURRENT = struct.Struct(">QQIB")
_REVISION = struct.Struct(">QIBQQ16s32s")
_OPERATION_AT = struct.calcsize(">QI")
REVISION_HEAD_SIZE_BYTES = _REVISION.size
"""Size of a revision's row without its payload."""

OPS = ("put", "delete")
OP_NUMBERS = {"put": 0, "delete": 1}
_ERASED = 0x80
"""The flag in a revision's operation byte that marks it as erased. The row then has no payload, and stores
the number of the erasing block in place of the salt.
"""
_SIGNED = 0x40
"""Set in the operation's byte when the revision's leaf has signatures."""
_OPERATION_BITS = ~(_ERASED | _SIGNED)
LEDGER_ID_SIZE_BYTES = 16
SALT_SIZE_BYTES = 32


CURRENT_ERASED = 2
"""The operation in a document's current row once the content of its newest revision, a put, is erased."""


class Current(NamedTuple):
    """The place of a document's newest revision."""

    version: int
    seq: int
    leaf_index: int
    op: int


encode_current = _CURRENT.pack
"""Encodes a `Current`, given its fields in order."""


state_entry = struct.Struct(f">QQ{HASH_SIZE_BYTES}s").pack
"""A document's entry in the state map, after its key hash: version, block and leaf hash of its newest
revision."""


current_fields = _CURRENT.unpack
"""The fields of a `Current` as a plain tuple, which is quicker to make."""

current_version_and_seq = struct.Struct(">QQ").unpack_from
"""The part of a current row that the next revision needs."""


def decode_current(row: bytes) -> Current:
    return Current._make(current_fields(row))


class RevisionRow(NamedTuple):
    """A stored revision. `prev_seq` is the previous version's block, encoded as `prev_seq + 1`, or 0 if None.

    `erased_by` is the block that erased `salt` and `payload`, which are then empty.
    """

    version: int
    leaf_index: int
    op: int
    at: int
    prev_seq: int | None
    tx: bytes
    salt: bytes
    payload: bytes
    erased_by: int | None = None
    is_signed: bool = False

    @property
    def current_op(self) -> int:
        """The code for a `Current` pointer to this revision: `op`, or CURRENT_ERASED for an erased put."""
        erased = self.erased_by is not None and self.op == OP_NUMBERS["put"]
        return CURRENT_ERASED if erased else self.op


revision_head = _REVISION.pack
"""Packs the fixed-size header of a revision's row from the `RevisionRow` fields `version` to `salt`.
Pass `prev_seq + 1` for `prev_seq`, or 0 for None.
"""


def encode_revision(
    version: int,
    leaf_index: int,
    op: int,
    at: int,
    prev_seq: int | None,
    tx: bytes,
    salt: bytes,
    payload: bytes,
    *,
    is_signed: bool = False,
) -> bytes:
    stored_prev = 0 if prev_seq is None else prev_seq + 1
    return revision_head(version, leaf_index, stored_op(op, is_signed), at, stored_prev, tx, salt) + payload


def stored_op(op: int, is_signed: bool) -> int:
    """The operation's byte in a revision's row."""
    return op | _SIGNED if is_signed else op


def version_of(row: bytes) -> int:
    """The version in a revision's row."""
    return int.from_bytes(row[:8], "big")


def is_live(row: bytes) -> bool:
    """Whether a revision's row has a document that was neither deleted nor erased."""
    return row[_OPERATION_AT] & ~_SIGNED == 0


def decode_revision(row: bytes) -> RevisionRow:
    return RevisionRow._make(revision_fields(row))


def revision_fields(
    row: bytes,
) -> tuple[int, int, int, int, int | None, bytes, bytes, bytes, int | None, bool]:
    """The fields of a `RevisionRow` as a plain tuple, which is quicker to make."""
    version, leaf_index, stored, at, stored_prev, tx, salt = _REVISION.unpack_from(row)
    prev_seq = stored_prev - 1 if stored_prev else None
    op, is_signed = stored & _OPERATION_BITS, stored & _SIGNED != 0
    if stored & _ERASED:
        return version, leaf_index, op, at, prev_seq, tx, b"", b"", int.from_bytes(salt, "big"), is_signed
    return version, leaf_index, op, at, prev_seq, tx, salt, row[REVISION_HEAD_SIZE_BYTES:], None, is_signed


def erased_revision(row: bytes, erased_by: int) -> bytes:
    """The row without salt and payload; `erased_by` is the erasure's block."""
    version, leaf_index, op, at, stored_prev, tx, _ = _REVISION.unpack_from(row)
    place = erased_by.to_bytes(SALT_SIZE_BYTES, "big")
    return _REVISION.pack(version, leaf_index, op | _ERASED, at, stored_prev, tx, place)


class TableUse(NamedTuple):
    """What a table holds.

    `last_seq` is the newest block that touched it. `documents` counts live documents, `revisions` all
    revisions, and `size_bytes` their contents that are not erased.
    """

    last_seq: int = 0
    documents: int = 0
    revisions: int = 0
    size_bytes: int = 0


_TABLE_USE = struct.Struct(">4Q")
encode_table_use = _TABLE_USE.pack
"""Encodes a `TableUse`, given its fields in order."""


def decode_table_use(row: bytes) -> TableUse:
    """Decodes a table's usage counts. Raises struct.error."""
    return TableUse._make(_TABLE_USE.unpack(row))


class SharedEnd(msgspec.Struct, array_like=True, frozen=True):
    """A ledger's number of blocks, and the time of its last block, when it moved to another cluster."""

    size: int
    at_us: int


class LedgerRow(msgspec.Struct, array_like=True, frozen=True):
    """A ledger's identity and settings. Times are in microseconds since the epoch.

    While it is `importing`, only imports add blocks; with `indexes_ahead`, they also maintain the indexes.
    Erased revisions are imported without contents, before the blocks that erased them. `awaited` counts the
    revisions whose erasing block has not arrived yet, and `awaits` is the highest number of such a block.
    `quota_size_bytes` limits the ledger's contents and blocks; 0 means no limit.
    The ledger cannot be deleted for `keep_days` after its latest write: the longest retention that one of its
    tables ever had. `corrected_from` is the latest time from which a clock correction has set the ledger
    back. Corrections before MARKED_REQUEST_VERSION have prolonged `keep_days` instead.
    The expired idempotency keys of the first `forgotten_size` blocks are deleted. The last of these keys
    expired at `forgotten_until`.
    `copy_id` distinguishes a ledger that was imported or recovered from others with its id.
    A `move` to another cluster makes the ledger read-only. `shared_end` is set before a moved ledger appends
    a block that the other cluster lacks.
    """

    number: int
    id: bytes
    created_at: int
    deletion_protection: bool
    importing: bool = False
    awaits: int = 0
    quota_size_bytes: int = 0
    keep_days: int = 0
    forgotten_size: int = 0
    forgotten_until: int = 0
    copy_id: str | None = None
    awaited: int = 0
    corrected_from: int = 0
    indexes_ahead: bool = False
    move: Move | None = None
    shared_end: SharedEnd | None = None

    @property
    def has_moved(self) -> bool:
        return self.move is not None and self.move.state == "moved"

    @property
    def takes_erasures(self) -> bool:
        """Whether the ledger accepts erasures: not while it is moving to another cluster."""
        return self.move is None or self.has_moved


class Sealed(msgspec.Struct, array_like=True, frozen=True):
    """Describes a seal: a block that records `state_root`, the Merkle root of the state before that block.

    `size` and `root` are the journal's length and Merkle root, including the seal block.
    """

    size: int
    root: bytes
    state_root: bytes

    @property
    def seal_seq(self) -> int:
        """The number of the block that records `state_root`."""
        return self.size - 1


class JournalEnd(msgspec.Struct, array_like=True, frozen=True):
    """The stored summary of a ledger's journal as of its last block.

    `head` is the leaf hash of the last header. The ring buffer of refused transactions has the numbers from
    `refusals_from` to `refusals_to` (exclusive). `sealed` is the newest seal. Later blocks are dated after
    `closed_at` (microseconds since the epoch). `blocks_size_bytes` is the size of all blocks' rows. Quotas
    count it, so another encoding of blocks needs a protocol version. `corrections` has (block, time) of
    clock corrections. `replayed` is the number of the next transaction to import from another database.
    `written_at` is the time of the last write of contents; store formats before 15 lack it.
    """

    size: int
    head: bytes
    refusals_from: int
    refusals_to: int
    sealed: Sealed | None
    closed_at: int
    corrections: tuple[tuple[int, int], ...]
    blocks_size_bytes: int
    replayed: int | None = None
    written_at: int | None = None


class Commit(NamedTuple):
    """A block's kind, time (microseconds since the epoch), transaction, and previous hash."""

    kind: str
    at: int
    tx: bytes
    prev: bytes


class StoredBlock(msgspec.Struct, array_like=True, frozen=True, dict=True):
    """A block in its compact stored form. `header`, `information` and `leaves` are the JSON that is hashed.

    Payloads and salts are stored only in the revisions' rows. Hexadecimal values of the JSON are stored as
    bytes, and values that follow from the rest of the block are not stored. `head` stores the header: in
    binary for a transaction (`transaction_block`), and as JSON otherwise. Each leaf is split in two: its
    32-byte content hash is in `commitments`, and the JSON text after that hash is in `leaf_ends`.
    """

    head: bytes
    information: bytes
    commitments: bytes = b""
    leaf_ends: tuple[bytes, ...] = ()

    @cached_property
    def leaves(self) -> tuple[bytes, ...]:
        """The Merkle leaves as canonical JSON, one for each revision in the block."""
        digits, size = self.commitments.hex().encode(), 2 * HASH_SIZE_BYTES
        return tuple(
            [
                _LEAF_START + digits[start : start + size] + end
                for start, end in zip(range(0, len(digits), size), self.leaf_ends, strict=True)
            ]
        )

    def leaf(self, index: int) -> bytes:
        """One of `leaves`, without building the others."""
        commitment = self.commitments[index * HASH_SIZE_BYTES : (index + 1) * HASH_SIZE_BYTES]
        return _LEAF_START + commitment.hex().encode() + self.leaf_ends[index]

    @cached_property
    def header(self) -> bytes:
        if not self.head.startswith(_PACKED):
            return self.head
        _, ledger, seq, at, tx, prev = _TRANSACTION_HEAD.unpack_from(self.head)
        return header_bytes(
            ledger=ledger,
            seq=seq,
            prev=prev,
            at_us=at,
            tx=tx,
            information_hash=sha256(self.information).digest(),
            revision_count=len(self.leaf_ends),
            revision_root=self.head[_TRANSACTION_HEAD.size :] or leaf_hash(self.leaves[0]),
        )

    def commit(self) -> Commit:
        """The fields of the header that concern the commit, without building the header."""
        if self.head.startswith(_PACKED):
            _, _, _, at, tx, prev = _TRANSACTION_HEAD.unpack_from(self.head)
            return Commit("tx", at, tx, prev)
        header = parse_header(self.head)
        return Commit(header.kind, header.at_us, unhexlify(header.tx), unhexlify(header.prev))


_PACKED = b"\0"
"""The first byte of a block header stored in packed binary form. A JSON header begins with `{`."""
_TRANSACTION_HEAD = struct.Struct(">1s16sQQ16s32s")
PACKED_TIME_AT = struct.calcsize(">1s16sQ")
"""Offset of the time in a packed header: 8 bytes, microseconds since the epoch."""
_LEAF_START = b'{"commitment":"'
_COMMITMENT_END = len(_LEAF_START) + 2 * HASH_SIZE_BYTES
_commitment_of = itemgetter(slice(len(_LEAF_START), _COMMITMENT_END))
_end_of = itemgetter(slice(_COMMITMENT_END, None))


def transaction_block(
    *,
    ledger: bytes,
    seq: int,
    prev: bytes,
    at_us: int,
    tx: bytes,
    information: bytes,
    leaves: Sequence[bytes],
    revision_root: bytes,
) -> StoredBlock:
    """The block of a transaction. Arguments as for `stele.format.block.header_bytes`.

    The root over a single leaf is that leaf's hash, and is not stored.
    """
    head = _TRANSACTION_HEAD.pack(_PACKED, ledger, seq, at_us, tx, prev)
    return StoredBlock(
        head if len(leaves) == 1 else head + revision_root,
        information,
        unhexlify(b"".join(map(_commitment_of, leaves))),
        tuple(map(_end_of, leaves)),
    )


def decode_block(row: bytes) -> StoredBlock:
    """Decodes a block. Raises msgspec.ValidationError, also if its JSON cannot be built."""
    block = _decode_block(row)
    if len(block.commitments) != HASH_SIZE_BYTES * len(block.leaf_ends):
        raise msgspec.ValidationError("the numbers of its leaves and commitments differ")
    if block.head.startswith(_PACKED):
        root_size_bytes = 0 if len(block.leaf_ends) == 1 else ROOT_SIZE_BYTES
        if len(block.head) != _TRANSACTION_HEAD.size + root_size_bytes:
            raise msgspec.ValidationError(f"its header has {len(block.head)} bytes")
        try:
            format_time(_TRANSACTION_HEAD.unpack_from(block.head)[3])
        except InvalidTime as error:
            raise msgspec.ValidationError(str(error)) from error
    return block


class _BlockStart(msgspec.Struct, array_like=True, frozen=True):
    """The first fields of a `StoredBlock`; decoding skips the others."""

    head: bytes
    information: bytes


def table_member(table_id: str) -> bytes:
    """The JSON fragment `"table":"<id>"`, for finding a table's revisions in encoded leaves or blocks."""
    return b'"table":"%b"' % table_id.encode()


def information_of(row: bytes) -> bytes:
    """A stored block's JSON metadata, read without decoding its leaves. Raises msgspec.ValidationError."""
    return _decode_block_start(row).information


class ErasureRow(msgspec.Struct, array_like=True, frozen=True):
    """An erasure, and this node's progress with it.

    `raft_index` is the Raft entry that brought it: this entry and all before it must leave the Raft log.
    `table` and `key` name the document whose rows must leave the files. `completed_at` is when both were done
    here, in microseconds since the epoch; 0 before. Unlike other rows, this one differs between nodes.
    """

    raft_index: int
    table: int
    key: str
    completed_at: int = 0


class DeletionRow(msgspec.Struct, array_like=True, frozen=True):
    """A deleted ledger whose content this node has not purged from its Raft log and its files.

    `raft_index` is the Raft entry that deleted the ledger. Each node removes this row after its own purge.
    """

    raft_index: int
    ledger: str


class FirstAnswer(msgspec.Struct, array_like=True, frozen=True):
    """The record stored for an idempotency key: the original request's digest, and the block that it made.

    Refusals are not stored: they wrote nothing, and the same request may succeed later. `request_digest` is
    empty once the requested content is erased, because a digest without salt would confirm a guess.

    For a bulk load, `seq` is None, `stream_tx` is the transaction id of the part that was applied last, and
    `table_ids` lists the tables that the load has written to.
    """

    request_digest: bytes
    seq: int | None
    stream_tx: bytes = b""
    table_ids: tuple[str, ...] = ()


def legacy_load(request_digest: bytes, last_line: int) -> FirstAnswer:
    """Build the idempotency record for a bulk load of store format 5: only its last committed line."""
    return FirstAnswer(request_digest, None, U64.pack(last_line))


def legacy_refusal(tx: bytes) -> FirstAnswer:
    """Build the idempotency record for a request that was refused under store format 5.

    That format also refused all retries of the request. The record's key is the untruncated hash of the
    idempotency key, and only conversion/undated.py reads it.
    """
    return FirstAnswer(b"", None, tx)


class LineRun(NamedTuple):
    """Consecutive lines of a bulk stream that were committed in one block, `seq`.

    Their revisions begin at leaf `leaf_index`.
    """

    first_line: int
    line_count: int
    seq: int
    leaf_index: int


_LINE_RUN = struct.Struct(">IQI")


def encode_line_run(run: LineRun) -> bytes:
    """Encodes a range of a bulk load's committed lines. The first line's number is in the row key instead."""
    return _LINE_RUN.pack(run.line_count, run.seq, run.leaf_index)


def decode_line_run(first_line: int, row: bytes) -> LineRun:
    """Decodes a run of committed bulk load lines; `first_line` is from its key. Raises struct.error."""
    return LineRun(first_line, *_LINE_RUN.unpack(row))


_CHECKSUM_SIZE_BYTES = 4


def encode_journal_end(end: JournalEnd) -> bytes:
    """Encodes a journal's summary row with a CRC-32.

    The field `closed_at` cannot be recomputed from other rows, so only the checksum reveals its corruption.
    """
    return with_checksum(encode(end))


def with_checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(_CHECKSUM_SIZE_BYTES, "big") + body


def decode_journal_end(row: bytes) -> JournalEnd:
    """Verifies the row's checksum and decodes it. Raises msgspec.MsgspecError."""
    return _decode_journal_end(checked_journal_end(row))


def checked_journal_end(row: bytes) -> bytes:
    """The row without its checksum. Raises msgspec.ValidationError if that is wrong."""
    body = row[_CHECKSUM_SIZE_BYTES:]
    if zlib.crc32(body).to_bytes(_CHECKSUM_SIZE_BYTES, "big") != row[:_CHECKSUM_SIZE_BYTES]:
        raise msgspec.ValidationError("its checksum is wrong")
    return body


encode = msgspec.msgpack.Encoder().encode
decode_ledger = msgspec.msgpack.Decoder(LedgerRow).decode
_decode_journal_end = msgspec.msgpack.Decoder(JournalEnd).decode
decode_sealed = msgspec.msgpack.Decoder(Sealed).decode
_decode_block_start = msgspec.msgpack.Decoder(_BlockStart).decode
_decode_block = msgspec.msgpack.Decoder(StoredBlock).decode
decode_erasure = msgspec.msgpack.Decoder(ErasureRow).decode
decode_deletion = msgspec.msgpack.Decoder(DeletionRow).decode
decode_first_answer = msgspec.msgpack.Decoder(FirstAnswer).decode
decode_unwritten = msgspec.msgpack.Decoder(Committed | Refused | Violated).decode
