"""What writes to a table change in its indexes. Deterministic, like all of apply.

Unique indexes are checked against the state after the whole transaction, so that documents may exchange
values.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any

import msgspec

from stele.format.index_keys import encode
from stele.format.index_tree import tag_of
from stele.format.limits import HASH_SIZE_BYTES
from stele.rules.errors import ConstraintViolated, RuleBroken
from stele.rules.index_layout import Document
from stele.rules.provable import tree_key
from storage import rows
from storage.apply.newest_revisions import newest_revision
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.index.change_log import DocumentChange, Entry
from storage.index.definition import Index, IndexValueTooLarge
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Refused, Violated, located

_PUT = rows.OP_NUMBERS["put"]


class TableChange(msgspec.Struct, frozen=True):
    """What a transaction changes in the indexes of one table."""

    table: TableState
    indexes: tuple[Index, ...]
    written: dict[str, Operation]
    """The last operation on each document."""
    documents: list[DocumentChange]
    amounts: dict[tuple[int, str], int]
    """Each document's amount in a provable index's sum, by (index number, document key)."""
    were_erased: set[str]
    """The documents whose newest revision was erased before the transaction."""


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
        changed = _changes_of_table(state, transition, state.indexed[name], written)
        if isinstance(changed, Refused):
            return changed
        found.append(changed)
    return found


def write_changes(
    state: LedgerState, transition: Transition, changes: Sequence[TableChange], seq: int
) -> None:
    """Applies the changes that block `seq` makes in indexes, and logs them."""
    for change in changes:
        step = transition.indexes
        step.change(change.indexes, change.documents)
        step.log(change.table, change.indexes, change.documents, seq)
        for place, index in enumerate(change.indexes):
            if index.provable:
                _change_tree(state, transition, change, place, seq)


def _change_tree(
    state: LedgerState, transition: Transition, change: TableChange, place: int, seq: int
) -> None:
    table, index = change.table, change.indexes[place]
    entries: dict[bytes, tuple[int, bytes] | None] = {}
    erased = 0
    for each in change.documents:
        key, encoded = each.key, each.key.encode()
        if before := each.before[place]:
            entries[tree_key(before, key)] = None
        if after := each.after[place]:
            # The entry for the state map ends with the hash of the revision's leaf.
            hashed = state.unsealed[table.key_hash_prefix + encoded][-HASH_SIZE_BYTES:]
            tag = tag_of(change.written[key].salt, hashed, index.number)
            entries[tree_key(after, key)] = change.amounts[index.number, key], tag
        if index.has_passed(key):  # An import writes revisions that are erased already.
            is_erased = transition.current_rows[table.current_prefix + encoded][-1] == rows.CURRENT_ERASED
            erased += is_erased - (key in change.were_erased)
    transition.indexes.change_tree(index, seq, entries, erased)


def _changes_of_table(
    state: LedgerState, transition: Transition, table: TableState, written: dict[str, Operation]
) -> TableChange | Refused:
    indexes = table.kept_indexes
    nothing = (b"",) * len(indexes)
    documents: list[DocumentChange] = []
    holders: dict[bytes, str] = {}
    change = TableChange(table, indexes, written, documents, {}, set())
    for key, operation in written.items():
        after: tuple[Entry, ...] = nothing
        if operation.op == "put":
            document, after = Document(operation.payload), ()
            for index in indexes:
                if isinstance(found := _new_entry(table, index, key, document), Refused):
                    return found
                values, encoded, amount = found
                if index.provable:
                    change.amounts[index.number, key] = amount
                after += (encoded,)
                if index.definition.unique and None not in values:
                    other = holders.setdefault(index.prefix + encoded, key)
                    if other != key:
                        return _named(state, _violation(table, index, key), table, index)
        before = nothing
        if current := transition.current_row(table, table.current_prefix + key.encode()):
            if current[-1] == _PUT:
                before = entries_of(indexes, newest_revision(transition, table, key, current))
            elif current[-1] == rows.CURRENT_ERASED:
                change.were_erased.add(key)
        documents.append(DocumentChange(key, before, after))
    if holders and (refused := _taken_refusal(state, transition, change, holders)):
        return refused
    return change


def _taken_refusal(
    state: LedgerState, transition: Transition, change: TableChange, wanted: Container[bytes]
) -> Refused | None:
    """Refuses a write whose new unique-index values, `wanted`, belong to a document that it leaves alone."""
    for place, index in enumerate(change.indexes):
        if not index.definition.unique:
            continue
        for each in change.documents:
            entry = each.after[place]
            if entry and entry != each.before[place] and index.prefix + entry in wanted:
                holder = transition.indexes.holder(index, entry)
                # Another document that the transaction writes has other values now, or was refused before.
                if holder and holder not in change.written:
                    return _named(state, _violation(change.table, index, each.key), change.table, index)
    return None


def forbidden_lines(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> dict[int, Refused]:
    """The refusals of bulk load lines that violate an index, by position in `operations`.

    Each line is checked as a separate write.
    """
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
            entries = _entries_now(transition, table, key)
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
    """Check one operation against the table's indexes. Returns a refusal, or the unique keys it takes.

    `holders` maps unique index keys to the documents that own them after the batch's earlier operations.
    """
    wanted: list[bytes] = []
    if operation.op == "delete":
        return wanted
    document = Document(operation.payload)
    for index in table.kept_indexes:
        if isinstance(found := _new_entry(table, index, operation.key, document), Refused):
            return found
        values, encoded, _ = found
        if index.definition.unique and None not in values:
            holder = holders.get(index.prefix + encoded)
            if holder is None:
                holder = transition.indexes.holder(index, encoded)
            if holder not in ("", operation.key):
                return _violation(table, index, operation.key)
            wanted.append(index.prefix + encoded)
    return wanted


def _new_entry(
    table: TableState, index: Index, key: str, document: Document
) -> tuple[list[Any], bytes, int] | Refused:
    """A document's index entry as (values, encoded values, amount to sum), or a refusal.

    The document must obey its table's declaration.
    """
    values = index.values_of(document)
    try:
        if index.provable is None:
            return values, index.encoded(values), 0
        index.provable.checked_key(encoded := encode(values), key)
        return values, encoded, index.provable.units(document)
    except ConstraintViolated as error:
        return Violated(error.code, str(error.within(table.name, key)), field=error.field, rule=error.rule)
    except (IndexValueTooLarge, RuleBroken) as error:
        return Refused("index-value-too-large", f"document {key!r} in {table.name!r}: {error}")


def _violation(table: TableState, index: Index, key: str) -> Refused:
    # Do not name the other document: the writer may lack permission to read the table. Do not quote values:
    # refusals are stored, and would outlive an erasure.
    return Refused(
        "unique-violation",
        f"another document in {table.name!r} has the same {', '.join(index.definition.fields)} as {key!r}, "
        f"and index {index.definition.name!r} is unique",
    )


def _named(state: LedgerState, refused: Refused, table: TableState, index: Index) -> Refused:
    """The refusal with the names as fields. Only the refusals of `Steps` may store them."""
    return refused if state.run is None else located(refused, table.name, index.definition.name)


def _entries_now(transition: Transition, table: TableState, key: str) -> tuple[bytes, ...]:
    """The entries of a document's newest revision in each index; empty if it does not exist."""
    current = transition.current_row(table, table.current_prefix + key.encode())
    if current is None or current[-1] != _PUT:
        return ()
    return entries_of(table.kept_indexes, newest_revision(transition, table, key, current))


def entries_of(indexes: Sequence[Index], revision: bytes) -> tuple[bytes, ...]:
    """Encode a stored revision's indexed values: one byte string for each of `indexes`.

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
