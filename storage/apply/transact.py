"""Apply a transaction: check it, then append one block.

Deterministic: without clock, randomness, order of sets or environment, every replica makes the same bytes
from the same command.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Literal

import msgspec

from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.format.names import table_name
from stele.format.signed_write import encode_signed
from stele.rules.references import erased_key_taken, keys_of, unique_of
from storage import keys, limits, rows
from storage.apply.appending import append_block
from storage.apply.changes import TooManyChanges
from storage.apply.declaration_checks import violations
from storage.apply.index_writes import changes_of, forbidden_lines, write_changes
from storage.apply.request_expiry import key_forgotten
from storage.apply.signature_checks import lines_refused, write_refusal
from storage.apply.transition import Transition
from storage.apply.updates import evaluated
from storage.capacity import counted, quota_refusal
from storage.commands import Condition, Load, Operation, SignedOperation, Transact, Updating
from storage.errors import InvariantBroken, TableDropped, no_branch_for
from storage.ledger_state import LedgerState, TableState, first_outcome
from storage.outcomes import KEY_OF_UNKNOWN_REQUEST, Committed, Missing, Refused, Updated, located
from storage.rows import OP_NUMBERS

_PUT, _DELETE = rows.OP_NUMBERS["put"], rows.OP_NUMBERS["delete"]
_op_of, _table_of, _payload_of = attrgetter("op"), attrgetter("table"), attrgetter("payload")


def transact(state: LedgerState, transition: Transition, command: Transact) -> Committed | Refused:
    """Commits `command` as the ledger's next block, or refuses it without effect."""
    key = command.idempotency_key
    key_hash = b""
    if key is not None:
        key_hash = keys.request_hash(key)
        if (earlier := earlier_outcome(state, transition, command, key, key_hash)) is not None:
            return earlier
    if type(command) is Updating:
        outcome = commit_updates(state, transition, command)
    else:
        outcome = commit(state, transition, command, range(len(command.operations)))
    if isinstance(outcome, Committed) and not outcome.repeated:
        transition.record_commit(state, outcome, key_hash, command.request_digest)
    return outcome


def commit_updates(state: LedgerState, transition: Transition, command: Updating) -> Committed | Refused:
    """Evaluates the updates of `command`, and commits the resulting documents."""
    for name in dict.fromkeys(map(_table_of, command.operations)):
        if refused := _write_refusal(state, name):
            return refused
    operations = evaluated(state, transition, command)
    if not isinstance(operations, tuple):  # A failed condition explains more.
        return refusal(state, transition, command, ()) or operations
    whole = msgspec.structs.replace(command, operations=operations)
    outcome = commit(state, transition, whole, range(len(operations)))
    if not isinstance(outcome, Committed) or outcome.repeated:
        return outcome
    documents = tuple(map(_payload_of, operations))
    return Updated(outcome.seq, outcome.at, outcome.tx, outcome.versions, documents=documents)


def earlier_outcome(
    state: LedgerState, transition: Transition, command: Transact, key: str, key_hash: bytes
) -> Committed | Refused | None:
    """The outcome for an idempotency key that has, or may have, committed before; None for a new key."""
    if (answer := transition.first_answer(state, key_hash)) is None:
        return key_forgotten(state.row, key)
    reused = key_reused(answer, command.request_digest)
    if reused is not None:
        return reused
    if answer.seq is None:
        raise InvariantBroken(f"ledger {state.name!r}: a request and a bulk stream have the same digest")
    for operation in command.operations:
        table = state.tables.get(operation.table)
        if table is not None and table.number > answer.seq:
            detail = (
                f"the idempotency key was used before for another table {table.name!r}, which was dropped"
            )
            return Refused("idempotency-key-reused", detail)
    return first_outcome(transition.block(state, answer.seq))


def key_reused(answer: rows.FirstAnswer, request_digest: bytes) -> Refused | None:
    """Refuses an idempotency key's reuse if the request differs, or the original's digest was erased."""
    if answer.request_digest == request_digest:
        return None
    if not answer.request_digest:
        return KEY_OF_UNKNOWN_REQUEST
    return Refused("idempotency-key-reused", "the idempotency key was used before with another request")


