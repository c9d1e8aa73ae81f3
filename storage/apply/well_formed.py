"""Check the form of commands on every replica.

The API lets no malformed command through, but a compromised leader can propose any. With a write to the
catalogue, or a name that imitates an id, it could get around the rules of a table. No release has proposed
such commands, so the checks apply at every protocol version. Otherwise one node could disable them by
holding the cluster's version back.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from stele.format.canonical import is_json_object
from stele.format.errors import InvalidName
from stele.format.names import (
    OWN_LEDGERS,
    check_document_key,
    check_document_keys,
    check_ledger_name,
    check_table_name,
)
from stele.rules.system import SYSTEM_TABLES, is_counters_name
from stele.rules.updates import decode_change, fault_of
from storage import limits
from storage.apply.catalogue import CatalogueChange
from storage.commands import (
    BuildIndex,
    CloseTime,
    Command,
    ConcealHold,
    CorrectTime,
    CreateLedger,
    CreateSystemTable,
    CreateTable,
    DeclareTable,
    DropLedger,
    Erase,
    ForgetRequests,
    Import,
    Load,
    Operation,
    PlaceHold,
    Replay,
    RequestApproval,
    Seal,
    StartCounter,
    Steps,
    Transact,
    UndropWithIndexes,
    Updating,
)
from storage.outcomes import Refused
from storage.rows import SALT_SIZE_BYTES
from storage.versions.legacy import Legacy

_ID_SIZE_BYTES = 16
_OF_OWN_LEDGERS = CreateLedger, CreateTable, Transact, Seal, CloseTime, CorrectTime, ForgetRequests
_checked_table_name = lru_cache(limits.TABLES_PER_LEDGER_MAX)(check_table_name)


class _Malformed(Exception):
    """A command that no honest leader proposes."""


def malformed(command: Command, legacy: Legacy) -> Refused | None:
    """The refusal of a command with an invalid name, key, id or salt; None for any other."""
    try:
        _check(command, legacy)
    except (_Malformed, InvalidName) as error:
        return Refused("malformed", f"the leader has proposed an invalid command: {error}")
    return None


def _check(command: Command, legacy: Legacy) -> None:
    # With rules, a quota or an index there, a compromised leader could keep its token from being revoked.
    ledger = getattr(command, "ledger", None)
    if ledger in OWN_LEDGERS and type(command) not in _OF_OWN_LEDGERS:
        raise _Malformed(f"ledger {ledger!r} belongs to the cluster")
    if isinstance(command, Transact):
        _check_ids(command.tx)
        is_updating = isinstance(command, Updating)
        _check_operations(command.operations, may_update=is_updating)
        if is_updating and (command.signed or command.stream is not None):
            raise _Malformed("updates are neither signed nor lines of a stream")
        # Only a load matches the signatures with the lines that are left after its duplicates.
        if command.signed and command.stream is not None and not isinstance(command, Load):
            raise _Malformed("signed lines of a stream belong to a bulk load")
        _check_keys(command.operations)
        if command.system:
            _check_system(command)
        if type(command) is Steps:
            _check_steps(command, legacy)
    elif isinstance(command, CatalogueChange):
        _check_ids(command.tx)
        check_table_name(command.table)
        salts = [command.salt]
        if isinstance(command, ConcealHold) or (isinstance(command, PlaceHold) and command.terms_salt):
            salts.append(command.terms_salt)
        if any(len(each) != SALT_SIZE_BYTES for each in salts):
            raise _Malformed(f"a salt has {SALT_SIZE_BYTES} bytes")
        is_known = command.table in SYSTEM_TABLES or is_counters_name(command.table)
        if isinstance(command, CreateSystemTable) and not is_known:
            raise _Malformed(f"there is no system table {command.table!r}")
        if isinstance(command, UndropWithIndexes):
            _check_restored(command, legacy)
    elif isinstance(command, Erase):
        _check_ids(command.tx)
        check_document_key(command.key)  # `find_table` checks the table.
    elif isinstance(command, RequestApproval):
        if command.wanted.ledger != command.ledger:
            raise _Malformed("it asks for approvals of a change in another ledger")
        if isinstance(command.wanted, Transact) and len(command.wanted.operations) != 1:
            raise _Malformed("a request for approvals has one operation")
        _check(command.wanted, legacy)
    elif isinstance(command, Replay):
        for each in command.transactions:
            _check_ids(each.tx)
            _check_operations(each.operations)  # `replay` checks the keys.
    elif isinstance(command, CreateLedger):
        _check_ids(command.tx, command.id)
        check_ledger_name(command.ledger)
    elif isinstance(command, Import | DropLedger):
        check_ledger_name(command.ledger)
    elif isinstance(command, CloseTime) and command.at > limits.IMPORTED_TIME_US_MAX:
        raise _Malformed("it closes the time up to a year in which no block can follow")
    elif isinstance(command, Seal | CorrectTime):
        _check_ids(command.tx)
    elif isinstance(command, BuildIndex):
        check_table_name(command.table)


def _check_steps(command: Steps, legacy: Legacy) -> None:
    if len(command.steps) > limits.STEPS_MAX or command.stream is not None:
        raise _Malformed(f"a transaction has at most {limits.STEPS_MAX} steps, and is not part of a stream")
    for step in command.steps:
        if isinstance(step, StartCounter):
            if len(step.salt) != SALT_SIZE_BYTES:
                raise _Malformed(f"a salt has {SALT_SIZE_BYTES} bytes")
            continue
        _check(replace(step, tx=command.tx), legacy)
        if isinstance(step, DeclareTable) and step.checked_seq is not None:
            raise _Malformed("a step has no checked block of its own")
        if isinstance(step, Transact) and (step.conditions or step.idempotency_key or step.stream):
            raise _Malformed("a step has no conditions, idempotency key or stream of its own")


def _check_system(command: Transact) -> None:
    _check_operations(command.system)
    _check_keys(command.system)
    if isinstance(command, Load) or command.stream is not None:
        raise _Malformed("a bulk load writes no system table")
    if len({(each.table, each.key) for each in command.system if each.op == "put"}) < len(command.system):
        raise _Malformed("a system table takes only puts, one for each key")


def _check_keys(operations: Sequence[Operation]) -> None:
    if len(operations) == 1:
        check_document_key(operations[0].key)
    elif operations:
        check_document_keys([each.key for each in operations])


def _check_restored(command: UndropWithIndexes, legacy: Legacy) -> None:
    if len(command.indexes) > legacy.indexes_per_table_max:
        raise _Malformed(f"a table has at most {legacy.indexes_per_table_max} indexes")
    for each in command.indexes:
        _check(each, legacy)
        if each.table != command.table:
            raise _Malformed("it restores an index of another table")


def _check_ids(*ids: bytes) -> None:
    for each in ids:
        if len(each) != _ID_SIZE_BYTES:
            raise _Malformed(f"an id has {_ID_SIZE_BYTES} bytes")


def _check_operations(operations: Sequence[Operation], *, may_update: bool = False) -> None:
    table = None
    for each in operations:
        if each.table != table:
            table = _checked_table_name(each.table)
        if len(each.salt) != SALT_SIZE_BYTES or (each.op == "delete") == bool(each.payload):
            raise _Malformed(f"an operation has {SALT_SIZE_BYTES} bytes of salt, and only a put has content")
        if each.op == "update":
            if not may_update or not _is_change(each.payload):
                raise _Malformed(f"the update of document {each.key!r} is invalid, or in another command")
        elif each.payload and not is_json_object(each.payload):
            raise _Malformed(f"the content of document {each.key!r} is not a JSON object")


def _is_change(payload: bytes) -> bool:
    try:
        return fault_of(decode_change(payload)) is None
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return False
