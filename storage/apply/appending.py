"""Append a block to a ledger's journal, with its revisions. Deterministic, as all of `apply` is."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Literal

from stele.format.block import header_bytes, information_bytes, leaf_end, leaf_with_end
from stele.format.merkle import EMPTY_ROOT, leaf_hash, root_of_leaves
from stele.format.times import format_time
from storage import keys, limits, rows
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.erasure.retention import writes_contents
from storage.errors import BlockBackdated, InvariantBroken
from storage.keys import revision_suffix
from storage.ledger_state import LedgerState
from storage.outcomes import Committed
from storage.rows import OP_NUMBERS, encode_current, revision_head, state_entry

_sha256 = hashlib.sha256


def append_block(
    state: LedgerState,
    transition: Transition,
    tx: bytes,
    by: str,
    idempotency_key: str | None,
    operations: Sequence[Operation],
    further_information: bytes = b"",
    signed: Sequence[bytes] = (),
) -> Committed:
    """Writes the ledger's next block, with one revision per operation.

    `signed` has the canonical JSON of each operation's signatures; it is empty if none has any.
    """
    information = (
        _information(by, idempotency_key, further_information)
        if idempotency_key or further_information
        else _information_of(by)
    )
    return write_block(state, transition, tx, state.next_at(transition.at), information, operations, signed)


def write_block(
    state: LedgerState,
    transition: Transition,
    tx: bytes,
    at: int,
    information: tuple[bytes, bytes],
    operations: Sequence[Operation],
    signed: Sequence[bytes] = (),
) -> Committed:
    """Appends a block with the time `at` and one revision per operation.

    `information` is the transaction's encoded metadata, and its SHA-256.
    """
    seq = state.tree.size
    versions, leaves, hashes = write_revisions(state, transition, tx, at, seq, operations, signed)
    revision_root = root_of_leaves(hashes)
    header = header_bytes(
        ledger=state.row.id,
        seq=seq,
        prev=state.head,
        at_us=at,
        tx=tx,
        information_hash=information[1],
        revision_count=len(leaves),
        revision_root=revision_root,
    )
    block = rows.transaction_block(
        ledger=state.row.id,
        seq=seq,
        prev=state.head,
        at_us=at,
        tx=tx,
        information=information[0],
        leaves=leaves,
        revision_root=revision_root,
    )
    extend_journal(state, transition, header, block, at)
    return Committed(seq, at, tx, tuple(versions))


def _information(by: str, idempotency_key: str | None, further: bytes) -> tuple[bytes, bytes]:
    """A transaction's metadata as JSON, and its SHA-256. `further` is a JSON object with extra fields."""
    information = information_bytes(by, idempotency_key, further)
    return information, hashlib.sha256(information).digest()


@lru_cache(maxsize=limits.WRITERS_CACHED)
def _information_of(by: str) -> tuple[bytes, bytes]:
    """The encoded metadata that names only the writer `by`, and its SHA-256. Cached."""
    return _information(by, None, b"")