def commit(
    state: LedgerState, transition: Transition, command: Transact, indexes: Sequence[int]
) -> Committed | Refused:
    """Commits the operations of `command` at `indexes`, or refuses all of them.

    If there is nothing to write, the result has its `repeated` flag set.
    """
    operations: Sequence[Operation] = command.operations
    if len(indexes) < len(operations):
        operations = [operations[index] for index in indexes]
    refused = refusal(state, transition, command, operations) if operations or command.system else None
    if refused is not None:
        return refused
    missing: tuple[Missing, ...] = ()
    forbidden: tuple[tuple[int, Refused], ...] = ()
    is_load = isinstance(command, Load)
    if is_load:
        signed = [command.signed[index] for index in indexes] if command.signed else ()
        lines = lines_refused(state, transition, operations, signed)
        if isinstance(lines, Refused):
            return lines
        if any(_is_restricted(state, state.tables[name]) for name in set(map(_table_of, operations))):
            lines |= dict(violations(state, transition, operations, lines))
        if lines:
            forbidden = tuple([(indexes[at], each) for at, each in lines.items()])
            operations = [operation for at, operation in enumerate(operations) if at not in lines]
            indexes = [index for at, index in enumerate(indexes) if at not in lines]
    changes = changes_of(state, transition, operations) if state.indexed else ()
    while is_load and isinstance(changes, Refused):
        lines = forbidden_lines(state, transition, operations)
        # Other lines may reference these. Without those, an index may refuse further ones.
        dangling = (
            dict(violations(state, transition, operations, lines)) if state.references.referrers else {}
        )
        lines |= dangling
        forbidden += tuple([(indexes[at], each) for at, each in lines.items()])
        operations = [operation for at, operation in enumerate(operations) if at not in lines]
        indexes = [index for at, index in enumerate(indexes) if at not in lines]
        changes = changes_of(state, transition, operations)
        if not dangling:
            break
    # Only now: a line may delete a document that only a forbidden line would have created.
    if (
        is_load
        and "delete" in map(_op_of, operations)
        and (found := missing_documents(state, transition, operations))
    ):
        operations = [operation for at, operation in enumerate(operations) if at not in found]
        missing = tuple([msgspec.structs.replace(each, index=indexes[at]) for at, each in found.items()])
        if not transition.legacy.shifts_signatures:
            indexes = [index for at, index in enumerate(indexes) if at not in found]
        changes = changes_of(state, transition, operations) if state.indexed else ()
    if isinstance(changes, Refused):
        return changes
    # A transaction of QLDB's drivers that only defines or redacts gets a block for its statements.
    if not (operations or command.system) and (
        transition.legacy.omits_qldb_definitions or not command.information.startswith(b'{"qldb":')
    ):
        return Committed(
            state.size - 1, state.last_at, command.tx, (), repeated=True, missing=missing, forbidden=forbidden
        )
    signatures = [_signatures(command.signed[index]) for index in indexes] if command.signed else []
    if command.system:
        operations = [*operations, *command.system]
        signatures += [b""] * len(command.system) if signatures else []
    outcome = append_block(
        state,
        transition,
        command.tx,
        command.by,
        command.idempotency_key,
        operations,
        command.information,
        signatures,
    )
    if changes:
        write_changes(state, transition, changes, outcome.seq)
    if missing or forbidden:
        return msgspec.structs.replace(outcome, missing=missing, forbidden=forbidden)
    return outcome


def _is_restricted(state: LedgerState, table: TableState) -> bool:
    """Whether writes to the table need checks of a declaration, references or write-once."""
    return table.restricts_revisions or table.name in state.references.referrers


def _signatures(signed: SignedOperation | None) -> bytes:
    """The canonical JSON of an operation's signatures; empty if it has none."""
    return b"" if signed is None else encode_signed(signed.signed)


