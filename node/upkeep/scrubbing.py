"""The background scrub: reads and verifies all data that proofs are made of.

Each round checks blocks with their revisions, current rows and tiles, then the buckets of the state map, the
trees of provable indexes, and checkpoints. It covers the ledgers as large as they were when it began.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path

import structlog

from node.trust.checkpoints import Checkpoints
from node.upkeep.scrub_progress import LedgerProgress, Progress, ProgressFile
from storage.check.scrub import check_block, check_checkpoint
from storage.check.scrub_trees import check_tree_row_at, tree_rows
from storage.database import directory
from storage.errors import StorageError
from storage.statemap.stored import POSITIONS_END, checked_part
from storage.store import Store

SCRUB_ROUND_PAUSE_S = 60.0
"""The pause between two rounds of the scrub."""

_log = structlog.get_logger("node.scrubbing")

SCRUB_ROWS_AT_ONCE = 4
"""Rows checked between two pauses. Each revision counts as a row, but a block is never split."""

SCRUB_IDLE_ROWS_AT_ONCE = 24
"""Rows checked between two pauses while nothing is written. Waking up costs as much as several rows."""

SCRUB_ROUND_S = 6 * 86_400
"""The target duration of a full scrub, if no rate is set. It leaves one day a week for restarts."""

SCRUB_ROWS_PER_S_MIN = 80
SCRUB_CORE_SHARE_MAX = 0.05
"""The largest share of a CPU core that the scrub uses, unless `scrub_rows_per_s` is set."""

SCRUB_SAVE_INTERVAL_S = 10.0

_SKIPPED_ROWS_PER_ROW = 20
"""For the rate limit, skipping this many index rows to resume a scrub counts as checking one row."""


class Scrubbing:
    """Verifies stored data, as a background task that fails when it finds damage.

    `rows_per_s` fixes its pace; 0 turns it off. With `data_dir`, a round resumes after a restart.
    `blocks` and `rounds` count what was verified since the start.
    """

    def __init__(
        self,
        store: Store,
        checkpoints: Checkpoints,
        *,
        rows_per_s: int | None,
        data_dir: Path | None = None,
    ) -> None:
        self._store = store
        self._checkpoints = checkpoints
        self._rows_per_s = rows_per_s
        self._data_dir = data_dir
        self._file = None if data_dir is None else ProgressFile(data_dir)
        self._progress = Progress(time.time()) if self._file is None else self._file.load()
        self.blocks = 0
        self.rounds = 0

    @property
    def has_unchecked_trees(self) -> bool:
        """Whether the check of scrub_adopted.py is still due."""
        return self._data_dir is not None and (self._data_dir / directory.UNCHECKED).exists()

    @property
    def is_enabled(self) -> bool:
        return self._rows_per_s != 0

    @property
    def age_s(self) -> float:
        """Seconds since the last full scrub ended or, if none has ended, since scrubbing first started."""
        return max(0.0, time.time() - self._progress.finished_s)

    async def run(self) -> None:
        """Scrub until damage is found. Raises StorageError."""
        if not self.is_enabled:
            return
        try:
            if self._progress.ledgers:
                await self._finish_round()
            while True:
                states = self._store.machine.ledgers.values()
                self._progress.ledgers = [LedgerProgress(each.number, each.size) for each in states]
                await self._finish_round()
                await asyncio.sleep(SCRUB_ROUND_PAUSE_S)
        except StorageError as error:
            _log.critical("the scrub found damage", reason=str(error))
            raise
        finally:
            self._save()

    async def _finish_round(self) -> None:
        # The store has at least one row for each row that a round counts.
        needed_rows_per_s = self._store.engine.rows_estimated / SCRUB_ROUND_S
        rows_per_s = self._rows_per_s or max(SCRUB_ROWS_PER_S_MIN, needed_rows_per_s)
        clock = asyncio.get_running_loop().time
        rows, used_s, saved_s = 0.0, time.thread_time(), clock()
        rows_at_once, machine = SCRUB_ROWS_AT_ONCE, self._store.machine
        for checked in self._steps():
            rows += checked
            if rows < rows_at_once:
                continue
            if clock() - saved_s >= SCRUB_SAVE_INTERVAL_S:
                self._save()
                saved_s = clock()
            pause_s = rows / rows_per_s
            if self._rows_per_s is None:
                pause_s = max(pause_s, (time.thread_time() - used_s) / SCRUB_CORE_SHARE_MAX)
            applied_index = machine.applied_index
            await asyncio.sleep(pause_s)
            is_idle = machine.applied_index == applied_index
            rows_at_once = SCRUB_IDLE_ROWS_AT_ONCE if is_idle else SCRUB_ROWS_AT_ONCE
            rows, used_s = 0.0, time.thread_time()
        self.rounds += 1
        self._progress.finished_s = time.time()
        self._save()

    def _save(self) -> None:
        if self._file is not None:
            self._file.save(self._progress)

    def _steps(self) -> Iterator[float]:
        """Check one block or other row per step, and yield its cost in rows; a revision counts as one.

        Ledgers may be created, grow and be deleted in between.
        """
        names = {each.number: name for name, each in self._store.machine.ledgers.items()}
        parts = self._blocks, self._buckets, self._trees, self._notes
        pending = self._progress.ledgers
        while pending:
            at = pending[0]
            for part in parts[at.part :] if at.number in names else ():
                yield from part(names[at.number], at)
                at.part, at.position = at.part + 1, 0
            del pending[0]

    def _blocks(self, name: str, at: LedgerProgress) -> Iterator[float]:
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        while (state := ledgers.get(name)) is not None and at.position < min(at.size, state.size):
            revisions = check_block(disk, state, at.position)
            at.position += 1
            self.blocks += 1
            yield max(1, revisions)

    def _buckets(self, name: str, at: LedgerProgress) -> Iterator[float]:
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        while (state := ledgers.get(name)) is not None and at.position < POSITIONS_END:
            buckets, at.position = checked_part(disk, state.number, state.map.tree, at.position)
            yield max(1, len(buckets))

    def _trees(self, name: str, at: LedgerProgress) -> Iterator[float]:
        """Check the tree rows of a ledger's provable indexes, and yield the cost of each.

        The saved position is a row count, not a key, because the keys contain indexed values.
        """
        ledgers, disk = self._store.machine.ledgers, self._store.engine
        if name not in ledgers:
            return
        for number, start in enumerate(tree_rows(disk, ledgers[name].number)):
            if (state := ledgers.get(name)) is None:
                return
            if number < at.position:
                yield 1 / _SKIPPED_ROWS_PER_ROW
                continue
            check_tree_row_at(disk, state, start)
            at.position += 1
            yield 1

    def _notes(self, name: str, at: LedgerProgress) -> Iterator[float]:
        while (state := self._store.machine.ledgers.get(name)) is not None:
            kept = self._store.checkpoints.listed(state.number, at.position + 1, 1)
            if not kept:
                return
            size, note = kept[0]
            check_checkpoint(state, size, note)
            self._checkpoints.check_kept(name, note)
            if size > at.size:
                return
            at.position = size
            yield 1
