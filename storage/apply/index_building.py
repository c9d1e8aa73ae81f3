"""Build an index while its table is written to, a few documents with each command.

The commands go through the documents in key order. From the index's creation on, every write maintains it, so
a command adds what documents have now, and adding an entry twice has no effect. Deterministic, like all of
apply.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter

import msgspec

from stele.format.index_keys import encode_all
from stele.rules.declaration import Declaration
from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document, is_rekeyed
from stele.rules.provable import Provable
from storage import keys, limits, rows
from storage.apply.newest_revisions import newest_revisions
from storage.apply.transition import Transition
from storage.index.definition import BEGUN, REKEYING, Index, IndexValueTooLarge, Progress
from storage.index.provable import Leaves
from storage.index.survey import Survey
from storage.ledger_state import LedgerState, TableState

_HEAD_SIZE_BYTES = rows.REVISION_HEAD_SIZE_BYTES
_SEARCHED_PER_DOCUMENT = 64


@dataclass(slots=True)
class _Part:
    """What one command adds to the tree of a provable index."""

    entries: dict[bytes, tuple[int, bytes]] = field(default_factory=dict)
    erased: int = 0

    def add(self, provable: Provable, leaves: Leaves, key: str, place: bytes, row: bytes) -> None:
        """Compute the index entry of document `key`, and add it to `entries`. Raises RuleBroken.

        `place` and `row` are the database key and value of the document's revision.
        """
        revision = rows.decode_revision(row)
        tree_key, amount = provable.entry(key, Document(revision.payload))
        seq, _ = keys.place_of(place[-keys.REVISION_SUFFIX_SIZE_BYTES :])
        self.entries[tree_key] = amount, leaves.tag(key, seq, revision, provable.definition.created_seq)


def build(state: LedgerState, transition: Transition, table: TableState, index: Index) -> None:
    """Builds the next part of an index, within the limits of one command."""
    if state.run is not None and table.last_seq:
        if state.run.build_documents_left <= 0:
            transition.indexes.set_progress(index, index.progress)
            return
        # A build also searches all revisions of the entry, each at a small part of a document's cost.
        searched = len(transition.revision_rows) // _SEARCHED_PER_DOCUMENT
        state.run.build_documents_left -= min(table.revisions, limits.INDEX_BUILD_DOCUMENTS) + searched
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
    """Rebuilds the indexes whose key encoding the table's new declaration has changed.

    The index change log keeps rows with the old keys. They predate the rebuilt index, so are never compared.
    """
    for index in table.kept_indexes:
        if is_rekeyed(index.definition.fields, before, table.entry.declaration):
            is_enforced = index.definition.unique and (index.progress.state == "ready" or index.is_restoring)
            transition.indexes.forget(index, REKEYING if is_enforced else BEGUN)
            build(state, transition, table, index)  # A small table is done at once.


def give_up(
    state: LedgerState, transition: Transition, table: TableState, index: Index, progress: Progress
) -> None:
    """Stops maintaining an index, and sets its state to `progress`: failed or dropped.

    Deletes its entries. If the table has no other index, also deletes the table's index change log.
    """
    transition.indexes.forget(index, progress)
    if progress.state == "dropped":
        state.dropped_indexes.add((index.table, index.number))
    state.note_indexes(table)
    if not table.kept_indexes:
        transition.indexes.forget_log(table)


def _add(
    state: LedgerState, transition: Transition, table: TableState, index: Index, part: _Part
) -> Progress:
    documents, after = _next_documents(transition, table, index.progress.after, part)
    columns = index.columns_of([revision[_HEAD_SIZE_BYTES:] for _, _, revision in documents])
    entries = encode_all(columns, limits.INDEX_VALUES_SIZE_BYTES_MAX)
    step, is_unique = transition.indexes, index.definition.unique
    if index.provable or is_unique or not all(entries):
        leaves = Leaves(table.id, partial(transition.block, state))
        for document, entry, *values in zip(documents, entries, *columns, strict=True):
            key = document[0]
            try:
                if index.provable:
                    part.add(index.provable, leaves, *document)
                entry = entry or index.encoded(values)
            except (IndexValueTooLarge, RuleBroken) as error:
                return _failed(index, f"document {key!r}: {error}")
            if is_unique and None not in values and (holder := step.holder(index, entry)) not in ("", key):
                if state.run is not None:
                    state.run.violated_indexes.add(index.number)
                fields = ", ".join(index.definition.fields)
                return _failed(index, f"documents {holder!r} and {key!r} have the same {fields}")
            step.add(index, entry, key)
    else:
        step.add_all(index, zip(entries, map(itemgetter(0), documents), strict=True))
    done = index.progress.documents_done + len(documents)
    if after is None:
        return Progress("ready", done, ready_seq=state.size - 1)
    return msgspec.structs.replace(index.progress, documents_done=done, after=after)


def _next_documents(
    transition: Transition, table: TableState, after: str, part: _Part
) -> tuple[list[tuple[str, bytes, bytes]], str | None]:
    """The next live documents to index, each as (key, revision's row key, revision's row).

    Also returns the key after which the next command begins, None at the end of the table.
    """
    found: list[tuple[str, bytes, bytes]] = []
    key_in_place = slice(len(table.revisions_prefix), -1 - keys.REVISION_SUFFIX_SIZE_BYTES)
    rows_left, size_bytes_left = limits.INDEX_BUILD_DOCUMENTS, limits.INDEX_BUILD_SIZE_BYTES
    for place, revision in newest_revisions(transition, table, after) if table.last_seq else ():
        if not rows_left or size_bytes_left <= 0:
            return found, after
        rows_left -= 1
        after = place[key_in_place].decode()
        if rows.is_live(revision):
            size_bytes_left -= len(revision)
            found.append((after, place, revision))
        else:
            part.erased += rows.decode_revision(revision).current_op == rows.CURRENT_ERASED
    return found, None


def _failed(index: Index, detail: str) -> Progress:
    return msgspec.structs.replace(index.progress, state="failed", detail=detail)
