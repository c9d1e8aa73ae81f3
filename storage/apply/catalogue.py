"""Apply changes of tables, their indexes and their rules.

Each is a document of the catalogue, a table in every ledger, so it is provable like any other write.
Deterministic, like all of apply.
"""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from hashlib import sha256

from msgspec.structs import replace

from stele.format.errors import InvalidSignedWrite
from stele.format.hold import Hold, check_release, release_key
from stele.format.names import make_table_id
from stele.format.signed_write import Signature, SignerKey
from stele.rules.changes import check_change, check_concealed, is_former
from stele.rules.documents import rules_of
from stele.rules.errors import RuleBroken
from stele.rules.holds import conceal, is_concealed, is_replaced, opening_of
from stele.rules.references import new_targets
from stele.rules.system import check_not_reserved, is_counters_name
from stele.rules.table import IndexDefinition, Retention, Table, TableEntry
from storage import limits
from storage.apply.appending import append_block
from storage.apply.erasure import find_table
from storage.apply.index_building import build, give_up, redeclare
from storage.apply.index_roots import BY_CLUSTER, derived_id
from storage.apply.signature_checks import changed_rules, misnamed, rules_replaced
from storage.apply.transition import Transition
from storage.capacity import hold_refusal, table_refusal
from storage.commands import (
    AlterTable,
    BuildIndex,
    ConcealHold,
    CreateDeclaredTable,
    CreateIndex,
    CreateProvableIndex,
    CreateSqlTable,
    CreateSystemTable,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropTable,
    Operation,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    SetApprovals,
    SetRetention,
    UndropTable,
    UndropWithIndexes,
)
from storage.erasure.holds import opened_holds
from storage.errors import TableDropped, no_branch_for
from storage.index.change_log import NO_LOG
from storage.index.definition import BEGUN, RESTORING, Index, Progress
from storage.ledger_state import CATALOGUE_TABLE, LedgerState, TableState
from storage.outcomes import LedgerChanged, Outcome, Refused
from storage.versions.legacy import is_twin, waived_for

_OfKeeping = SetRetention | PlaceHold | ConcealHold | ReleaseHold
_OfRules = _OfKeeping | SetApprovals | DeclareTable
_OfTable = DropTable | UndropTable | CreateIndex | DropIndex | _OfRules
CatalogueChange = CreateTable | _OfTable
_UNCHANGED = LedgerChanged(created=False)


def change_catalogue(
    state: LedgerState, transition: Transition, command: CatalogueChange | BuildIndex
) -> Outcome:
    """Applies a change of a table, its indexes or its rules, or refuses it."""
    if isinstance(command, BuildIndex):
        return _build_index(state, transition, command)
    outcome = change_entry(state, transition, command)
    if isinstance(command, UndropWithIndexes) and not isinstance(outcome, Refused):
        for each in command.indexes:
            if not transition.has_committed(state, each.tx):
                change_entry(state, transition, each, RESTORING if each.unique else BEGUN)
    if isinstance(command, ConcealHold) and not isinstance(outcome, Refused):
        tx, salt = derived_id(state, command.tx), sha256(command.salt).digest()
        return change_entry(state, transition, replace(command, tx=tx, salt=salt))
    return outcome


