"""Find the lowest protocol version that a node needs to apply a command correctly.

Older nodes stop at a command that they do not know. They ignore fields that they do not know, so their
journals would differ. The leader therefore proposes a command only if all members speak its version. It first
proposes RequireVersion, so that an older node that joins later stops there (node/upkeep/upgrading.py).
"""

from __future__ import annotations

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
from storage.versions.legacy import COUNTERS_VERSION, version_of_block

COMMAND_VERSIONS: dict[type[Command], int] = {
    CreateLedger: 3,
    SetLedger: 3,
    DropLedger: 3,
    CreateTable: 3,
    DropTable: 3,
    Transact: 3,
    Load: 3,
    Erase: 3,
    Seal: 3,
    CloseTime: 3,
    CorrectTime: 3,
    UndropTable: 4,
    CreateIndex: 4,
    DropIndex: 4,
    BuildIndex: 4,
    SetRetention: 4,
    PlaceHold: 4,
    PlaceHoldById: 4,
    ReleaseHold: 4,
    SetApprovals: 4,
    ChangeApprovals: 4,
    RequestApproval: 4,
    SignApproval: 4,
    EndApproval: 4,
    SignedLoad: 4,
    ForgetRequests: 4,
    Import: 4,
    Replay: 4,
    SignedRelease: 5,
    RequestApprovalOnce: 5,
    SeparateCopies: 6,
    RequireVersion: 6,
    CreateDeclaredTable: 12,
    CreateProvableIndex: 12,
    CreateSystemTable: 12,
    DeclareTable: 12,
    UndropWithIndexes: 12,
    Updating: 12,
    MoveLedger: 12,
    ConcealHold: 13,
}
"""The protocol version that introduced each command.

consensus/wire/handshake.py defines which protocol versions this release supports.
"""

LATEST_VERSION = 14
"""The version whose commands and fields this code knows."""

_FORMER_NAME = re.compile("[A-Za-z][A-Za-z0-9_-]{0,62}")
"""The table names valid in protocol version 3. Nodes of that version cannot erase from other tables."""


def least_version(command: Command) -> int:
    """The first protocol version that applies the command with all of its fields."""
    return max(COMMAND_VERSIONS[type(command)], _version_of_fields(command))


def _version_of_fields(command: Command) -> int:
    """The lowest protocol version that supports the optional fields and values that a command uses."""
    match command:
        case Import():
            of_fields = 12 if command.index else 6 if command.copy_nonce else 0
            return max([of_fields, *map(version_of_block, command.blocks)])
        case PlaceHold():
            return 13 if command.terms_salt else 0
        case CreateDeclaredTable() | DeclareTable():
            return (
                13 if command.declaration and command.declaration != command.declaration.released_form else 0
            )
        case UndropWithIndexes():
            return 0 if command.checked_seq is None else 13
        case CreateSystemTable() if is_counters_name(command.table):
            return COUNTERS_VERSION
        case CreateTable():
            is_later = _FORMER_NAME.fullmatch(command.table) is None
        case Transact() if command.system:
            return 12
        case Load() if command.signed and any(each.op == "delete" for each in command.operations):
            return 6  # Earlier versions store wrong signatures after a delete that they leave out.
        case Transact():
            if any(each is not None and each.signed.nonce is not None for each in command.signed):
                return 6
            is_later = bool(command.information or command.signed) or any(map(_is_later, command.conditions))
        case RequestApproval():
            return _version_of_fields(command.wanted)
        case SetRetention():
            return 6 if command.keeps_expiry else 0
        case Erase() if command.ignores_deletions or command.expiry is not None:
            return 6
        case ChangeApprovals() if command.replaced is not None:
            return 6
        case Erase() | SetApprovals():
            if command.signed is not None and command.signed.nonce is not None:
                return 6
            is_later = command.signed is not None
        case DropIndex():
            return 5 if command.created_seq is not None else 0
        case SetLedger():
            is_later = command.deletion_protection is None or command.quota_size_bytes is not None
        case _:
            is_later = False
    return 4 if is_later else 0


def _is_later(condition: Condition) -> bool:
    return bool(condition.index is not None or condition.low or condition.high)
