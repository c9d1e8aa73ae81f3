"""Apply the steps by which a ledger leaves its cluster (storage/lifecycle.py)."""

from __future__ import annotations

from stele.wire.ledgers import Move
from storage import keys, rows
from storage.apply.transition import Transition
from storage.commands import Command, Erase, MoveLedger, Transact
from storage.ledger_state import LedgerState
from storage.lifecycle import APPENDED_AFTER_MOVE, MOVE_STEPS, PERMITTED_IN_MOVE
from storage.outcomes import LedgerChanged, Refused


def move_ledger(state: LedgerState, transition: Transition, command: MoveLedger) -> LedgerChanged | Refused:
    """Advance a ledger's transfer to another cluster to `command.state`. Idempotent."""
    if refused := step_refusal(state, command):
        return refused
    move = None if command.state == "live" else Move(command.state, command.target)
    if move != state.row.move:
        transition.change_row(state, move=move)
    return LedgerChanged(created=False)


def step_refusal(state: LedgerState, command: MoveLedger) -> Refused | None:
    """Why a ledger's transfer to another cluster cannot enter `command.state`; None if it can or did."""
    move = state.row.move
    present = "live" if move is None else move.state
    if move is not None and move.target != command.target:
        return Refused("move-refused", f"ledger {state.name!r} has another target, {move.target}")
    if command.state == present:
        return None
    if (present, command.state) not in MOVE_STEPS:
        return Refused(
            "move-refused", f"ledger {state.name!r} is {present}, and cannot become {command.state}"
        )
    sealed_size = 0 if state.sealed is None else state.sealed.size
    if command.state == "committed" and not command.size == sealed_size == state.size:
        detail = (
            f"the copy has {command.size} blocks, and ledger {state.name!r} has {state.size}, of which "
            f"{sealed_size} are sealed: repeat the move"
        )
        return Refused("move-refused", detail)
    return None


def move_refusal(state: LedgerState, transition: Transition, command: Command, move: Move) -> Refused | None:
    """Refuses a command that a ledger cannot accept during or after a move to another cluster.

    Before a moved ledger appends its first block, records the journal size that both clusters share.
    """
    if type(command) in PERMITTED_IN_MOVE[move.state] or _is_repeated(state, transition, command):
        return None
    may_grow = state.row.has_moved and not transition.legacy.freezes_moved_ledgers
    if may_grow and isinstance(command, APPENDED_AFTER_MOVE):
        if state.row.shared_end is None:
            transition.change_row(state, shared_end=rows.SharedEnd(state.size, state.last_at))
        return None
    refused = stopped_by(state.name, move)
    if isinstance(command, Transact | Erase):
        transition.record_unwritten(state, command.tx, refused)
    return refused


def stopped_by(ledger: str, move: Move) -> Refused:
    """The refusal that tells a client that the ledger is moving, or has moved, to another cluster."""
    if move.state == "moved":
        detail = f"ledger {ledger!r} is read-only here: it has moved to cluster {move.target}, so use that"
        return Refused("ledger-read-only", detail)
    # Clients of all versions, and the drivers of QLDB, retry after this reason.
    detail = (
        f"ledger {ledger!r} is moving to cluster {move.target}: repeat this in a moment. If it "
        "lasts, `stele ledger move` was interrupted, and must be repeated"
    )
    return Refused("overloaded", detail)


def _is_repeated(state: LedgerState, transition: Transition, command: Command) -> bool:
    """Whether the command is a retry: its idempotency key already has a stored outcome."""
    if not isinstance(command, Transact | Erase) or command.idempotency_key is None:
        return False
    if isinstance(command, Transact) and command.stream is not None:
        return False
    return transition.first_answer(state, keys.request_hash(command.idempotency_key)) is not None