def change_entry(
    state: LedgerState, transition: Transition, command: CatalogueChange, begun: Progress = BEGUN
) -> Outcome:
    """Check and commit a change of a table's catalogue entry, or refuse it.

    `begun` is the initial build progress of a new index.
    """
    table = state.tables.get(command.table)
    try:
        entry = _next_entry(state, transition, table, command)
        if not isinstance(entry, TableEntry):
            return entry
        placed, opening = entry.holds[-1:], b""
        if isinstance(command, PlaceHold | ConcealHold):
            entry, opening = _concealed(entry, command, state.size)
        before = None if table is None else table.definition
        after = Table(make_table_id(entry.name, entry.created_seq or state.size), entry)
        at_us = state.next_at(transition.at)
        if entry.declaration is not None:
            rules_of(entry.declaration)
        check_change(state.row.id.hex(), before, after, state.size, at_us, waived_for(command))
        check_concealed(entry, state.size, opening)
        state.references.check_entry(entry)
        is_of_user = entry.is_creation and not entry.system and state.phase == "live"
        if is_of_user and not transition.legacy.reserves_no_names:
            check_not_reserved(entry.name)
    except RuleBroken as error:
        return Refused(error.code, str(error))
    except InvalidSignedWrite as error:
        return Refused("rule-refused", str(error))
    legacy = transition.legacy
    refused = table_refusal(state, entry, state.size, legacy, legacy.indexes_per_table_max)
    if isinstance(command, PlaceHold) and not legacy.reserves_no_holds:
        present = opened_holds(entry.holds[:-1], partial(transition.block, state))
        refused = refused or hold_refusal([*present, *placed])
    if isinstance(command, SetApprovals) and command.signed is not None:
        signers = [SignerKey.parse(each.key) for each in command.signed.signatures]
        refused = refused or misnamed(transition, table, signers)
    if not refused and isinstance(command, CreateProvableIndex) and state.roots_table is None:
        # The index then gets the next block, so its entry must be made again.
        return _create_roots(state, transition, command) or change_entry(state, transition, command, begun)
    return refused or _write(state, transition, command, entry, begun, opening)


def _concealed(entry: TableEntry, command: PlaceHold | ConcealHold, seq: int) -> tuple[TableEntry, bytes]:
    """Hides the terms of the hold that block `seq` places, if the command has a salt for them.

    Returns the catalogue entry with the concealed hold, and the encoded terms and salt that reveal it.
    """
    *present, placed = entry.holds
    if placed.id != seq or not command.terms_salt:
        return entry, b""
    salt = command.terms_salt.hex()
    stand_in = conceal(placed, salt, command.hold if isinstance(command, ConcealHold) else None)
    return replace(entry, holds=(*present, stand_in)), opening_of(placed, salt)


def _create_roots(state: LedgerState, transition: Transition, cause: CreateProvableIndex) -> Refused | None:
    tx, salt = derived_id(state, cause.tx), sha256(cause.salt).digest()
    command = CreateSystemTable(state.name, state.roots_name, tx, cause.at, BY_CLUSTER, salt)
    outcome = change_entry(state, transition, command)
    return outcome if isinstance(outcome, Refused) else None


def _next_entry(
    state: LedgerState, transition: Transition, table: TableState | None, command: CatalogueChange
) -> TableEntry | Refused | LedgerChanged:
    """Builds the table's catalogue entry after a command. Raises InvalidSignedWrite.

    The caller must still check the entry against the table's rules.
    """
    if isinstance(command, CreateTable):
        # Holds on former tables with this name pass to the new one.
        entry = TableEntry(command.table, "active", holds=() if table is None else table.entry.holds)
        if isinstance(command, CreateSystemTable):
            return replace(entry, system=True, counters=is_counters_name(command.table))
        return _declared(state, entry, command) if isinstance(command, CreateDeclaredTable) else entry
    if table is None:
        named = command.table_id if isinstance(command, UndropTable) else command.table
        return Refused("table-unknown", f"there is no table {named!r}")
    if refused := _wrong_table(table, command):
        return refused
    indexes = table.entry.live_indexes
    entry = replace(table.entry, created_seq=table.number, indexes=indexes, released_by=(), released_in=None)
    match command:
        case DropTable():
            return replace(entry, state="dropped")
        case UndropTable():
            checked_seq = command.checked_seq if isinstance(command, UndropWithIndexes) else None
            restored = replace(entry, state="active", undropped_seq=state.size)
            return _targets_changed(state, new_targets(None, entry), checked_seq) or restored
        case DeclareTable():
            declared = _declared(state, entry, command)
            if declared == entry:
                return _UNCHANGED
            targets = new_targets(entry, declared)
            return (
                _outdated(table, command) or _targets_changed(state, targets, command.checked_seq) or declared
            )
        case CreateIndex():
            index = IndexDefinition(command.index, state.size, command.fields, command.unique)
            if isinstance(command, CreateProvableIndex):
                roots = state.roots_table
                index = replace(index, roots=state.roots_name if roots is None else roots.id, sum=command.sum)
            return replace(entry, indexes=(*indexes, index))
        case DropIndex():
            return _without_index(entry, command)
        case SetRetention():
            expiry = entry.erase_after_days if command.keeps_expiry else command.erase_after_days
            wanted = Retention(command.keep_days, expiry)
            return _UNCHANGED if wanted == entry.retention else replace(entry, retention=wanted)
        case PlaceHold():
            return _with_hold(state, transition, Table(table.id, entry), command)
        case ConcealHold():
            return _with_copy(entry, command, state.size)
        case ReleaseHold():
            return _without_hold(state, Table(table.id, entry), command)
        case SetApprovals():
            if command.rules == entry.rules:
                return _UNCHANGED
            found = rules_replaced(table, command) or changed_rules(state, transition, table, command)
            return found if isinstance(found, Refused) else replace(entry, approvals=found)
        case _:
            no_branch_for(command)


