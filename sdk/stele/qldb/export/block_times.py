"""Give the blocks of one millisecond different times.

QLDB's times have milliseconds, and the times of Stele's blocks ascend. A read as of a `txTime` must include
its transaction. So the last block of a millisecond keeps its time, and those before it get earlier ones.
"""

from __future__ import annotations

from collections.abc import Sequence

from stele.qldb.export.block import Block
from stele.qldb.export.import_line import with_time

_MILLISECOND_US = 1_000

_WAITING_MAX = 1_000
"""The most blocks to buffer for one millisecond: each needs a microsecond of its own."""


class BlockTimes:
    """Buffers the encoded blocks of an import, to give blocks of the same millisecond distinct times."""

    def __init__(self) -> None:
        self._waiting: list[tuple[Block, bytes]] = []
        self._at_us = self._room_us = 0

    def add(self, blocks: Sequence[Block], lines: Sequence[bytes]) -> list[bytes]:
        """Buffer blocks with their encoded `lines`. Returns the lines whose times are final, in order."""
        ready: list[bytes] = []
        for block, line in zip(blocks, lines, strict=True):
            if block.at_us > self._at_us or len(self._waiting) == _WAITING_MAX:
                ready += self.rest()
                at_us = max(self._at_us, block.at_us)
                self._room_us = min(_MILLISECOND_US, at_us - self._at_us)
                self._at_us = at_us
            self._waiting.append((block, line))
        return ready

    def rest(self) -> list[bytes]:
        """Flush the buffered blocks, which share a millisecond. Return their lines with adjusted times.

        The last block with revisions gets the exact millisecond. Earlier blocks are spread evenly over up to
        one preceding millisecond, leaving gaps for the table-creating blocks that the server inserts. Later
        blocks have no revisions, so no read is affected if the server gives them later times.
        """
        waiting, self._waiting = self._waiting, []
        count = max(
            (place for place, (block, _) in enumerate(waiting, start=1) if block.revisions), default=0
        )
        ready = []
        for place, (block, line) in enumerate(waiting, start=1):
            at_us = self._at_us - max(0, count - place) * self._room_us // max(1, count)
            ready.append(line if at_us == block.at_us else with_time(line, block, at_us))
        return ready
