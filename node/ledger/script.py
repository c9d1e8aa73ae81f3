"""The record from which a transaction is repeated on a newer block (node/service/refreshing.py)."""

from __future__ import annotations

from typing import Any, NamedTuple

from storage.commands import Condition

SCRIPT_SIZE_BYTES_MAX = 2 << 20
_STEP_SIZE_BYTES = 1_000


class SavepointStep(NamedTuple):
    number: int
    is_rollback: bool


class Script:
    """A transaction's statements and savepoints, in order."""

    def __init__(self) -> None:
        self.steps: list[Any] | None = []
        """None if the transaction cannot be repeated."""
        self.size_bytes = 0
        self.edits = 0
        """`Transaction.edits` after the last statement. It reveals reads and writes that have no step."""
        self.stale_read: Condition | None = None
        """A read whose change makes the commit of any write fail."""

    def add(self, step: object, size_bytes: int = 0) -> None:
        self.size_bytes += _STEP_SIZE_BYTES + size_bytes
        if self.steps is None or self.size_bytes > SCRIPT_SIZE_BYTES_MAX:
            self.discard()
        else:
            self.steps.append(step)

    def discard(self) -> None:
        self.steps, self.size_bytes = None, 0