def _wrong_table(table: TableState, command: _OfTable) -> Refused | None:
    """Refuses a command if its table was replaced, is dropped, or (for UNDROP) is not dropped.

    Commands for retention and holds are allowed on a dropped table. Returns None if the command may proceed.
    """
    if isinstance(command, UndropTable):
        if table.id != command.table_id:
            detail = (
                f"{table.id!r} took the name of {command.table_id!r}, which can therefore not be restored; "
                f"history('{command.table_id}') still has its revisions"
            )
            return Refused("table-exists", detail)
        return Refused("table-exists", f"table {table.id!r} was not dropped") if table.active else None
    if command.table_id not in ("", table.id) and not isinstance(command, PlaceHoldById):
        return Refused("table-dropped", str(TableDropped(table.name, replaced=True)))
    if not table.active and not isinstance(command, _OfKeeping):
        return Refused("table-dropped", f"table {command.table!r} was dropped before")
    return None


def _declared(
    state: LedgerState, entry: TableEntry, command: CreateDeclaredTable | DeclareTable
) -> TableEntry:
    since_seq = (entry.write_once_seq or state.size) if command.write_once else None
    sql = command.sql if isinstance(command, CreateSqlTable | AlterTable) else entry.sql
    return replace(entry, declaration=command.declaration, write_once_seq=since_seq, sql=sql)


def _outdated(table: TableState, command: DeclareTable) -> Refused | None:
    is_written = command.checked_seq is not None and table.last_seq > command.checked_seq
    is_altered = isinstance(command, AlterTable) and table.entry.sql != command.replaced_sql
    if is_written or is_altered or table.entry.declaration != command.replaced:
        return Refused("condition-failed", f"table {table.name!r} has changed meanwhile: try again")
    return None


def _targets_changed(state: LedgerState, targets: set[str], checked_seq: int | None) -> Refused | None:
    """Refuse new foreign keys if the leader's validation, as of block `checked_seq`, may be outdated.

    That is the case if a referenced table in `targets`, or any table definition, has changed since.
    """
    tables = [state.tables[each] for each in (*targets, CATALOGUE_TABLE) if each in state.tables]
    if targets and (checked_seq is None or any(each.last_seq > checked_seq for each in tables)):
        return Refused("condition-failed", "a referenced table has changed meanwhile: try again")
    return None


def _without_index(entry: TableEntry, command: DropIndex) -> TableEntry | Refused:
    index = next((each for each in entry.indexes if each.name == command.index), None)
    if index is None:
        return Refused("index-unknown", f"table {entry.name!r} has no index {command.index!r}")
    if command.created_seq not in (None, index.created_seq):
        detail = (
            f"index {command.index!r} of block {command.created_seq} was dropped; block {index.created_seq} "
            "has created another one of that name"
        )
        return Refused("index-unknown", detail)
    return replace(entry, indexes=tuple([each for each in entry.indexes if each is not index]))


def _with_hold(
    state: LedgerState, transition: Transition, table: Table, command: PlaceHold
) -> TableEntry | Refused:
    former = None
    if isinstance(command, PlaceHoldById) and command.table_id != table.id:
        former = command.table_id
        if not is_former(table, former, partial(find_table, state, transition)):
            return Refused("table-unknown", f"there is no table {former!r}")
    release = command.release_keys, command.release_quorum
    hold = Hold(state.size, command.by, command.reason, command.key, command.prefix, *release, former)
    return replace(table.entry, holds=(*table.entry.holds, hold))


