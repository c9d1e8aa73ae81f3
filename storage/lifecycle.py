"""The phases of a ledger, and the operations that each permits.

A new ledger is live. An import begins by copying the blocks of another cluster. After the first block, it can
turn to replaying the transactions of another database instead. Its end makes the ledger live for good.
"""

from __future__ import annotations

from typing import Literal, get_args

from storage.commands import (
    CloseTime,
    Command,
    CreateIndex,
    CreateTable,
    DropLedger,
    DropTable,
    ImportedBlock,
    ReplayedTransaction,
    Seal,
    SetLedger,
)

Phase = Literal["copying", "replaying", "live"]

_ALWAYS = {SetLedger, DropLedger, CloseTime}

PERMITTED: dict[Phase, set[type]] = {
    "copying": {*_ALWAYS, ImportedBlock},
    # The leader refuses changes of tables that do not belong to the import (`Writer.define`).
    "replaying": {*_ALWAYS, ReplayedTransaction, CreateTable, DropTable, CreateIndex, Seal},
    "live": set(get_args(Command)),
}
"""`Import` and `Replay` can be repeated in any phase, so the table lists what they append."""
