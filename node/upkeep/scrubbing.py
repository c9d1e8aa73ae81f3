"""The background scrub: reads and verifies all data that proofs are made of.

Each round checks blocks with their revisions, current rows and tiles, then the buckets of the state map, the
trees of provable indexes, and checkpoints.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import structlog

from node.trust.checkpoints import Checkpoints
from storage.check.scrub import check_block, check_bucket_at, check_checkpoint
from storage.check.scrub_trees import check_tree_row_at
from storage.errors import StorageError
from storage.store import Store

SCRUB_ROUND_PAUSE_S = 60.0
"""The pause between two rounds of the scrub."""

_log = structlog.get_logger("node.scrubbing")

SCRUB_ROWS_AT_ONCE = 4
"""Rows checked between two pauses, or one block with more revisions."""


class Scrubbing:
    """Verifies stored data, as a background task that fails when it finds damage.

    `rows_per_s` limits its processor use; 0 turns it off. `blocks` and `rounds` count what was verified since
    the start.
    """

    def __init__(
        self,
        store: Store,
        checkpoints: Checkpoints,
        *,
        rows_per_s: int,
    ) -> None:
        self._store = store
        self._checkpoints = checkpoints
        self._rows_per_s = rows_per_s
        self.blocks = 0
        self.rounds = 0

    async def run(self) -> None:
        """Scrub until damage is found. Raises StorageError."""
        if not self._rows_per_s:
            return
        try:
            while True:
                rows = 0
                for checked in self._round():
                    rows += checked
                    if rows >= SCRUB_ROWS_AT_ONCE:
                        await asyncio.sleep(rows / self._rows_per_s)
                        rows = 0
                self.rounds += 1
                await asyncio.sleep(SCRUB_ROUND_PAUSE_S)
        except StorageError as error:
            _log.critical("the scrub found damage", reason=str(error))
            raise

    def _round(self) -> Iterator[int]:
        """Check one block or other row in each step. Yields how many rows that were, with all revisions.

        Ledgers may be created, grow and be deleted in between.
        """
        for name in [ledger.name for ledger in self._store.ledgers()]:
            yield from self._blocks(name)
            yield from self._buckets(name)
            yield from self._trees(name)
            yield from self._notes(name)

    def _blocks(self, name: str) -> Iterator[int]:
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        seq = 0
        while (state := ledgers.get(name)) is not None and seq < state.size:
            revisions = check_block(disk, state, seq)
            seq += 1
            self.blocks += 1
            yield max(1, revisions)

    def _buckets(self, name: str) -> Iterator[int]:
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        following: int | None = 0
        while following is not None and (state := ledgers.get(name)) is not None:
            following = check_bucket_at(disk, state, following)
            yield 1

    def _trees(self, name: str) -> Iterator[int]:
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        following: bytes | None = b""
        while following is not None and (state := ledgers.get(name)) is not None:
            following = check_tree_row_at(disk, state, following)
            yield 1

    def _notes(self, name: str) -> Iterator[int]:
        size = 0
        while (state := self._store.machine.ledgers.get(name)) is not None:
            kept = self._store.checkpoints.listed(state.number, size + 1, 1)
            if not kept:
                return
            size, note = kept[0]
            check_checkpoint(state, size, note)
            self._checkpoints.check_kept(name, note)
            yield 1