def refusal(
    state: LedgerState, transition: Transition, command: Transact, operations: Sequence[Operation]
) -> Refused | None:
    """Why the transaction cannot be committed with these operations, or None. Writes nothing."""
    if command.signed and len(command.signed) != len(command.operations):
        return Refused("signature-invalid", "a transaction has signatures for all of its operations, or none")
    for table_id in command.table_ids:
        name = table_name(table_id)
        found = state.tables.get(name)
        if found is not None and found.id != table_id:
            return Refused("table-dropped", str(TableDropped(name, replaced=True)))
    checked, deletes, has_rules, is_declared = None, False, bool(command.signed), False
    for operation in operations:
        if operation.table != checked:
            checked = operation.table
            table = state.tables.get(checked)
            if table is None or not table.is_writable:
                return _write_refusal(state, checked)
            if (table.kept_indexes or table.entry.sql) and (refused := _restoring_refusal(state, table)):
                return refused
            has_rules = has_rules or table.restricts_writes
            is_declared = is_declared or _is_restricted(state, table)
        if operation.op == "delete":
            deletes = True
    for operation in command.system:
        if refused := _system_refusal(state, transition, operation):
            return refused
    if state.row.quota_size_bytes:
        refused = quota_refusal(state, counted(command, operations), command.information, transition.legacy)
        if refused is not None:
            return refused
    if command.read_seq is not None and command.read_seq >= state.size:
        detail = (
            f"read_seq {command.read_seq} is not a block of ledger {state.name!r}, which has blocks 0 to "
            f"{state.size - 1}: read again, and send the read_seq that the reads return"
        )
        return Refused("condition-failed", detail)
    if command.conditions and (refused := _conditions_refusal(state, transition, command)):
        return refused
    if is_declared and not isinstance(command, Load):
        for at, violated in violations(state, transition, operations):
            return violated if state.run is None else located(violated, operations[at].table)
    missing = None
    if deletes and not isinstance(command, Load):
        missing = next(iter(missing_documents(state, transition, operations).values()), None)
    if missing is None:
        # The lines of a load are refused one by one.
        if not has_rules or isinstance(command, Load):
            return None
        return write_refusal(state, transition, command, operations)
    if missing.seq == state.size:
        missing = Missing(missing.index)  # The transaction itself would have deleted it, and is refused.
    return missing.refused(operations[missing.index].table, operations[missing.index].key)


def _conditions_refusal(state: LedgerState, transition: Transition, command: Transact) -> Refused | None:
    left = transition.conditions_left
    if transition.legacy.has_small_transactions:
        left -= max(0, limits.CONDITIONS_PER_ENTRY_MAX - limits.LEGACY_CONDITIONS_PER_ENTRY_MAX)
    if len(command.conditions) > left:
        return Refused("overloaded", "concurrent transactions have too many conditions; repeat this one")
    transition.conditions_left -= len(command.conditions)
    for index, condition in enumerate(command.conditions):
        if _is_at_version(state, transition, condition):
            continue
        refused = _check_condition(state, transition, command, index, condition)
        if refused is not None:
            return refused
    return None


def _is_at_version(state: LedgerState, transition: Transition, condition: Condition) -> bool:
    """Fast path: whether `condition` requires a document version, and is met.

    This is the most frequent kind of condition. `_check_condition` decides all other cases.
    """
    if condition.kind != "version" or condition.key is None or condition.index is not None:
        return False
    table = state.tables.get(condition.table)
    if table is None or not table.active:
        return False
    row = transition.current_row(table, table.current_prefix + condition.key.encode())
    return row is not None and row[-1] == _PUT and rows.current_version_and_seq(row)[0] == condition.version


def _table_refusal(state: LedgerState, name: str) -> Refused | None:
    table = state.tables.get(name)
    if table is None:
        return Refused("table-unknown", f"there is no table {name!r}")
    if not table.active:
        return Refused("table-dropped", f"table {name!r} was dropped")
    return None


def _write_refusal(state: LedgerState, name: str) -> Refused | None:
    table = state.tables.get(name)
    if table is not None and table.is_writable:
        return None
    detail = f"table {name!r} is a system table, which only the cluster writes"
    return _table_refusal(state, name) or Refused("rule-refused", detail)


def _system_refusal(state: LedgerState, transition: Transition, operation: Operation) -> Refused | None:
    table = state.tables.get(operation.table)
    if table is None or not table.entry.system:
        return Refused("table-unknown", f"there is no system table {operation.table!r}")
    if table is state.roots_table:
        return _write_refusal(state, table.name)
    if table.entry.counters:
        return None
    if transition.current_row(table, table.current_prefix + operation.key.encode()) is not None:
        return Refused("write-once", f"document {operation.key!r} of {table.name!r} was written before")
    return None


