"""Saves the results of long scans of a ledger, so that a restart does not repeat them.

Each ledger may have one such row. The row is not replicated, and losing it costs only time. Writes become
durable in order, so the row is never ahead of the rows that it describes, even in a backup. Its checksum
covers the hash of the last block that it describes, and with that the ledger's id and history.

The row has these results:

- the survey of each index. Without it, the node reads the table in the background, and a sorted query may
  have to finish that scan;
- the survey of each table's keys. Without it, the node reads them in the background, and a query in key
  order may have to finish that scan;
- the tables without undeclared fields. Without them, the node reads the declared tables in the background,
  and ADD COLUMN scans until then;
- the oldest erasure that is still in the files. Without it, the start reads all erasures;
- the oldest erasure whose attachments may remain. Without it, the node reads all erasures in the background;
- the oldest block not yet searched for expired idempotency keys. Without it, the node reads the old blocks in
  the background.

A start ignores a row that does not match its checksum, and adds the later blocks to the surveys. Backups and
new members get the row with the database.
"""

from __future__ import annotations

import logging
import struct
from collections.abc import Iterable, Iterator
from hashlib import sha256

import msgspec

from stele.format.errors import FormatError
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.merkle import leaf_hash
from stele.query.values.indexed import Contents
from stele.query.values.key_ranges import KeyShapes
from stele.rules.index_layout import Document
from storage import keys, limits, rows
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.field_survey import FieldSurvey
from storage.index.definition import Index, surveyed
from storage.index.survey import Survey
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.key_survey import KeySurvey
from storage.ledger_state import LedgerState, TableState, stored_block, stored_blocks

UNREADABLE = (InvariantBroken, FormatError, msgspec.MsgspecError, struct.error, ValueError, LookupError)
"""The errors of a damaged row. They only end a survey: the scrub and fsck report damage."""

_VERSION = b"learned-1"
"""Part of the checksum. Change it when `Survey` records other things, so that older rows are ignored."""

_LATER_BLOCKS_MAX = 20_000
"""Beyond this, a start drops the surveys of keys. Release 0.7.0 may write for long without saving the row."""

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
    key_surveys: dict[int, tuple[str | None, KeyShapes]] = {}
    """By the number of the table. Rows of release 0.7.0 lack this member."""
    has_kinds: bool = False
    """Whether `surveys` record the kinds of values. Release 0.8.0 drops them, and this member."""
    all_declared: tuple[int, ...] = ()
    """The numbers of the tables whose `FieldSurvey` has found no undeclared field."""


def save_learned(disk: Disk, state: LedgerState) -> None:
    """Write a ledger's row without a sync, if it has changed. Call between Raft entries."""
    surveys = {(table.number, index.number): _saved(index) for table, index in kept_indexes(state)}
    of_keys = {
        table.number: (table.key_survey.after, table.key_survey.shapes)
        for table in state.tables.values()
        if table.key_survey.after != "" and table.revisions > limits.SCAN_LIMIT_MAX
    }
    large = [each for each in state.tables.values() if each.revisions > limits.SCAN_LIMIT_MAX]
    declared = tuple([each.number for each in large if each.field_survey.is_all_declared])
    sizes = state.size, _cleared_size(state), state.examined_size, state.swept_size
    learned = Learned(*sizes, surveys, of_keys, has_kinds=bool(surveys), all_declared=declared)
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
    of_keys: dict[str, tuple[TableState, KeySurvey]] = {}
    of_fields: dict[str, FieldSurvey] = {}
    end = learned.size
    for table in state.tables.values():
        if table.number in learned.key_surveys and table.last_seq - learned.size < _LATER_BLOCKS_MAX:
            of_keys[table.id] = table, KeySurvey(*learned.key_surveys[table.number])
            end = max(end, table.last_seq + 1)
            if table.number in learned.all_declared:
                of_fields[table.id] = table.field_survey
    for table, index in kept_indexes(state):
        saved = learned.surveys.get((table.number, index.number))
        if saved is not None and learned.has_kinds and saved.types == _types_of(index):
            survey = Survey(len(saved.contents))
            survey.contents, survey.after = saved.contents, saved.after
            # An unfinished scan will not see the documents that the later blocks have replaced.
            survey.since_seq = saved.since_seq if saved.after is None else table.last_seq
            restored.setdefault(table.id, []).append((index, survey))
            end = max(end, table.last_seq + 1)
    try:
        for leaf, payload in _written(
            disk, state, range(learned.size, end), [*restored, *of_fields], of_keys
        ):
            if leaf.table in of_fields:
                of_fields[leaf.table].note(payload)
            if leaf.table in of_keys:
                of_keys[leaf.table][1].note(leaf.key)
            if payload and leaf.table in restored:
                document = Document(payload)
                for index, survey in restored[leaf.table]:
                    surveyed(survey, index.layout, document)
    except UNREADABLE as error:
        _log.warning("ledger %r: ignoring the saved surveys: %s", state.name, error)
        return
    for of_table in restored.values():
        for index, survey in of_table:
            index.survey = survey
    for table, key_survey in of_keys.values():
        table.key_survey = key_survey
    for field_survey in of_fields.values():
        field_survey.after = None


def kept_indexes(state: LedgerState) -> list[tuple[TableState, Index]]:
    """The indexes that writes maintain, and thereby survey, with their tables."""
    return [(table, index) for table in state.indexed.values() for index in table.kept_indexes]


def _written(
    disk: Disk, state: LedgerState, seqs: range, indexed: Iterable[str], others: Iterable[str]
) -> Iterator[tuple[Leaf, bytes]]:
    """Yield the leaves of the blocks that write these tables, with contents if they write an indexed one."""
    journal = Journal(disk, state)
    members, other_members = ([*map(rows.table_member, each)] for each in (indexed, others))
    for _, block in stored_blocks(disk, state.number, seqs.start, seqs.stop):
        ends = b"".join(block.leaf_ends)
        if any(each in ends for each in members):
            yield from ((decode_leaf(leaf), row.payload) for leaf, row in journal.revisions(block))
        elif any(each in ends for each in other_members):
            yield from ((decode_leaf(leaf), b"") for leaf in block.leaves)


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
