"""The interface of the replicated state machine."""

from __future__ import annotations

import enum
from typing import Protocol


class Backlog(enum.IntEnum):
    """How far the store of a state machine lags with its flushes and compactions."""

    NONE = 0
    RAISED = 1
    """Background work should wait."""
    HIGH = 2
    """A leader should refuse new writes."""
    STALLING = 3
    """A write could block the thread. The member applies nothing, but still replicates and votes."""


class StateMachine(Protocol):
    """Applies the committed entries one by one, in the same order on every node."""

    @property
    def applied_index(self) -> int:
        """Raft index of the last payload whose effects are kept; 0 before the first.

        After a crash it may be smaller than before (apply need not sync), but never smaller than it was
        when the log last wrote to its store: the log deletes applied entries and trusts this.
        """
        ...

    def apply(self, index: int, payload: bytes) -> object:
        """Applies one payload and returns the result for its proposer.

        Deterministic and atomic. `index` rises, with gaps where Raft has entries of its own. The contents of
        a payload must not make it raise: any exception stops the node as a broken invariant.
        """
        ...
