"""Refuses commands that would take a ledger's contents and blocks over its quota.

`apply` checks writes again, by the same definition (storage/capacity.py). Table changes and DELETE statements
may exceed the quota by a margin, which only the leader enforces. They need a limit because they use space: a
table change stores all of the table's rules again, and a DELETE stores its statement text.
"""

from __future__ import annotations

from collections.abc import Callable

from node.ledger.closed_periods import why_closed
from node.ledger.committer import CommitError, Overloaded
from storage.capacity import counted, quota_refusal
from storage.commands import (
    Command,
    CreateIndex,
    CreateTable,
    DeclareTable,
    ReleaseHold,
    RequestApproval,
    SetApprovals,
    SetRetention,
    Steps,
    Transact,
    UndropTable,
)
from storage.ledger_state import LedgerState
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at

QUOTA_MARGIN_SIZE_BYTES_MIN = 64 << 20
"""Table changes and DELETE statements may take a ledger to `quota + max(quota, this value)` bytes."""

# Erasures, holds and drops are always admitted: writes, releases and creations bound their number.
_CHANGING_TABLES = (
    CreateTable | DeclareTable | UndropTable | CreateIndex | SetRetention | SetApprovals | ReleaseHold
)


class QuotaExceeded(CommitError):
    """The ledger has no room for the command. Nothing was written."""


class Quotas:
    """Checks commands against the quotas of their ledgers.

    `is_undecided(key)` says whether a command with this idempotency key may still be applied.
    """

    def __init__(self, store: Store, is_undecided: Callable[[str], bool]) -> None:
        self._store = store
        self._is_undecided = is_undecided

    def admit(self, command: Command) -> None:
        """Raise QuotaExceeded if the command would take its ledger over the quota.

        Raises Overloaded instead while an earlier write with the same idempotency key may still commit.
        """
        wanted = command.wanted if isinstance(command, RequestApproval) else command
        if not isinstance(wanted, (Transact, _CHANGING_TABLES)):
            return
        state = self._store.machine.ledgers.get(wanted.ledger)
        if state is None or not state.row.quota_size_bytes or wanted.ledger_id not in (b"", state.row.id):
            return
        steps = wanted.steps if isinstance(wanted, Steps) else ()
        parts = [each for each in (*steps, wanted) if isinstance(each, (Transact, _CHANGING_TABLES))]
        refusal = next(filter(None, (_why_refused(each, state) for each in parts)), None)
        if refusal is None:
            return
        # A repeated write must get its first answer: a refusal would claim that nothing was written.
        if isinstance(command, Transact) and command.idempotency_key is not None:
            if self._is_repeated(command, command.idempotency_key):
                return
            if self._is_undecided(command.idempotency_key):
                raise Overloaded("an earlier write with this idempotency key may still commit; repeat this")
        raise QuotaExceeded(refusal)

    def admit_upload(self, ledger: str, size_bytes: int) -> None:
        """Raise QuotaExceeded unless the ledger has room for chunks of this size."""
        state = self._store.machine.ledgers.get(ledger)
        if state is not None and 0 < state.row.quota_size_bytes < state.size_bytes + size_bytes:
            raise QuotaExceeded(
                why_closed(state)
                or f"ledger {ledger!r} holds {state.size_bytes} bytes of contents and blocks, and the file's "
                f"{size_bytes} more in base64 would exceed its quota of {state.row.quota_size_bytes}: raise "
                "the quota, or attach a smaller file"
            )

    def _is_repeated(self, command: Transact, key: str) -> bool:
        if command.stream is None:
            return self._store.repeated(command.ledger, key, command.request_digest) is not None
        first = command.stream.first_line
        return self._store.has_lines(command.ledger, key, first, first + len(command.operations))


def _why_refused(command: Transact | _CHANGING_TABLES, state: LedgerState) -> str | None:
    size_bytes, quota_size_bytes = state.size_bytes, state.row.quota_size_bytes
    held = f"ledger {state.name!r} holds {size_bytes} bytes of contents and blocks"
    way_out = "raise the quota, or erase contents"
    if isinstance(command, Transact):
        operations = counted(command, command.operations)
        if any(each.op != "delete" for each in operations):
            refused = quota_refusal(state, operations, command.information, legacy_at(LATEST_VERSION))
            return None if refused is None else why_closed(state) or refused.detail
        if not command.information:
            return None  # Each document can be deleted only once.
        way_out = f"delete by key instead of with a statement, {way_out}"
    # A full ledger still needs these commands to make room, for example to release a hold before an erasure.
    margin_size_bytes = max(quota_size_bytes, QUOTA_MARGIN_SIZE_BYTES_MIN)
    if size_bytes <= quota_size_bytes + margin_size_bytes:
        return None
    return f"{held}, over {margin_size_bytes} more than its quota of {quota_size_bytes}: {way_out}"
