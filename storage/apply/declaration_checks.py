"""Check writes against the declarations of their tables. Deterministic, like all of apply."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from functools import partial
from typing import Any

from stele.rules.declaration import quoted
from stele.rules.errors import ConstraintViolated, RuleBroken
from stele.rules.references import RULE, Referring, unique_of
from stele.rules.unique_parents import UniqueParents
from stele.rules.writes import check_revision
from storage import rows
from storage.apply.newest_revisions import newest_revision
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.ledger_state import LedgerState
from storage.outcomes import Refused, Violated, located

_DELETE = rows.OP_NUMBERS["delete"]


def violations(
    state: LedgerState, transition: Transition, operations: Sequence[Operation], left_out: Container[int] = ()
) -> Iterator[tuple[int, Refused]]:
    """Yield (position, refusal) for each operation that violates a schema, reference or write-once rule.

    Refused operations, and those at the positions `left_out`, are ignored when the others are checked.
    """
    written: set[bytes] = set()
    references = state.references
    referring: dict[int, Referring] = {}
    deletes_target = False
    documents: dict[int, dict[str, Any] | None] = {}
    for index, operation in enumerate(operations):
        if index in left_out:
            continue
        table, key, is_first = state.tables[operation.table], b"", True
        if table.entry.write_once_seq is not None:
            key = table.current_prefix + operation.key.encode()
            is_first = key not in written and transition.current_row(table, key) is None
        try:
            document = check_revision(
                table.entry, operation.op, operation.key, operation.payload, is_first=is_first
            )
            if operation.op == "delete":
                references.check_delete(table.name, operation.key, is_searched=state.run is not None)
                deletes_target = deletes_target or table.name in references.referrers
            elif state.run is None and references.unique_columns(table.name):
                _check_unique_kept(state, transition, operation)
        except RuleBroken as error:
            yield index, _refusal(error)
        else:
            written.add(key)
            if references.referrers:
                documents[index] = document
    kept = [operations[each] for each in documents]
    parents = _unique_parents(state, transition, kept)
    for index, document in documents.items():
        entry = state.tables[operations[index].table].entry
        if found := references.referring(entry, operations[index].key, document, parents):
            referring[index] = found
    if not referring:
        return
    wanted = {target[:2] for each in referring.values() for target in each.targets}
    if deletes_target or parents.written or not all(has_key(state, transition, *each) for each in wanted):
        yield from _dangling(state, transition, kept, referring)


def _stored(state: LedgerState, transition: Transition, name: str, key: str) -> bytes | None:
    table = state.tables[name]
    row = transition.current_row(table, table.current_prefix + key.encode())
    if row is None or row[-1] != rows.OP_NUMBERS["put"]:
        return None
    return newest_revision(transition, table, key, row)[rows.REVISION_HEAD_SIZE_BYTES :]


def _check_unique_kept(state: LedgerState, transition: Transition, put: Operation) -> None:
    """Refuse a change of a referenced value, for whose children no leader has looked."""
    for columns in state.references.lost(
        put.table, _stored(state, transition, put.table, put.key), put.payload
    ):
        field = quoted(columns[0])
        fact = f"field {field} is referenced, so it cannot change this way: use UPDATE in a transaction"
        raise ConstraintViolated(field, RULE, fact).within(put.table, put.key)


def _unique_parents(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> UniqueParents:
    written: dict[str, dict[str, bytes]] = {}
    tables = {*filter(state.references.unique_columns, {each.table for each in operations})}
    for each in operations:
        if each.table in tables:
            written.setdefault(each.table, {})[each.key] = each.payload

    def holders(table: str, index: str, values: bytes) -> list[str]:
        return [transition.indexes.holder(state.tables[table].indexes[index], values)]

    return UniqueParents(written, holders, partial(_stored, state, transition))


def has_key(state: LedgerState, transition: Transition, name: str, key: str) -> bool:
    """Whether a table has a document with this key, even an erased one."""
    table = state.tables[name]
    row = transition.current_row(table, table.current_prefix + key.encode())
    return row is not None and row[-1] != _DELETE


def _dangling(
    state: LedgerState,
    transition: Transition,
    operations: Sequence[Operation],
    referring: dict[int, Referring],
) -> Iterator[tuple[int, Refused]]:
    """Yield index and refusal of each put that refers to a missing document.

    The state after `operations` counts, without the puts that are refused here.
    """
    puts = Counter([(each.table, each.key) for each in operations])
    last = {(each.table, each.key): each.op for each in operations}
    # If the put of such a parent is refused, its stored row may lack the value.
    by_value = {
        each[:2] for put in referring.values() for each in put.targets if unique_of(each[2])
    } & last.keys()

    def exists(table: str, key: str) -> bool:
        if last.get((table, key)) == "delete":
            return False
        is_stored = (table, key) not in by_value and has_key(state, transition, table, key)
        return bool(puts.get((table, key))) or is_stored

    needing: dict[tuple[str, str], list[int]] = {}
    waiting = [*referring][::-1]
    while waiting:
        if (each := referring.get(index := waiting.pop())) is None:
            continue
        try:
            each.check_written(exists)
        except ConstraintViolated as error:
            refused = _refusal(error)
            if state.run is not None:
                broken = next(key.name for table, target, key in each.targets if not exists(table, target))
                refused = located(refused, each.entry.name, broken)
            yield index, refused
            del referring[index]
            if not needing:
                for at, other in referring.items():
                    for table, key, _ in other.targets:
                        needing.setdefault((table, key), []).append(at)
            place = each.entry.name, each.key
            puts[place] = 0 if place in by_value else puts[place] - 1
            waiting += [] if puts[place] else needing.get(place, [])


def _refusal(error: RuleBroken) -> Refused:
    if isinstance(error, ConstraintViolated):
        return Violated(error.code, str(error), field=error.field, rule=error.rule)
    return Refused(error.code, str(error))
