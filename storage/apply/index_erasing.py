"""Remove erased contents from a table's indexes and from their log."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

import msgspec

from stele.rules.provable import tree_key
from storage import keys, rows
from storage.apply.index_writes import entries_of
from storage.apply.transition import Transition
from storage.index.change_log import DocumentChange, Entry
from storage.ledger_state import TableState

_LEAF_MAX = (1 << 32) - 1


def erase_from_indexes(
    transition: Transition, table: TableState, key: str, chosen: Sequence[tuple[bytes, bytes]], seq: int
) -> None:
    """Removes a document from the indexes, before block `seq` erases revisions of it.

    `chosen` are the rows of these revisions, still with their content. The table's index change log records
    that the document changed, but omits the indexed values, which would reveal the content.
    """
    stem = table.revisions_prefix + key.encode() + b"\0"
    places = {keys.place_of(row_key[len(stem) :]): row for row_key, row in chosen}
    current = transition.current(table, table.current_prefix + key.encode())
    if current is not None and current.op == rows.OP_NUMBERS["put"]:
        row = places.get((current.seq, current.leaf_index))
        if row is not None:
            indexes = table.kept_indexes
            nothing: tuple[Entry, ...] = (b"",) * len(indexes)
            before = entries_of(indexes, row)
            transition.indexes.change(indexes, [DocumentChange(key, before, nothing)])
            unknown = DocumentChange(key, (None,) * len(indexes), nothing)
            transition.indexes.log(table, indexes, [unknown], seq)
            for index, values in zip(indexes, before, strict=True):
                if index.provable:
                    removed = {tree_key(values, key): None} if values else {}
                    transition.indexes.change_tree(index, seq, removed, int(index.has_passed(key)))
    # Until the next seal, the nodes or the staged changes of a tree may have an erased revision.
    if any(each.tree and each.tree.is_published for each in table.kept_indexes):
        transition.indexes.seals_due.add(table.ledger.number)
    if current is not None and current.seq < table.index_log.first_seq:
        return  # The log has none of the document's revisions.
    written = transition.written_revisions(stem)
    for row_key, _ in chosen:
        block, _ = keys.place_of(row_key[len(stem) :])
        behind = stem + keys.revision_suffix(block, _LEAF_MAX)
        # Newer revisions sort before it. The log has only the last revision of a document in each block.
        if row_key != _first(transition, written, behind, keys.end_of(stem)):
            continue
        _forget(transition, table, key, block, before=False)
        later = transition.last_revision(written, stem, behind)
        if later is not None:
            _forget(transition, table, key, keys.place_of(later[len(stem) :])[0], before=True)


def _first(transition: Transition, written: list[bytes], start: bytes, end: bytes) -> bytes | None:
    """The lowest row key of a document's revisions in [start, end), or None.

    Searches both the database and `written`, the document's sorted row keys in the pending write batch.
    """
    at = bisect_left(written, start)
    found = transition.disk.cursor(end).seek(start)
    return min([*written[at : at + 1], *([] if found is None else [found[0]])], default=None)


def _forget(transition: Transition, table: TableState, key: str, seq: int, *, before: bool) -> None:
    """Erases a document's indexed values from block `seq` of the index change log.

    The log has the old and new values of each change. Erases the old values if `before` is true, else the new
    values. This is done even for a delete revision, which has no values to hide: skipping it would change the
    outcomes of Raft entries that earlier releases wrote.
    """
    row = transition.indexes.logged(table, seq)
    if row is None:
        return
    unknown: tuple[Entry, ...] = (None,) * len(row.indexes)
    documents = tuple(
        [
            each
            if each.key != key
            else DocumentChange(key, unknown, each.after)
            if before
            else DocumentChange(key, each.before, unknown)
            for each in row.documents
        ]
    )
    transition.indexes.log_again(table, seq, msgspec.structs.replace(row, documents=documents))
