"""Build an index while its table is written to, a few documents with each command.

The commands go through the documents in key order. From the index's creation on, every write maintains it, so
a command adds what documents have now, and adding an entry twice has no effect. Deterministic, like all of
apply.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

import msgspec

from stele.rules.declaration import Declaration
from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document, is_rekeyed
from storage import limits, rows
from storage.apply.transition import Transition
from storage.index.definition import BEGUN, REKEYING, Index, IndexValueTooLarge, Progress
from storage.index.provable import Leaves
from storage.index.survey import Survey
from storage.ledger_state import LedgerState, TableState

_PUT = rows.OP_NUMBERS["put"]


@dataclass(slots=True)
class _Part:
    """What one command adds to the tree of a provable index."""

    entries: dict[bytes, tuple[int, bytes]] = field(default_factory=dict)
    erased: int = 0


def build(state: LedgerState, transition: Transition, table: TableState, index: Index) -> None:
    """Builds the next part of an index, within the limits of one command."""
    if not index.progress.after:
        # It sees all documents before the index is ready. Readers of a former build keep theirs.
        index.survey = Survey(len(index.definition.fields))
        index.survey.after = None
    progress = _add(state, transition, table, index, part := _Part())
    if progress.state == "failed":
        if index.provable:
            progress = msgspec.structs.replace(progress, ready_seq=state.size - 1)
        give_up(state, transition, table, index, progress)
        return
    transition.indexes.set_progress(index, progress)
    if index.provable:
        transition.indexes.change_tree(index, state.size - 1, part.entries, part.erased)
        if progress.state == "ready":
            transition.changed(state)  # It needs a seal now.


def redeclare(
    state: LedgerState, transition: Transition, table: TableState, before: Declaration | None
) -> None:
    """Builds the indexes again whose keys the table's new declaration has changed.

    The log keeps rows with the former keys. Nothing compares them: they precede the new `ready_seq`.
    """
    for index in table.kept_indexes:
        if is_rekeyed(index.definition.fields, before, table.entry.declaration):
            is_enforced = index.definition.unique and (index.progress.state == "ready" or index.is_restoring)
            transition.indexes.forget(index, REKEYING if is_enforced else BEGUN)
            build(state, transition, table, index)  # A small table is done at once.


def give_up(
    state: LedgerState, transition: Transition, table: TableState, index: Index, progress: Progress
) -> None:
    """Stops maintaining an index that failed or was dropped, as `progress` says.

    Its entries are deleted and, with the table's last index, the log.
    """
    transition.indexes.forget(index, progress)
    if progress.state == "dropped":
        state.dropped_indexes.add((index.table, index.number))
    state.note_indexes()
    if not table.kept_indexes:
        transition.indexes.forget_log(table)


def _add(
    state: LedgerState, transition: Transition, table: TableState, index: Index, part: _Part
) -> Progress:
    leaves = Leaves(table.id, partial(transition.block, state))
    progress, size_bytes = index.progress, 0
    done, after = progress.documents_done, progress.after
    start = table.current_prefix + (after.encode() + b"\0" if after else b"")
    for looked_at, (key, row) in enumerate(transition.current_rows_from(table, start)):
        if looked_at == limits.INDEX_BUILD_DOCUMENTS or size_bytes >= limits.INDEX_BUILD_SIZE_BYTES:
            return msgspec.structs.replace(progress, documents_done=done, after=after)
        after = key[len(table.current_prefix) :].decode()
        current = rows.decode_current(row)
        if current.op != _PUT:
            part.erased += current.op == rows.CURRENT_ERASED
            continue
        revision = transition.newest(table, after, current)
        size_bytes += len(revision)
        values = index.values_of(document := Document(revision[rows.REVISION_HEAD_SIZE_BYTES :]))
        try:
            if index.provable:
                place, amount = index.provable.entry(after, document)
                tag = leaves.tag(after, current.seq, rows.decode_revision(revision), index.number)
                part.entries[place] = amount, tag
            encoded = index.encoded(values)
        except (IndexValueTooLarge, RuleBroken) as error:
            return msgspec.structs.replace(progress, state="failed", detail=f"document {after!r}: {error}")
        if index.definition.unique and None not in values:
            holder = transition.indexes.holder(index, encoded)
            if holder not in ("", after):
                detail = (
                    f"documents {holder!r} and {after!r} have the same {', '.join(index.definition.fields)}"
                )
                return msgspec.structs.replace(progress, state="failed", detail=detail)
        transition.indexes.add(index, encoded, after)
        done += 1
    return Progress("ready", done, ready_seq=state.size - 1)
