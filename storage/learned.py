"""Saves the results of long scans of a ledger, so that a restart does not repeat them.

Each ledger may have one such row. The row is not replicated, and losing it costs only time. Writes become
durable in order, so the row is never ahead of the rows that it describes, even in a backup. Its checksum
covers the hash of the last block that it describes, and with that the ledger's id and history.

The row has these results:

- the survey of each index. Without it, the node reads the table in the background, and a sorted query may
  have to finish that scan;
- the oldest erasure that is still in the files. Without it, the start reads all erasures;
- the oldest erasure whose attachments may remain. Without it, the node reads all erasures in the background;
- the oldest block not yet searched for expired idempotency keys. Without it, the node reads the old blocks in
  the background.

A start ignores a row that does not match its checksum, and adds the later blocks to the surveys. Backups and
new members get the row with the database. `steled downgrade` drops it.
"""

from __future__ import annotations

import logging
import struct
from collections.abc import Iterator
from hashlib import sha256

import msgspec

from stele.format.errors import FormatError
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.merkle import leaf_hash
from stele.query.values.indexed import Contents
from stele.rules.index_layout import Document
from storage import keys, rows
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.index.definition import Index, surveyed
from storage.index.survey import Survey
from storage.journal.blocks import Journal, decode_leaf
from storage.ledger_state import LedgerState, TableState, stored_block, stored_blocks

UNREADABLE = (InvariantBroken, FormatError, msgspec.MsgspecError, struct.error, ValueError, LookupError)
"""The errors of a damaged row. They only end a survey: the scrub and fsck report damage."""

_VERSION = b"learned-1"
"""Part of the checksum. Change it when `Survey` records other things, so that older rows are ignored."""

_log = logging.getLogger(__name__)


class SavedSurvey(msgspec.Struct, frozen=True, array_like=True):
    """The `Survey` of an index, valid while the declared `types` of its fields stay the same."""

    types: bytes
    contents: tuple[Contents, ...]
    after: str | None
    since_seq: int


class Learned(msgspec.Struct, frozen=True, array_like=True):
    """What a node knows about a ledger's first `size` blocks. See also `LedgerState`."""

    size: int = 0
    cleared_size: int = 0
    """How many leading blocks have no erasure that this node must still purge from its files."""
    examined_size: int = 0
    swept_size: int = 0
    surveys: dict[tuple[int, int], SavedSurvey] = {}
    """By the numbers of table and index."""


def save_learned(disk: Disk, state: LedgerState) -> None:
    """Write a ledger's row without a sync, if it has changed. Call between Raft entries."""
    surveys = {(table.number, index.number): _saved(index) for table, index in kept_indexes(state)}
    learned = Learned(state.size, _cleared_size(state), state.examined_size, state.swept_size, surveys)
    if learned == Learned(state.size):
        return
    body = msgspec.msgpack.encode(learned)
    checksum = _checksum(state.head, body)
    # After a failed Raft entry, memory may be ahead of the disk.
    if checksum != state.learned_checksum and disk.get(keys.block(state.number, state.size - 1)):
        batch = disk.batch()
        batch.put(keys.learned(state.number), checksum + body)
        disk.write(batch)
        state.learned_checksum = checksum


def load_learned(disk: Disk, state: LedgerState) -> Learned:
    """A ledger's row; an empty one if it is missing, damaged, or of another journal."""
    row = disk.get(keys.learned(state.number))
    if row is None:
        return Learned()
    checksum, body = row[:HASH_SIZE_BYTES], row[HASH_SIZE_BYTES:]
    reason = "they do not match the journal"
    try:
        learned = msgspec.msgpack.decode(body, type=Learned)
        if 0 < learned.size <= state.size:
            head = leaf_hash(stored_block(disk, state.number, learned.size - 1).header)
            if checksum == _checksum(head, body):
                return learned
    except UNREADABLE as error:
        reason = str(error)
    _log.warning("ledger %r: ignoring the saved results of scans: %s", state.name, reason)
    return Learned()


def restore_surveys(disk: Disk, state: LedgerState) -> None:
    """Give a newly loaded ledger its saved surveys, and add the blocks written since."""
    learned = load_learned(disk, state)
    restored: dict[str, list[tuple[Index, Survey]]] = {}
    end = learned.size
    for table, index in kept_indexes(state):
        saved = learned.surveys.get((table.number, index.number))
        if saved is not None and saved.types == _types_of(index):
            survey = Survey(len(saved.contents))
            survey.contents, survey.after = saved.contents, saved.after
            # An unfinished scan will not see the documents that the later blocks have replaced.
            survey.since_seq = saved.since_seq if saved.after is None else table.last_seq
            restored.setdefault(table.id, []).append((index, survey))
            end = max(end, table.last_seq + 1)
    try:
        for table_id, document in _written(disk, state, range(learned.size, end), set(restored)):
            for index, survey in restored[table_id]:
                surveyed(survey, index.layout, document)
    except UNREADABLE as error:
        _log.warning("ledger %r: ignoring the saved surveys of indexes: %s", state.name, error)
        return
    for of_table in restored.values():
        for index, survey in of_table:
            index.survey = survey


def kept_indexes(state: LedgerState) -> list[tuple[TableState, Index]]:
    """The indexes that writes maintain, and thereby survey, with their tables."""
    return [(table, index) for table in state.indexed.values() for index in table.kept_indexes]


def _written(disk: Disk, state: LedgerState, seqs: range, tables: set[str]) -> Iterator[tuple[str, Document]]:
    """Yield (table id, document) for each unerased put of these blocks into these tables."""
    journal, members = Journal(disk, state), [rows.table_member(each) for each in tables]
    for _, block in stored_blocks(disk, state.number, seqs.start, seqs.stop):
        ends = b"".join(block.leaf_ends)
        if any(each in ends for each in members):
            for leaf, row in journal.revisions(block):
                if row.payload and (table_id := decode_leaf(leaf).table) in tables:
                    yield table_id, Document(row.payload)


def _saved(index: Index) -> SavedSurvey:
    survey, after = index.survey, index.survey.after
    if index.progress.state != "ready":
        # The build surveys the rest, but its steps leave no blocks from which to repeat that.
        after = index.progress.after if after is None else min(after, index.progress.after)
    return SavedSurvey(_types_of(index), survey.contents, after, survey.since_seq)


def _types_of(index: Index) -> bytes:
    return msgspec.msgpack.encode(sorted(index.layout.types.items()), order="deterministic")


def _cleared_size(state: LedgerState) -> int:
    pending = [*(each.first_seq for each in state.erasures.summaries), *state.erasures]
    return min(pending, default=max(state.loaded_erasures_size, state.erased_seq + 1))


def _checksum(head: bytes, body: bytes) -> bytes:
    return sha256(_VERSION + head + body).digest()
