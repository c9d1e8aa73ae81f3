"""Find where a journal diverges from its saved checkpoints, by binary search.

The search reads only a few dozen objects for each accepted fork.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass

from stele.audit.checkpoint_place import CheckpointPlace, Saved


@dataclass
class Divergence:
    """The last saved checkpoint that a journal extends, and the first that it does not."""

    last_held: Saved | None = None
    first_failed: Saved | None = None

    def __str__(self) -> str:
        return (
            f"Last checkpoint that holds: {self.last_held or 'none'}. "
            f"First that does not: {self.first_failed or 'none'}"
        )


def find_divergence(place: CheckpointPlace, newest: Saved, holds: Callable[[Saved], bool]) -> Divergence:
    """Find the last saved checkpoint that `holds`, and the next one. Raises InputError.

    Each accepted fork begins a branch. A checkpoint extends the earlier ones of its branch only, so each
    branch needs a search of its own, newest first.
    """

    def first_of(number: int) -> Saved:
        return place.numbered(newest.ledger, number)[0]

    def fails_in_branch(number: int) -> bool:
        saved = first_of(number)
        return saved.forks >= branch and not holds(saved)

    branch, end = newest.forks, newest.number + 1
    while end := bisect_left(range(end), True, key=fails_in_branch):
        candidates = place.numbered(newest.ledger, end - 1)
        if candidates[0].forks >= branch:
            if end <= newest.number:
                candidates.append(first_of(end))
            last_held = candidates[0]
            for saved in candidates[1:]:
                if not holds(saved):
                    return Divergence(last_held, saved)
                last_held = saved
            return Divergence(last_held)
        branch = candidates[0].forks
    return Divergence(None, first_of(0))