def _restoring_refusal(state: LedgerState, table: TableState) -> Refused | None:
    parents = [state.tables[each.table] for each in keys_of(table.entry) if unique_of(each)]
    for owner, index in [(each, index) for each in (table, *parents) for index in each.kept_indexes]:
        if index.is_restoring and not (state.run and index.number in state.run.validated_indexes):
            detail = (
                f"unique index {index.definition.name!r} of table {owner.name!r} is being rebuilt: "
                "repeat this when `stele index list` shows it as ready"
            )
            return Refused("overloaded", detail)
    return None


def missing_documents(
    state: LedgerState, transition: Transition, operations: Sequence[Operation]
) -> dict[int, Missing]:
    """Deletes of documents that do not exist at that point, by the operation's index."""
    found: dict[int, Missing] = {}
    written: dict[bytes, rows.Current] = {}
    for index, operation in enumerate(operations):
        table = state.tables[operation.table]
        key = table.current_prefix + operation.key.encode()
        current = written.get(key) or transition.current(table, key)
        if operation.op == "delete" and (current is None or current.op == _DELETE):
            found[index] = Missing(index) if current is None else Missing(index, current.version, current.seq)
        else:
            version = 0 if current is None else current.version + 1
            written[key] = rows.Current(version, state.size, index, OP_NUMBERS[operation.op])
    return found


def _check_condition(
    state: LedgerState, transition: Transition, command: Transact, index: int, condition: Condition
) -> Refused | None:
    refused = _table_refusal(state, condition.table)
    if refused is not None:
        return Refused(refused.reason, refused.detail, condition=index)
    table = state.tables[condition.table]
    read_at = -1 if command.read_seq is None else command.read_seq
    if condition.kind == "unchanged" and table.number > read_at:
        detail = f"table {table.name!r} was created in block {table.number}, after block {read_at}"
        return Refused("condition-failed", detail, condition=index)
    if condition.index is not None:
        return _index_refusal(transition, table, read_at, index, condition, condition.index)
    if condition.key is None:
        return _range_refusal(state, transition, read_at, index, condition)
    current = transition.current(table, table.current_prefix + condition.key.encode())
    is_erased = current is not None and current.op == rows.CURRENT_ERASED
    erased_by = transition.erased_by(state, table.number, condition.key) if is_erased else None
    is_taken = (
        is_erased and not transition.legacy.reuses_erased_keys and table.name in state.references.keeping_keys
    )
    if is_taken and condition.kind == "absent" and _puts(command, table.name, condition.key):
        return Refused("version-mismatch", erased_key_taken(table.name, condition.key), index)
    kind = condition.kind
    if kind == "unchanged":
        if current is None:
            return None
        if current.seq <= read_at and (erased_by is None or erased_by <= read_at):
            return None
        detail = f"document {condition.key!r} changed in block {current.seq}, after block {read_at}"
        if erased_by is not None:
            detail = _erased(condition.key, erased_by, is_taken=is_taken)
        return Refused("condition-failed", detail, index, current.version)
    version = current.version if current is not None and current.op == _PUT else None
    if _holds(kind, condition, version, table.tag):
        return None
    if erased_by is not None:
        return Refused("version-mismatch", _erased(condition.key, erased_by, is_taken=is_taken), index)
    return Refused("version-mismatch", _mismatch(condition, version, table), index, version)


def _puts(command: Transact, table: str, key: str) -> bool:
    return any(each.key == key and each.table == table and each.op == "put" for each in command.operations)


def _erased(key: str, erased_by: int, *, is_taken: bool) -> str:
    otherwise = "" if is_taken else ", or require that there is no document"
    return (
        f"the content of document {key!r} was erased in block {erased_by}: do not write back what was read "
        f"before; to write new content, send it without this condition{otherwise}"
    )


def _holds(
    kind: Literal["version", "absent", "present", "tagged"],
    condition: Condition,
    version: int | None,
    tag: str,
) -> bool:
    """Whether a document meets a condition; `version` is None if it does not exist."""
    match kind:
        case "absent":
            return version is None
        case "present":
            return version is not None
        case "version":
            return version is not None and version == condition.version
        case "tagged":
            tags = condition.tags
            return version is not None and (str(version) in tags or f"{version}-{tag}" in tags)
        case _:
            no_branch_for(kind)


