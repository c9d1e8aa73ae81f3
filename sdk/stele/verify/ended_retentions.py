"""Remember when retentions have ended, while a whole journal is verified."""

from __future__ import annotations

from collections.abc import Iterator

from stele.format.times import parse_time
from stele.verify.corrections import Corrections
from stele.verify.store import Pairs, Store


class EndedRetentions:
    """A list of (erasure block, end of the erased data's retention period), to detect early erasures.

    All pairs (16 bytes each) are kept, because a later block may set the ledger's clock back to any time.
    """

    def __init__(self, store: Store | None = None) -> None:
        self._pairs = Pairs(store or Store(), "ended retentions")

    def add(self, seq: int, ended_at_us: int) -> None:
        self._pairs.add(seq, ended_at_us)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return iter(self._pairs)

    def early(self, corrections: Corrections) -> tuple[int, ...]:
        """The erasure blocks that came before their retention ended, as a later clock correction shows."""
        if not corrections:
            return ()
        times = [(seq, parse_time(at)) for seq, at in corrections]
        return tuple(
            seq
            for seq, ended_at_us in self
            if any(seq < corrected and at_us < ended_at_us for corrected, at_us in times)
        )
