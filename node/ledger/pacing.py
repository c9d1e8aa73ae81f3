"""Gives the single writes of clients priority over background work.

Background work is bulk loads, imports, uploads, index builds and expiry. The log is applied in order, so a
write waits for all work that was proposed before it. While clients write, that work therefore yields: it
uses smaller entries, one at a time. Otherwise it runs at full speed.

RocksDB sleeps inside a write when its compactions lag, which would stop the event loop and the heartbeats.
As that backlog grows, background work waits first. Then single writes are refused, and last the node stops
applying entries.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from consensus.state_machine import Backlog
from stele.format.names import OWN_LEDGERS
from storage.commands import Command, Transact
from storage.database.engine import Engine

RECENT_S = 1.0
"""How long background work is throttled after a client's non-bulk write."""

YIELDING_DIVISOR = 8
"""The factor by which batches of background work shrink while clients write."""

YIELDING_DOCUMENTS_MAX = 64
"""The most documents of bulk streams in a Raft entry while other clients write.

An entry can always take one command, however many documents that command has.
"""

STEP_SHARE = 2 / 3
"""The share of the time in which background work runs while clients write."""

PAUSE_S_MAX = 0.05
"""The longest pause between two steps of background work while clients write."""

LEVEL_ZERO_FILES_RAISED = 24
LEVEL_ZERO_FILES_HIGH = 30
LEVEL_ZERO_FILES_STALLING = 34
"""The number of level-0 files from which the store's compaction backlog counts as stalling. The two constants
above are the thresholds of the lower `Backlog` levels. RocksDB's limits are in storage/limits.py.
"""

BACKLOG_POLL_S = 0.05
BACKLOG_WAIT_S_MAX = 5.0
"""The longest that background work waits for compactions, so that its client does not time out."""


def backlog_of(engine: Engine) -> Backlog:
    """How near a store is to blocking a write."""
    files = engine.level_zero_files
    if files >= LEVEL_ZERO_FILES_STALLING or engine.are_memtables_full:
        return Backlog.STALLING
    if files >= LEVEL_ZERO_FILES_HIGH:
        return Backlog.HIGH
    return Backlog.RAISED if files >= LEVEL_ZERO_FILES_RAISED else Backlog.NONE


class Pacing:
    """Decides when background work runs, and in which steps. Belongs to one event loop."""

    def __init__(self, backlog: Callable[[], Backlog] = lambda: Backlog.NONE) -> None:
        self._backlog = backlog
        self._clock = asyncio.get_running_loop().time
        self._yielding_until_s = self._bulk_until_s = -math.inf
        self._paused_until_s = 0.0
        self._stepping = asyncio.Lock()

    def note_single(self, command: Command) -> None:
        """Throttle background work for RECENT_S if this non-bulk command is a client's transaction."""
        if isinstance(command, Transact) and command.ledger not in OWN_LEDGERS:
            self._yielding_until_s = self._clock() + RECENT_S

    def note_bulk(self) -> None:
        """Record that a bulk stream is active, for the next RECENT_S."""
        self._bulk_until_s = self._clock() + RECENT_S

    @property
    def is_yielding(self) -> bool:
        return self._clock() < self._yielding_until_s

    @property
    def refuses_writes(self) -> bool:
        """Whether the compaction backlog is high, so that writes are refused.

        A write stall of the storage engine does not count: it is usually a short flush, so writes just wait.
        """
        return self._backlog() is Backlog.HIGH

    def portion(self, full: int) -> int:
        """The batch size for background work: `full`, or less while client writes have priority."""
        return max(1, full // YIELDING_DIVISOR) if self.is_yielding else full

    def seal_keys(self, full: int) -> int:
        """How many changed keys trigger a seal (a block that records the state root); normally `full`.

        It is lower while a bulk load competes with other writes, because those writes wait for its seals.
        """
        return self.portion(full) if self._clock() < self._bulk_until_s else full

    async def wait_for_stores(self) -> None:
        """Wait while compactions lag."""
        deadline_s = self._clock() + BACKLOG_WAIT_S_MAX
        while self._backlog() and self._clock() < deadline_s:  # noqa: ASYNC110 (RocksDB has no event)
            await asyncio.sleep(BACKLOG_POLL_S)

    @asynccontextmanager
    async def step(self) -> AsyncIterator[None]:
        """A context manager that paces one commit of background work.

        While clients write, such commits run one at a time, with a pause after each.
        """
        if not self.is_yielding:
            yield
            return
        async with self._stepping:
            await asyncio.sleep(self._paused_until_s - self._clock())
            began_s = self._clock()
            yield
            pause_s = (self._clock() - began_s) * (1 / STEP_SHARE - 1)
            self._paused_until_s = self._clock() + min(pause_s, PAUSE_S_MAX)
