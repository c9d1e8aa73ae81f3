"""What writes to a table change in its indexes. Deterministic, like all of apply.

Unique indexes are checked against the state after the whole transaction, so that documents may exchange
values.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from stele.rules.index_layout import Document
from storage import keys, rows
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.errors import InvariantBroken
from storage.index.change_log import DocumentChange, Entry
from storage.index.definition import Index, IndexValueTooLarge
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Refused

_PUT = rows.OP_NUMBERS["put"]


class TableChange(NamedTuple):
    """What a transaction changes in the indexes of one table."""

    table: TableState
    indexes: tuple[Index, ...]
    documents: list[DocumentChange]


def changes_of(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> list[TableChange] | Refused:
    """What the operations of one transaction change in indexes, before any of them is written."""
    last: dict[str, dict[str, Operation]] = {}
    for operation in operations:
        if operation.table in state.indexed:
            last.setdefault(operation.table, {})[operation.key] = operation
    found: list[TableChange] = []
    for name, written in last.items():
        changed = _changes_of_table(transition, state.indexed[name], written)
        if isinstance(changed, Refused):
            return changed
        found.append(changed)
    return found


def write_changes(transition: Transition, changes: Sequence[TableChange], seq: int) -> None:
    """Applies the changes that block `seq` makes in indexes, and logs them."""
    for table, indexes, documents in changes:
        transition.indexes.change(indexes, documents)
        transition.indexes.log(table, indexes, documents, seq)


def _changes_of_table(
    transition: Transition, table: TableState, written: dict[str, Operation]
) -> TableChange | Refused:
    indexes = table.kept_indexes
    nothing = (b"",) * len(indexes)
    documents: list[DocumentChange] = []
    holders: dict[bytes, str] = {}
    for key, operation in written.items():
        after: tuple[Entry, ...] = nothing
        if operation.op == "put":
            document, entries = Document(operation.payload), list[bytes]()
            for index in indexes:
                values = index.values_of(document)
                try:
                    encoded = index.encoded(values)
                except IndexValueTooLarge as error:
                    return _too_large(table, key, error)
                entries.append(encoded)
                if index.definition.unique and None not in values:
                    other = holders.setdefault(index.prefix + encoded, key)
                    if other != key:
                        return _violation(table, index, key)
            after = tuple(entries)
        documents.append(DocumentChange(key, _entries_now(transition, table, indexes, key) or nothing, after))
    for place, index in enumerate(indexes):
        if not index.definition.unique:
            continue
        for each in documents:
            entry = each.after[place]
            if entry and entry != each.before[place] and index.prefix + entry in holders:
                holder = transition.indexes.holder(index, entry)
                # Another document that the transaction writes has other values now, or was found above.
                if holder and holder not in written:
                    return _violation(table, index, each.key)
    return TableChange(table, indexes, documents)


def forbidden_lines(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> dict[int, Refused]:
    """Operations that violate an index, by their positions, if each is a write of its own."""
    found: dict[int, Refused] = {}
    holders: dict[bytes, str] = {}
    held: dict[tuple[str, str], list[bytes]] = {}
    for at, operation in enumerate(operations):
        table = state.indexed.get(operation.table)
        if table is None:
            continue
        place, key = (operation.table, operation.key), operation.key
        if place not in held:
            indexes = table.kept_indexes
            entries = _entries_now(transition, table, indexes, key) or ()
            held[place] = [index.prefix + entry for index, entry in zip(indexes, entries, strict=False)]
        refused = _line_refusal(transition, table, operation, holders)
        if isinstance(refused, Refused):
            found[at] = refused
            continue
        holders |= dict.fromkeys(held[place], "") | dict.fromkeys(refused, key)
        held[place] = refused
    return found


def _line_refusal(
    transition: Transition, table: TableState, operation: Operation, holders: dict[bytes, str]
) -> Refused | list[bytes]:
    """The refusal of an operation, or the unique values that its document has afterwards.

    `holders` has the documents that hold values because of earlier operations.
    """
    wanted: list[bytes] = []
    if operation.op == "delete":
        return wanted
    document = Document(operation.payload)
    for index in table.kept_indexes:
        values = index.values_of(document)
        try:
            encoded = index.encoded(values)
        except IndexValueTooLarge as error:
            return _too_large(table, operation.key, error)
        if index.definition.unique and None not in values:
            holder = holders.get(index.prefix + encoded)
            if holder is None:
                holder = transition.indexes.holder(index, encoded)
            if holder not in ("", operation.key):
                return _violation(table, index, operation.key)
            wanted.append(index.prefix + encoded)
    return wanted


def _too_large(table: TableState, key: str, error: IndexValueTooLarge) -> Refused:
    return Refused("index-value-too-large", f"document {key!r} in {table.name!r}: {error}")


def _violation(table: TableState, index: Index, key: str) -> Refused:
    # Do not name the other document: the writer may lack permission to read the table. Do not quote values:
    # refusals are stored, and would outlive an erasure.
    return Refused(
        "unique-violation",
        f"another document in {table.name!r} has the same {', '.join(index.definition.fields)} as {key!r}, "
        f"and index {index.definition.name!r} is unique",
    )


def _entries_now(
    transition: Transition, table: TableState, indexes: Sequence[Index], key: str
) -> tuple[bytes, ...] | None:
    """The entries of a document's newest revision in each index; None if it does not exist."""
    encoded = key.encode()
    current = transition.current(table, table.current_prefix + encoded)
    if current is None or current.op != _PUT:
        return None
    place = encoded + b"\0" + keys.revision_suffix(current.seq, current.leaf_index)
    row = transition.revision(table.revisions_prefix + place)
    if row is None:
        raise InvariantBroken(f"the newest revision of {key!r} in table {table.id!r} is missing")
    return entries_of(indexes, row)


def entries_of(indexes: Sequence[Index], revision: bytes) -> tuple[bytes, ...]:
    """The entries in each index of the document in a revision's row.

    If its values are too large, the document has no entry yet in an index that is being built.
    """
    document = Document(revision[rows.REVISION_HEAD_SIZE_BYTES :])
    found: list[bytes] = []
    for index in indexes:
        try:
            found.append(index.encoded(index.values_of(document)))
        except IndexValueTooLarge:
            found.append(b"")
    return tuple(found)
