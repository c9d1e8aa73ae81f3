"""Forget requests whose idempotency keys have expired. Deterministic, like all of apply."""

from __future__ import annotations

from stele.format.expiring_key import expires_at
from stele.format.times import format_time
from storage import keys, limits, rows
from storage.apply.transition import Transition
from storage.commands import ForgetRequests
from storage.ledger_state import LedgerState, idempotency_key_of
from storage.outcomes import LedgerChanged, Refused


def expired_key(information: bytes, at: int) -> tuple[str, int] | None:
    """The idempotency key in a block's information, and when it expired, if that was before `at`."""
    key = idempotency_key_of(information)
    expired_at = None if key is None else expires_at(key)
    return None if key is None or expired_at is None or expired_at >= at else (key, expired_at)


def forget_requests(state: LedgerState, transition: Transition, command: ForgetRequests) -> LedgerChanged:
    """Deletes the expired idempotency keys of the next journal blocks, at most FORGET_BLOCKS_MAX blocks.

    Each block is visited only once. A key that is still valid at that visit is kept as long as the ledger.
    """
    row = state.row
    start = max(row.forgotten_size, command.from_seq)
    end = min(command.end_seq + 1, start + limits.FORGET_BLOCKS_MAX, state.size)
    until = row.forgotten_until
    for seq in range(start, end):
        found = expired_key(transition.information(state, seq), transition.at)
        if found is not None:
            transition.forget_answer(state, keys.request_hash(found[0]))
            until = max(until, found[1])
    if end > start:
        transition.change_row(state, forgotten_size=end, forgotten_until=until)
    return LedgerChanged(created=False)


def key_forgotten(row: rows.LedgerRow, idempotency_key: str) -> Refused | None:
    """Refuses an unknown idempotency key if its record may have expired and been deleted."""
    if not row.forgotten_until:
        return None
    expired_at = expires_at(idempotency_key)
    if expired_at is None or expired_at > row.forgotten_until:
        return None
    detail = (
        f"the idempotency key expired at {format_time(expired_at)}, and a request with it may have been "
        "carried out: look, and use a new key if there was none; if the key is new, correct the clock"
    )
    return Refused("idempotency-key-expired", detail)
