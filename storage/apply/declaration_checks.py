"""Check writes against the declarations of their tables. Deterministic, like all of apply."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Sequence

from stele.rules.errors import ConstraintViolated, RuleBroken
from stele.rules.references import Referring
from stele.rules.writes import check_revision
from storage import rows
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
    refused: set[int] = set()
    deletes_target = False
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
        except RuleBroken as error:
            refused.add(index)
            yield index, _refusal(error)
        else:
            written.add(key)
            if references.referrers and (found := references.referring(table.entry, operation.key, document)):
                referring[index] = found
    if not referring:
        return
    wanted = {target[:2] for each in referring.values() for target in each.targets}
    if deletes_target or not all(has_key(state, transition, *each) for each in wanted):
        kept = [each for at, each in enumerate(operations) if at not in left_out and at not in refused]
        yield from _dangling(state, transition, kept, referring)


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

    def exists(table: str, key: str) -> bool:
        if last.get((table, key)) == "delete":
            return False
        return bool(puts.get((table, key))) or has_key(state, transition, table, key)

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
            puts[place := (each.entry.name, each.key)] -= 1
            waiting += [] if puts[place] else needing.get(place, [])


def _refusal(error: RuleBroken) -> Refused:
    if isinstance(error, ConstraintViolated):
        return Violated(error.code, str(error), field=error.field, rule=error.rule)
    return Refused(error.code, str(error))
