"""Checks all steps of a definition before the first one commits, and describes a failure between steps."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from node.service.writer import refusal
from stele.format.names import make_table_id
from stele.query.postgres.schema_steps import Redeclare, Restart, Step
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable
from stele.rules.changes import check_step
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.references import References
from stele.rules.table import IndexDefinition, Table, TableEntry
from storage.capacity import table_refusal
from storage.ledger_state import LedgerState
from storage.outcomes import Refused
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at


class PartlyDefined(Exception):
    """A definition has failed with `cause`, after it had committed its first `count` steps."""

    def __init__(self, steps: Sequence[Step], count: int, cause: Exception) -> None:
        done, rest = (", ".join(map(_text_of, each)) for each in (steps[:count], steps[count:]))
        super().__init__(
            f"the statement's first steps stay committed ({done}), so do not repeat it: check the other "
            f"steps ({rest}), and make those that are missing with statements of their own"
        )
        self.cause = cause


def _text_of(step: Step) -> str:
    if isinstance(step, CreateIndex):
        return f"CREATE INDEX {step.name}"
    if isinstance(step, DropIndex):
        return f"DROP INDEX {step.index}"
    verb = "CREATE" if isinstance(step, CreateTable) else "DROP" if isinstance(step, DropTable) else "ALTER"
    return f"{verb} TABLE {step.table}"


def check_steps(state: LedgerState, steps: Sequence[Step]) -> None:
    """Raise Problem if a rule or a limit of tables would refuse one of the steps."""
    entries = {name: each.entry for name, each in state.tables.items()}
    for seq, step in enumerate(steps, state.size):
        before = entries.get(step.table)
        if isinstance(step, CreateTable):
            entries[step.table] = TableEntry(step.table, "active", declaration=step.declaration)
        elif before is not None and before.state == "active" and not isinstance(step, Restart):
            before = replace(before, created_seq=seq, released_by=(), released_in=None)
            if isinstance(step, CreateIndex) and _has_failed(state, step):  # The step replaces it.
                before = _without_index(before, step.name)
            after, table_id = _entry_after(before, step, seq), make_table_id(step.table, seq)
            try:
                check_step(Table(table_id, before), Table(table_id, after), seq, Waiver.NONE)
                if isinstance(step, DropTable):
                    References(entries.values()).check_entry(after)
            except RuleBroken as error:
                raise refusal(Refused(error.code, str(error))) from error
            if refused := table_refusal(state, after, seq, legacy_at(LATEST_VERSION)):
                raise refusal(refused)
            entries[step.table] = after


def _entry_after(
    entry: TableEntry, step: CreateIndex | DropIndex | DropTable | Redeclare, seq: int
) -> TableEntry:
    match step:
        case CreateIndex():
            index = IndexDefinition(step.name, seq, step.fields, step.unique)
            return replace(entry, indexes=(*entry.indexes, index))
        case DropIndex():
            return _without_index(entry, step.index)
        case DropTable():
            return replace(entry, state="dropped")
        case Redeclare():
            return replace(entry, declaration=step.after)


def _without_index(entry: TableEntry, name: str) -> TableEntry:
    return replace(entry, indexes=tuple([each for each in entry.indexes if each.name != name]))


def _has_failed(state: LedgerState, step: CreateIndex) -> bool:
    index = state.tables[step.table].indexes.get(step.name) if step.table in state.tables else None
    return index is not None and index.progress.state == "failed"
