"""Apply a transaction of definitions and writes. Deterministic, like all of apply.

Each step appends its usual block. These blocks share one transaction id and one time, and are called a run.

Apply changes a ledger's state in place, and has no undo. So the steps are first tried on a second state,
which is loaded from the disk and never written. The trial is exact, because a restarted replica behaves like
any other. The disk must have the whole state for that, so the command must be first in its Raft entry.
"""

from __future__ import annotations

from hashlib import sha256

from msgspec.structs import replace

from stele.format.canonical import canonicalize
from stele.rules.system import counter_key, restart_key
from storage import keys, limits
from storage.apply.appending import append_block
from storage.apply.catalogue import CatalogueChange, change_entry
from storage.apply.index_roots import BY_CLUSTER
from storage.apply.recovery import load_for_trial
from storage.apply.transact import commit, earlier_outcome, refusal
from storage.apply.transition import Transition
from storage.commands import (
    CreateIndex,
    CreateProvableIndex,
    CreateSystemTable,
    DeclareTable,
    Operation,
    StartCounter,
    Step,
    Steps,
    Transact,
)
from storage.errors import InvariantBroken
from storage.index.definition import BEGUN, VALIDATED, Index
from storage.ledger_state import CATALOGUE_TABLE, LedgerState, Run
from storage.outcomes import Committed, Outcome, Refused, StepRefused, located

_TOO_LARGE = Refused(
    "rule-refused",
    f"a transaction may store {limits.RUN_SIZE_BYTES_MAX} bytes, and each definition stores all of its "
    "table's definition again: split it",
)


def apply_steps(state: LedgerState, transition: Transition, command: Steps) -> Committed | Refused:
    """Commit all steps, or refuse them without effect. The outcome names the run's last block."""
    key, key_hash = command.idempotency_key, b""
    if key is not None:
        key_hash = keys.request_hash(key)
        if (earlier := earlier_outcome(state, transition, command, key, key_hash)) is not None:
            return earlier
    if command.steps and command is not transition.first_command:
        return Refused("malformed", "the leader has proposed steps that are not first in their entry")
    if refused := _outdated(state, transition, command) or _trial_refusal(state, transition, command):
        return refused
    outcome = _run(state, transition, command)
    if isinstance(outcome, Refused) and command.steps:
        raise InvariantBroken(f"ledger {state.name!r}: a step passed its trial, but not: {outcome.detail}")
    if isinstance(outcome, Committed) and not outcome.repeated:
        transition.record_commit(state, outcome, key_hash, command.request_digest)
    return outcome


def _outdated(state: LedgerState, transition: Transition, command: Steps) -> Refused | None:
    """Check what the leader has read and validated. The run's own blocks would fail these checks."""
    for name in command.checked_tables:
        if (table := state.tables.get(name)) is not None and table.last_seq > command.checked_seq:
            return Refused("condition-failed", f"table {name!r} has changed meanwhile: try again")
    catalogue = state.tables[CATALOGUE_TABLE]
    if command.read_seq is not None and catalogue.last_seq > command.read_seq:
        for name, op in dict.fromkeys((each.table, each.op) for each in command.all_operations):
            for entry in [
                entry for entry, key in state.references.acting(name) if op == "delete" or key.unique
            ]:
                current = transition.current(catalogue, catalogue.current_prefix + entry.name.encode())
                if current is not None and current.seq > command.read_seq:
                    detail = f"a table that references table {name!r} was altered meanwhile: try again"
                    return Refused("condition-failed", detail)
    whole = replace(command, operations=command.all_operations, signed=(), system=())
    return refusal(state, transition, whole, ())


def _trial_refusal(state: LedgerState, transition: Transition, command: Steps) -> Refused | None:
    if not command.steps:
        return None
    trial = Transition(transition.disk, transition.at)
    trial.legacy = transition.legacy
    changing = [CATALOGUE_TABLE, state.counters_name, state.roots_name]
    for step in (*command.steps, command):
        changing += (
            [each.table for each in (*step.operations, *step.system)]
            if isinstance(step, Transact)
            else [step.table]
        )
    return _refused(_run(load_for_trial(transition.disk, state, dict.fromkeys(changing)), trial, command))


