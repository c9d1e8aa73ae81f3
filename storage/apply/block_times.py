"""Apply commands that forbid new blocks up to a given time, or set a ledger's clock back."""

from __future__ import annotations

from stele.format.time_correction import correction_information_bytes
from stele.format.times import format_time
from storage import limits
from storage.apply.appending import append_record
from storage.apply.transition import Transition
from storage.commands import CloseTime, CorrectTime
from storage.ledger_state import LedgerState
from storage.outcomes import Committed, LedgerChanged, Refused
from storage.versions.legacy import prolonged_days


def close_time(state: LedgerState, transition: Transition, command: CloseTime) -> LedgerChanged:
    """Ensures that no later block gets a time at or below the command's."""
    if command.at > state.closed_at:
        state.closed_at = command.at
        transition.changed(state)
    return LedgerChanged(created=False)


def correct_time(state: LedgerState, transition: Transition, command: CorrectTime) -> Committed | Refused:
    """Sets a ledger's clock back to the Raft entry's time, by appending a correction block.

    Refused unless the clock is far ahead. Existing blocks keep the times in their headers. If such a time is
    after the corrected time, `Journal.seq_at` treats the block as committed at the corrected time.
    """
    latest = transition.at + limits.TIME_AHEAD_US
    ahead_at = max(state.last_at, state.closed_at)
    if ahead_at <= latest:
        detail = (
            f"the time of ledger {state.name!r} is {format_time(ahead_at)}, and the leader's clock says "
            f"{format_time(transition.at)}: up to {limits.TIME_AHEAD_US // 1_000_000} s need no correction"
        )
        return Refused("time-not-ahead", detail)
    # Keep each of the two that is not ahead.
    closed_at = state.closed_at if state.closed_at <= latest else 0
    last_at = state.last_at if state.last_at <= latest else 0
    at = max(transition.at, closed_at + 1, last_at + 1)
    corrections = (*(each for each in state.corrections if each[1] < at), (state.size, at))
    if len(corrections) > limits.TIME_CORRECTIONS_MAX:
        detail = (
            f"the time of ledger {state.name!r} was corrected {limits.TIME_CORRECTIONS_MAX} times, the most "
            "that its seals can name"
        )
        return Refused("time-corrections-limit", detail)
    information = correction_information_bytes(command.by, state.last_at, command.reason)
    seq = state.size
    keep_longer(state, transition, at)
    append_record(state, transition, "correction", command.tx, at, information)
    state.closed_at = closed_at
    state.corrections = corrections
    outcome = Committed(seq, at, command.tx, ())
    transition.record_commit(state, outcome)
    return outcome


def keep_longer(state: LedgerState, transition: Transition, at: int) -> None:
    """Keeps a ledger's retention from ending earlier when its time is set back to `at`.

    A compromised leader could set the time back by decades, even before a retention is configured.
    """
    if transition.legacy.correction_prolongs_days:
        transition.change_row(state, keep_days=prolonged_days(state.row.keep_days, state.last_at, at))
    else:
        transition.change_row(state, corrected_from=max(state.row.corrected_from, state.last_at))