def _with_copy(entry: TableEntry, command: ConcealHold, seq: int) -> TableEntry | Refused:
    """The table's definition after one step of concealing a legal hold (replacing its details by a hash).

    Concealing takes two commands. The first adds a copy of the hold, which the caller conceals. The second
    removes the original.
    """
    hold = next((each for each in entry.holds if each.id == command.hold), None)
    if hold is None or is_concealed(hold):
        return Refused("hold-unknown", f"table {entry.name!r} has no plain hold {command.hold}")
    if is_replaced(hold, entry.holds):
        return replace(entry, holds=tuple([each for each in entry.holds if each is not hold]))
    return replace(entry, holds=(*entry.holds, replace(hold, id=seq)))


def _without_hold(state: LedgerState, table: Table, command: ReleaseHold) -> TableEntry | Refused:
    hold = next((each for each in table.entry.holds if each.id == command.hold), None)
    if hold is None:
        return Refused("hold-unknown", f"table {command.table!r} has no hold {command.hold}")
    # The entry does not record all of these: a key may have signed twice.
    check_release(state.row.id.hex(), table.id, hold, command.signatures, state.row.copy_id)
    signed = {} if is_twin(command) else dict(command.signatures)
    names = {release_key(each): each for each in hold.release_keys}
    return replace(
        table.entry,
        holds=tuple([each for each in table.entry.holds if each is not hold]),
        released_by=tuple([Signature(names[key], b64encode(each).decode()) for key, each in signed.items()]),
        released_in=state.row.copy_id if signed else None,
    )


def _write(
    state: LedgerState,
    transition: Transition,
    command: CatalogueChange,
    entry: TableEntry,
    begun: Progress,
    opening: bytes,
) -> Outcome:
    """Commits a checked catalogue entry as a block, and creates or drops indexes to match."""
    before = state.tables.get(entry.name)
    indexes = [] if before is None else list(before.indexes.values())
    declared = None if before is None else before.entry.declaration
    if before is not None and before.entry.is_creation and entry.state == "dropped":
        entry = replace(entry, created_seq=None)  # See `TableEntry.number`.
    payload = entry.encode()
    if len(payload) > limits.PAYLOAD_SIZE_BYTES_MAX:  # Verifiers and imports would refuse it.
        detail = (
            f"table {entry.name!r} would have {len(payload)} bytes of indexes, holds and rules, and the "
            f"limit is {limits.PAYLOAD_SIZE_BYTES_MAX}: give shorter reasons, or release holds"
        )
        return Refused("rule-refused", detail)
    operation = Operation("put", CATALOGUE_TABLE, entry.name, payload, command.salt)
    outcome = append_block(state, transition, command.tx, command.by, None, [operation], opening)
    transition.record_commit(state, outcome)
    table = transition.take_entry(state, outcome.seq, entry)
    end_indexes(state, transition, table, indexes)
    if isinstance(command, CreateIndex) and state.phase == "live":  # The end of an import begins all indexes.
        begin_indexes(state, transition, table)
        table.indexes[command.index].progress = begun
        build(state, transition, table, table.indexes[command.index])  # A small table is done at once.
    if isinstance(command, DeclareTable) and entry.declaration != declared:
        redeclare(state, transition, table, declared)
    return outcome


def end_indexes(state: LedgerState, transition: Transition, table: TableState, before: list[Index]) -> None:
    """Drops the indexes in `before` that the table's new catalogue entry lacks."""
    for index in before:
        if table.indexes.get(index.definition.name) is not index:
            # Its bytes leave the files later (storage/upkeep/clearing.py).
            give_up(state, transition, table, index, Progress("dropped"))


def begin_indexes(state: LedgerState, transition: Transition, table: TableState) -> None:
    """Turn on index maintenance for writes to a table, and start its index change log if it has none."""
    state.note_indexes(table)
    if table.index_log == NO_LOG:
        transition.indexes.begin_log(table, state.size - 1)


def _build_index(state: LedgerState, transition: Transition, command: BuildIndex) -> Outcome:
    """Builds the next part of an index, unless it is complete."""
    table = state.tables.get(command.table)
    found = () if table is None else table.indexes.values()
    index = next((each for each in found if each.number == command.created_seq), None)
    if table is None or index is None:
        return Refused("index-unknown", f"table {command.table!r} has no such index any more")
    if index.progress.state == "building":
        build(state, transition, table, index)
    return _UNCHANGED
