"""The first protocol version of each command, to choose the commands that an old release applies."""

import re

from stele.rules.system import is_counters_name
from storage.commands import (
    BuildIndex,
    ChangeApprovals,
    CloseTime,
    Command,
    ConcealHold,
    Condition,
    CorrectTime,
    CreateDeclaredTable,
    CreateIndex,
    CreateLedger,
    CreateProvableIndex,
    CreateSystemTable,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropLedger,
    DropTable,
    EndApproval,
    Erase,
    ForgetRequests,
    Import,
    ImportedBlock,
    Load,
    MoveLedger,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    Replay,
    RequestApproval,
    RequestApprovalOnce,
    RequireVersion,
    Seal,
    SeparateCopies,
    SetApprovals,
    SetLedger,
    SetRetention,
    SignApproval,
    SignedLoad,
    SignedRelease,
    Transact,
    UndropTable,
    UndropWithIndexes,
    Updating,
)
from storage.versions.command_versions import (
    BOUND_SIGNATURE_VERSION,
    COUNTERS_VERSION,
    FIRST_VERSION,
    PROTECTION_VERSION,
    SHARED_RULES_VERSION,
    STRICT_VERSION,
    WHOLE_RECORD_VERSION,
    least_version,
)

_COMMANDS = {
    FIRST_VERSION: (
        CreateLedger, SetLedger, DropLedger, CreateTable, DropTable, Transact, Load, Erase, Seal, CloseTime,
        CorrectTime,
    ),
    PROTECTION_VERSION: (
        UndropTable, CreateIndex, DropIndex, BuildIndex, SetRetention, PlaceHold, PlaceHoldById, ReleaseHold,
        SetApprovals, ChangeApprovals, RequestApproval, SignApproval, EndApproval, SignedLoad, ForgetRequests,
        Import, Replay,
    ),
    BOUND_SIGNATURE_VERSION: (SignedRelease, RequestApprovalOnce),
    STRICT_VERSION: (SeparateCopies, RequireVersion),
    SHARED_RULES_VERSION: (
        CreateDeclaredTable, CreateProvableIndex, CreateSystemTable, DeclareTable, UndropWithIndexes,
        Updating, MoveLedger,
    ),
    WHOLE_RECORD_VERSION: (ConcealHold,),
}  # fmt: skip
_INTRODUCED = {kind: version for version, kinds in _COMMANDS.items() for kind in kinds}
_MEMBERS_OF_SHARED_RULES = b'"declaration":', b'"write_once_seq":', b'"system":'
_MEMBERS_OF_WHOLE_RECORDS = (
    b'"concealed_holds":', b'"primary_key":', b'"references":', b'"op":"*"', b'"subtype":', b'"default":',
)  # fmt: skip
_FORMER_NAME = re.compile("[A-Za-z][A-Za-z0-9_-]{0,62}")
"""The table names valid in protocol version 3. Nodes of that version cannot erase from other tables."""


def first_version(command: Command) -> int:
    """The first protocol version that applies the command with all of its fields."""
    if least_version(command) > COUNTERS_VERSION:
        return least_version(command)
    return max(_INTRODUCED[type(command)], _version_of_fields(command))


def _version_of_fields(command: Command) -> int:
    """The lowest protocol version that supports the optional fields and values that a command uses."""
    match command:
        case Import():
            of_fields = SHARED_RULES_VERSION if command.index else STRICT_VERSION if command.copy_nonce else 0
            return max([of_fields, *map(_version_of_block, command.blocks)])
        case PlaceHold():
            return WHOLE_RECORD_VERSION if command.terms_salt else 0
        case CreateDeclaredTable() | DeclareTable():
            return (
                WHOLE_RECORD_VERSION
                if command.declaration and command.declaration != command.declaration.released_form
                else 0
            )
        case UndropWithIndexes():
            return 0 if command.checked_seq is None else WHOLE_RECORD_VERSION
        case CreateSystemTable() if is_counters_name(command.table):
            return COUNTERS_VERSION
        case CreateTable():
            is_later = _FORMER_NAME.fullmatch(command.table) is None
        case Transact() if command.system:
            return SHARED_RULES_VERSION
        case Load() if command.signed and any(each.op == "delete" for each in command.operations):
            return STRICT_VERSION
        case Transact():
            if any(each is not None and each.signed.nonce is not None for each in command.signed):
                return STRICT_VERSION
            is_later = bool(command.information or command.signed) or any(map(_is_later, command.conditions))
        case RequestApproval():
            return _version_of_fields(command.wanted)
        case SetRetention():
            return STRICT_VERSION if command.keeps_expiry else 0
        case Erase() if command.ignores_deletions or command.expiry is not None:
            return STRICT_VERSION
        case ChangeApprovals() if command.replaced is not None:
            return STRICT_VERSION
        case Erase() | SetApprovals():
            if command.signed is not None and command.signed.nonce is not None:
                return STRICT_VERSION
            is_later = command.signed is not None
        case DropIndex():
            return BOUND_SIGNATURE_VERSION if command.created_seq is not None else 0
        case SetLedger():
            is_later = command.deletion_protection is None or command.quota_size_bytes is not None
        case _:
            is_later = False
    return PROTECTION_VERSION if is_later else 0


def _is_later(condition: Condition) -> bool:
    return bool(condition.index is not None or condition.low or condition.high)


def _version_of_block(block: ImportedBlock) -> int:
    """The protocol version that the import of this block requires; 0 for any."""
    nonce, found = b'"nonce":', 0
    if nonce in block.information:
        found = BOUND_SIGNATURE_VERSION
    for each in block.revisions:
        is_entry = b'"table":"$tables@0"' in each.leaf
        if is_entry and b'"counters":' in each.payload:
            return COUNTERS_VERSION
        if is_entry and any(member in each.payload for member in _MEMBERS_OF_WHOLE_RECORDS):
            return WHOLE_RECORD_VERSION
        if is_entry and any(member in each.payload for member in _MEMBERS_OF_SHARED_RULES):
            return SHARED_RULES_VERSION
        if each.erased_by is not None or (is_entry and b'"released_in":' in each.payload):
            return STRICT_VERSION
        if nonce in each.leaf or (is_entry and (nonce in each.payload or b'"released_by":' in each.payload)):
            found = BOUND_SIGNATURE_VERSION
    return found
