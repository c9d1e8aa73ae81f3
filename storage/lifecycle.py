"""The phases of a ledger, and the operations that each permits.

A new ledger is live. An import begins by copying the blocks of another cluster. After the first block, it can
turn to replaying the transactions of another database instead. Its end makes the ledger live.

A live ledger can move to another cluster. It is paused while its last blocks are copied, and can then still
resume. Once the move is committed, the target may take writes, so the shared journal has ended. Writers are
told to retry until the ledger is moved, which leaves the time to route them to the target. A moved ledger
still erases contents and releases holds, with blocks that the target lacks.
"""

from __future__ import annotations

from typing import Literal, get_args

from stele.wire.ledgers import MoveState
from storage.commands import (
    BuildIndex,
    CloseTime,
    Command,
    CreateIndex,
    CreateTable,
    DropLedger,
    DropTable,
    EndApproval,
    Erase,
    ForgetRequests,
    ImportedBlock,
    MoveLedger,
    ReleaseHold,
    ReplayedTransaction,
    Seal,
    SetLedger,
)

Phase = Literal["copying", "replaying", "live"]

_ALWAYS = {SetLedger, DropLedger, CloseTime}

PERMITTED: dict[Phase, set[type]] = {
    "copying": {*_ALWAYS, ImportedBlock, BuildIndex},
    # The leader refuses changes of tables that do not belong to the import (`Writer.define`).
    "replaying": {*_ALWAYS, ReplayedTransaction, CreateTable, DropTable, CreateIndex, Seal},
    "live": set(get_args(Command)),
}
"""The command types that a ledger accepts in each phase.

`Import` and `Replay` are accepted in every phase, so that retries succeed. The phase only restricts their
new items, which are listed as `ImportedBlock` and `ReplayedTransaction`.
"""

MOVE_STEPS = {("live", "paused"), ("paused", "live"), ("paused", "committed"), ("committed", "moved")}

_WITHOUT_BLOCK: set[type] = {MoveLedger, SetLedger, DropLedger, BuildIndex, EndApproval, ForgetRequests}

PERMITTED_IN_MOVE: dict[MoveState, set[type]] = {
    "paused": {*_WITHOUT_BLOCK, Seal, CloseTime},
    "committed": _WITHOUT_BLOCK,
    "moved": _WITHOUT_BLOCK,
}

APPENDED_AFTER_MOVE = Erase, ReleaseHold, Seal
"""The commands (and subclasses) that still append blocks here after a ledger has moved to another cluster."""
