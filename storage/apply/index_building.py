"""Build an index while its table is written to, a few documents with each command.

The commands go through the documents in key order. From the index's creation on, every write maintains it, so
a command adds what documents have now, and adding an entry twice has no effect. Deterministic, like all of
apply.
"""

from __future__ import annotations

import msgspec

from stele.rules.declaration import Declaration
from stele.rules.index_layout import Document, is_rekeyed
from storage import keys, limits, rows
from storage.apply.transition import Transition
from storage.errors import InvariantBroken
from storage.index.definition import BEGUN, REKEYING, Index, IndexValueTooLarge, Progress
from storage.index.survey import Survey
from storage.ledger_state import LedgerState, TableState

_PUT = rows.OP_NUMBERS["put"]


def build(state: LedgerState, transition: Transition, table: TableState, index: Index) -> None:
    """Builds the next part of an index, within the limits of one command."""
    if not index.progress.after:
        # It sees all documents before the index is ready. Readers of a former build keep theirs.
        index.survey = Survey(len(index.definition.fields))
        index.survey.after = None
    progress = _add(state, transition, table, index)
    if progress.state == "failed":
        give_up(state, transition, table, index, progress)
    else:
        transition.indexes.set_progress(index, progress)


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


def _add(state: LedgerState, transition: Transition, table: TableState, index: Index) -> Progress:
    progress, size_bytes = index.progress, 0
    done, after = progress.documents_done, progress.after
    start = table.current_prefix + (after.encode() + b"\0" if after else b"")
    for looked_at, (key, row) in enumerate(transition.current_rows_from(table, start)):
        if looked_at == limits.INDEX_BUILD_DOCUMENTS or size_bytes >= limits.INDEX_BUILD_SIZE_BYTES:
            return msgspec.structs.replace(progress, documents_done=done, after=after)
        after = key[len(table.current_prefix) :].decode()
        current = rows.decode_current(row)
        if current.op != _PUT:
            continue
        place = after.encode() + b"\0" + keys.revision_suffix(current.seq, current.leaf_index)
        revision = transition.revision(table.revisions_prefix + place)
        if revision is None:
            raise InvariantBroken(f"the newest revision of {after!r} in table {table.id!r} is missing")
        size_bytes += len(revision)
        values = index.values_of(Document(revision[rows.REVISION_HEAD_SIZE_BYTES :]))
        try:
            encoded = index.encoded(values)
        except IndexValueTooLarge as error:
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