def write_revisions(
    state: LedgerState,
    transition: Transition,
    tx: bytes,
    at: int,
    seq: int,
    operations: Sequence[Operation],
    signed: Sequence[bytes],
    erased: Mapping[int, tuple[str, int]] | None = None,
) -> tuple[list[int], list[bytes], list[bytes]]:
    """Writes a revision per operation; returns the versions, leaves and leaf hashes.

    This is the hot loop of a bulk load: it looks up nothing for documents that are known to be new.
    `erased` has, by index, the commitment and the erasure block of revisions imported without content.
    """
    versions, leaves, hashes = [], [], []
    unsealed, current_rows, revision_rows = state.unsealed, transition.current_rows, transition.revision_rows
    table = None
    for index, operation in enumerate(operations):
        if table is None or operation.table != table.name:
            table = state.tables[operation.table]
            transition.use(table, seq)
        op, salt, payload = operation.op, operation.salt, operation.payload
        if op == "update":
            raise InvariantBroken(f"ledger {state.name!r}: an update was not evaluated")
        key = operation.key.encode()
        current_key = table.current_prefix + key
        if current_key > table.last_key:
            table.last_key = current_key
            previous = None
        else:
            previous = current_rows.get(current_key) or transition.stored[current_key]
        commitment = _sha256(salt + payload).hexdigest()
        table.revisions += 1
        table.size_bytes += len(payload)
        state.content_size_bytes += len(payload)
        if not table.field_survey.has_undeclared:
            table.field_survey.note(payload)
        if previous is None:
            table.key_survey.note(operation.key)
            version = stored_prev = 0
            end = table.first_leaf_end if op == "put" else leaf_end(table.id, 0, op, None)
        else:
            version, prev_seq = rows.current_version_and_seq(previous)
            version, stored_prev = version + 1, prev_seq + 1
            end = leaf_end(table.id, version, op, prev_seq)
        number = stored = OP_NUMBERS[op]
        if signed and signed[index]:
            end = leaf_end(table.id, version, op, stored_prev - 1 if stored_prev else None, signed[index])
            stored = rows.stored_op(number, True)
        revision = revision_head(version, index, stored, at, stored_prev, tx, salt) + payload
        if erased and index in erased:
            commitment, erased_by = erased[index]
            revision = rows.erased_revision(revision, erased_by)
            number = rows.decode_revision(revision).current_op
            if number == rows.CURRENT_ERASED:
                transition.erased(state).begin(table.number, seq)
        # The last byte of a current row is the operation: 0 for a live document.
        if number == 0:
            table.documents += previous is None or previous[-1] != 0
        else:
            table.documents -= previous is not None and previous[-1] == 0
        leaf = leaf_with_end(commitment, operation.key, end)
        hashed = _sha256(b"\0" + leaf).digest()
        unsealed[table.key_hash_prefix + key] = state_entry(version, seq, hashed)
        current_rows[current_key] = encode_current(version, seq, index, number)
        if previous is not None and previous[-1] == rows.CURRENT_ERASED:
            transition.erased(state).end(table.number, seq)
        revision_rows[table.revisions_prefix + key + b"\0" + revision_suffix(seq, index)] = revision
        versions.append(version)
        leaves.append(leaf)
        hashes.append(hashed)
    return versions, leaves, hashes


def append_record(
    state: LedgerState,
    transition: Transition,
    kind: Literal["erasure", "correction"],
    tx: bytes,
    at: int,
    information: bytes,
) -> None:
    """Appends an erasure or clock correction block: no revisions, only the JSON metadata `information`."""
    header = header_bytes(
        ledger=state.row.id,
        seq=state.size,
        prev=state.head,
        at_us=at,
        tx=tx,
        information_hash=hashlib.sha256(information).digest(),
        revision_count=0,
        revision_root=EMPTY_ROOT,
        kind=kind,
    )
    extend_journal(state, transition, header, rows.StoredBlock(header, information), at)


def extend_journal(
    state: LedgerState,
    transition: Transition,
    header: bytes,
    block: rows.StoredBlock,
    at: int,
) -> None:
    """Appends a block with this header to the journal, and its hash to the tree. Raises BlockBackdated."""
    if at < transition.earliest_at and state.phase == "live":
        raise BlockBackdated(state.name, state.size, format_time(at))
    number = state.number
    transition.blocks[keys.block(number, state.tree.size)] = row = rows.encode(block)
    state.blocks_size_bytes += len(row)
    state.recent_blocks.pop(state.tree.size - limits.RECENT_BLOCKS, None)
    if len(row) <= limits.RECENT_BLOCK_SIZE_BYTES_MAX:
        state.recent_blocks[state.tree.size] = block
    state.head = leaf_hash(header)
    state.last_at = at
    if writes_contents(state, block):
        state.written_at = at
    for level, index, tile in state.tree.append(state.head):
        transition.put(keys.tile(number, level, index), tile)
    transition.changed(state)