def _mismatch(condition: Condition, version: int | None, table: TableState) -> str:
    if version is not None and any(tag.startswith(f"{version}-") for tag in condition.tags):
        return f"document {condition.key!r} was read from a former table, which is not {table.id!r}"
    found = "does not exist" if version is None else f"is at version {version}"
    wanted = {
        "absent": "must not exist",
        "present": "must exist",
        "tagged": f"must be at version {' or '.join(tag.partition('-')[0] for tag in condition.tags)}",
    }
    expected = wanted.get(condition.kind, f"must be at version {condition.version}")
    return f"document {condition.key!r} {found}, but {expected}"


def _range_refusal(
    state: LedgerState, transition: Transition, read_at: int, index: int, condition: Condition
) -> Refused | None:
    """Refuses a condition if a key in its range has changed after `read_at`, or may have."""
    table = state.tables[condition.table]
    if table.last_seq <= read_at:
        return None
    what, low, high = "the table", condition.low, condition.high
    if condition.prefix:
        what, low = f"keys with prefix {condition.prefix!r}", condition.prefix.encode()
        high = keys.end_of(low)
    elif low or high:
        what = f"a range of keys from {low[:DOCUMENT_KEY_SIZE_BYTES_MAX].decode(errors='replace')!r} on"
    changed: bool | None = True
    if low or high:
        try:
            changed = transition.changes(state).any_after(read_at, table, low, high)
        except TooManyChanges:
            changed = _any_stored_after(state, transition, table, low, high, read_at)
    if changed is None:
        detail = (
            f"{what} in {table.name!r} cannot be compared with block {read_at}: more than "
            f"{limits.CONDITION_CHANGES_MAX} blocks and revisions came since, and too many documents have "
            "such keys; read again and send the transaction right afterwards, or name the keys"
        )
        return Refused("read-too-old", detail, condition=index)
    if not changed:
        return None
    detail = f"{what} in {condition.table!r} changed after block {read_at}"
    return Refused("condition-failed", detail, condition=index)


def _index_refusal(
    transition: Transition, table: TableState, read_at: int, place: int, condition: Condition, name: str
) -> Refused | None:
    """Refuses a condition if its index range has changed after block `read_at`, or may have."""
    index = table.indexes.get(name)
    if index is None or index.progress.state != "ready":
        detail = f"index {name!r} of table {table.name!r} is not ready any more: read again without it"
        return Refused("condition-failed", detail, condition=place)
    remembers = not transition.legacy.has_small_transactions
    changed = transition.indexes.has_changed(
        table, index, condition.low, condition.high, read_at, remembers=remembers
    )
    if changed is None:
        detail = (
            f"the range of index {name!r} in {table.name!r} cannot be compared with block {read_at}: too "
            "much has changed since; read again and send the transaction right afterwards"
        )
        return Refused("read-too-old", detail, condition=place)
    if not changed:
        return None
    detail = f"documents in the range of index {name!r} in {table.name!r} changed after block {read_at}"
    return Refused("condition-failed", detail, condition=place)


def _any_stored_after(
    state: LedgerState, transition: Transition, table: TableState, low: bytes, high: bytes, read_at: int
) -> bool | None:
    """Whether a document with low <= key < high changed after block `read_at`.

    None when the Raft entry has read too many rows. Only stored rows are read, without changes of the entry
    itself.
    """
    end = table.current_prefix + high if high else keys.end_of(table.current_prefix)
    transition.condition_rows_left -= 1
    if transition.condition_rows_left <= 0:
        return None
    for key, row in transition.disk.scan(table.current_prefix + low, end):
        transition.condition_rows_left -= 1
        current = rows.decode_current(row)
        if current.seq > read_at:
            return True
        if current.op == rows.CURRENT_ERASED:
            document = key[len(table.current_prefix) :].decode()
            erased_by = transition.erased_by(state, table.number, document)
            if erased_by is not None and erased_by > read_at:
                return True
        if transition.condition_rows_left <= 0:
            return None
    return False