def _run(state: LedgerState, transition: Transition, command: Steps) -> Committed | StepRefused:
    """Apply the steps, and then the command's own writes, up to the first refusal."""
    first_seq, at = state.size, state.next_at(transition.at)
    size_bytes_max = state.content_size_bytes + limits.RUN_SIZE_BYTES_MAX
    state.run = run = Run(at, limits.RUN_BUILD_DOCUMENTS)
    try:
        for place, step in enumerate(command.steps):
            refused = _apply(state, transition, run, command, step)
            if refused := refused or (_TOO_LARGE if state.content_size_bytes > size_bytes_max else None):
                return replace(located(refused, "" if isinstance(step, Transact) else step.table), step=place)
        own = replace(command, conditions=(), read_seq=None, table_ids=())
        outcome = commit(state, transition, own, range(len(own.operations)))
        if isinstance(outcome, Refused):
            return replace(located(outcome, ""), step=len(command.steps))
        if not outcome.repeated or state.size == first_seq:
            return outcome
        if own.idempotency_key is None:
            return Committed(state.size - 1, at, own.tx, ())
        # Imports and the expiry of idempotency keys find a key in the block that its outcome names.
        return append_block(state, transition, own.tx, own.by, own.idempotency_key, (), own.information)
    finally:
        state.run = None


def _apply(
    state: LedgerState, transition: Transition, run: Run, command: Steps, step: Step
) -> Refused | None:
    if isinstance(step, StartCounter):
        refused = _make_system_table(state, transition, command, state.counters_name, step.salt)
        return refused or _start_counter(state, transition, command, step)
    if isinstance(step, Transact):
        write = replace(step, tx=command.tx, by=command.by)
        return _refused(commit(state, transition, write, range(len(write.operations))))
    if isinstance(step, DeclareTable):
        step = replace(step, checked_seq=state.size)  # `_outdated` has checked.
    if refused := _define(state, transition, run, command, step):
        return refused
    index = state.tables[step.table].indexes[step.index] if isinstance(step, CreateIndex) else None
    if index is not None and index.is_restoring and index.number not in run.validated_indexes:
        return Refused("malformed", f"the leader has not validated a unique index of {step.table!r}")
    return None


def _define(
    state: LedgerState, transition: Transition, run: Run, command: Steps, step: CatalogueChange
) -> Refused | None:
    """Change a table's entry, and refuse an index that fails."""
    if isinstance(step, CreateProvableIndex) and (
        refused := _make_system_table(state, transition, command, state.roots_name, step.salt)
    ):
        return refused
    table = state.tables.get(step.table)
    before = {} if table is None else {each.number: each.progress for each in table.indexes.values()}
    begun = VALIDATED if isinstance(step, CreateIndex) and step.unique else BEGUN
    if refused := _refused(
        change_entry(state, transition, replace(step, tx=command.tx, by=command.by), begun)
    ):
        return refused
    for index in state.tables[step.table].indexes.values():
        if index.progress is not before.get(index.number):
            if index.progress.state == "failed":
                return _unfit(run, step.table, index)
            if step.table in command.checked_tables:
                run.validated_indexes.add(index.number)
    return None


def _make_system_table(
    state: LedgerState, transition: Transition, command: Steps, name: str, salt: bytes
) -> Refused | None:
    if name in state.tables:
        return None
    creation = CreateSystemTable(state.name, name, command.tx, command.at, BY_CLUSTER, sha256(salt).digest())
    return _refused(change_entry(state, transition, creation))


def _refused(outcome: Outcome) -> Refused | None:
    return outcome if isinstance(outcome, Refused) else None


def _unfit(run: Run, table: str, index: Index) -> StepRefused:
    """The refusal of an index whose build failed. It names no document, which the author may not read."""
    name, fields = index.definition.name, ", ".join(index.definition.fields)
    if index.number in run.violated_indexes:
        detail = f"index {name!r} cannot be unique, because documents in {table!r} have the same {fields}"
        return located(Refused("unique-violation", detail), table, name)
    detail = f"index {name!r} cannot hold the {fields} of a document in {table!r}: correct the document first"
    return located(Refused("index-value-too-large", detail), table, name)


def _start_counter(
    state: LedgerState, transition: Transition, command: Steps, step: StartCounter
) -> Refused | None:
    table, counters = state.tables.get(step.table), state.tables[state.counters_name]
    if table is None or not table.active:
        return Refused("table-unknown", f"there is no table {step.table!r}")
    key = counter_key(table.id, step.column)
    if not step.replaces and transition.current_row(counters, counters.current_prefix + key.encode()):
        return Refused("condition-failed", f"column {step.column!r} has got a counter meanwhile: try again")
    put = Operation("put", counters.name, key, canonicalize({"next": str(step.next)}), step.salt)
    by = command.by if step.replaces else BY_CLUSTER  # A restart may be all that its transaction does.
    mark = replace(put, key=restart_key(key), salt=sha256(step.salt + b"restart").digest())
    write = Transact(
        state.name, command.tx, command.at, by, (), system=(put, mark) if step.replaces else (put,)
    )
    return _refused(commit(state, transition, write, ()))
