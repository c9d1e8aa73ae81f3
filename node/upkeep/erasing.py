"""Removes erased contents, deleted ledgers and dropped indexes from this node's disk.

Readers stop seeing such data when the Raft entry that removes it is applied. But the bytes are still in older
Raft entries, in the write-ahead log, and in files that RocksDB has not rewritten. Each node purges its own
copies in the background, and records when it has finished (docs/internals/storage.md). A ledger may be
deleted meanwhile, so this task refers to ledgers by number, which is never reused
(storage/upkeep/clearing.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from typing import Literal, Protocol

import structlog

from consensus.config import ReplicaStatus
from consensus.errors import ConsensusError
from node.ledger.applied import Idle
from node.ledger.committer import CommitError, Committer
from node.stamps import Stamps
from node.upkeep.erasing_pause import PauseFile
from node.upkeep.erasure_permits import ErasurePermits
from storage.errors import FilesRemain, RewriteDeferred
from storage.store import Store
from storage.upkeep.clearing import Pending, PendingDeletion, PendingErasure, PendingSummary

ERASURE_POLL_S = 0.25
"""How often a node checks for erased data to clear from its log and files."""

_log = structlog.get_logger("node.erasing")

REWRITING_SHARE_MAX = 0.2
"""The largest fraction of one CPU spent rewriting files. Erasures are batched while rewriting pauses."""

EXPIRED_SHARE_MAX = 0.03
"""The largest fraction of one CPU spent rewriting files while only expired contents await removal.
It is low because no client waits, and whole tables may be rewritten.
"""

SHORT_PAUSE_S_MAX = 3600.0
"""During a longer pause between two passes, the log is still compacted this often."""

ERASURE_RETRY_S = 10.0
"""The delay before rewriting files again, after RocksDB has kept obsolete files with erased data."""

DEFERRED_S_MAX = 3600.0
"""A snapshot or backup may delay an erasure this long before the node raises an alarm."""

Waiting = Literal["log", "files"]
"""Where a node still has to purge erased data: first its Raft log, then its database files."""


class Log(Protocol):
    """The methods of a replica that are used here (consensus.replica.Replica)."""

    @property
    def is_leader(self) -> bool: ...

    def compact_to(self, index: int) -> None: ...

    def status(self) -> ReplicaStatus: ...


class Erasing:
    """A background task that purges erased contents and deleted ledgers from the Raft log and files."""

    def __init__(
        self,
        store: Store,
        log: Log,
        committer: Committer,
        stamps: Stamps,
        permits: ErasurePermits,
        pauses: PauseFile,
    ) -> None:
        self._pauses = pauses
        self._permits = permits
        self._store = store
        self._log = log
        self._committer = committer
        self._stamps = stamps
        self._rewriting: asyncio.Future[None] | None = None
        self._retries = 0
        self._obstacle: str | None = None
        """Why the last pass has failed, unless it only waits for a backup or snapshot."""
        self._awaited_due_s, self._expired_due_s = 0.0, asyncio.get_running_loop().time() + pauses.left_s()
        """The earliest event-loop times for purging erased data from database files.

        The first applies to erasures that clients requested, the second to automatic expiry.
        """

    async def close(self) -> None:
        """Wait for the thread that purges erased data from database files.

        Call it after `Store.finish`, which ends the thread's work.
        """
        if self._rewriting is not None:
            await asyncio.wait([self._rewriting])

    def alarm(self) -> str | None:
        """The text of the alarm `erasure-blocked`; None unless an obstacle needs an operator."""
        if self._obstacle is None:
            return None
        return (
            f"erased contents stay in this node's files, because {self._obstacle}. Do not change the "
            'files in its folder store: follow docs/runbooks/damage.md, "An erasure is blocked"'
        )

    def waiting_for(self, index: int) -> Waiting:
        """What this node still has to clear for the erasure in Raft entry `index`."""
        return "log" if self._log.status().first_index <= index else "files"

    def awaited_ids(self, index: int) -> list[str]:
        """The members that delay the erasure in Raft entry `index`.

        They may not have that entry yet, or their turn to purge database files comes before this node's.
        """
        if self.waiting_for(index) == "files":
            return self._permits.awaited_ids()
        status = self._log.status()
        return [
            each.id
            for each in status.members
            # Only the leader knows which entries a member has.
            if not each.connected or (each.match_index is not None and each.match_index < index)
        ]

    def paused_until_us(self) -> int | None:
        """When purging erased data may resume, in microseconds since the epoch; None if not throttled."""
        if self._retries:
            return None  # The pass has failed, and waiting may not help.
        due_s = max(self._awaited_due_s, 0.0 if self._store.clearing.is_awaited else self._expired_due_s)
        left_s = due_s - asyncio.get_running_loop().time()
        return self._stamps.now_us() + round(left_s * 1_000_000) if left_s > 0 else None

    async def run(self, idle: Idle) -> None:
        clearing, loop = self._store.clearing, asyncio.get_running_loop()
        log_due_s = loop.time() + SHORT_PAUSE_S_MAX
        while True:
            now_s, is_done = loop.time(), False
            clearing.expiries_wait = now_s < self._expired_due_s
            if now_s >= self._awaited_due_s and (not clearing.expiries_wait or clearing.is_awaited):
                pending = clearing.pending()
                is_done = not pending
                await self._advance(pending)
            elif now_s >= log_due_s:
                # The log may wait for an absent member, and its entries would then miss the next pass.
                log_due_s = now_s + SHORT_PAUSE_S_MAX
                self._log.compact_to(max((each.raft_index for each in clearing.pending()), default=0))
            await asyncio.sleep(ERASURE_POLL_S)
            if is_done:
                await idle()

    async def _advance(self, pending: Sequence[Pending]) -> None:
        """Compact the Raft log past pending erasures, then remove their data from the files.

        Does not wait for other nodes to catch up with the log.
        """
        if not pending:
            return
        index = max(each.raft_index for each in pending)
        self._log.compact_to(index)
        # The log can only be compacted up to an entry that another one follows, and only a leader can append
        # one.
        if self._log.is_leader and self._store.machine.applied_index <= index:
            with contextlib.suppress(ConsensusError, CommitError):
                await self._committer.settle()
        if min(each.raft_index for each in pending) < self._log.status().first_index <= index:
            # Without this moment for the log, the newest would wait for another pass and its pause.
            await asyncio.sleep(ERASURE_POLL_S)
        if self._ready():
            async with self._permits.permit():
                await self._clear_files(self._ready())

    def _ready(self) -> list[Pending]:
        """The pending erasures and deletions whose entries were compacted out of the Raft log."""
        first_index = self._log.status().first_index
        return [each for each in self._store.clearing.pending() if each.raft_index < first_index]

    async def _clear_files(self, pending: Sequence[Pending]) -> None:
        # This may take seconds, so it runs on a thread: an election timeout is shorter.
        clearing, loop = self._store.clearing, asyncio.get_running_loop()
        began_s, used_before_s = loop.time(), _other_threads_time_s()
        was_awaited = clearing.is_awaited
        # Not `on_thread`: cancelling this task must not wait for a compaction.
        self._rewriting = loop.run_in_executor(None, clearing.rewriting(pending))
        self._rewriting.add_done_callback(_retrieved)
        try:
            await asyncio.shield(self._rewriting)
        except FilesRemain as error:
            self._retries += 1
            if isinstance(error, RewriteDeferred) and self._retries * ERASURE_RETRY_S <= DEFERRED_S_MAX:
                self._obstacle = None
                _log.info("erased contents stay in this node's files for now; retrying", reason=str(error))
            else:
                self._obstacle = str(error)
                _log.error("could not erase all files; retrying", reason=self.alarm())
            self._awaited_due_s = loop.time() + ERASURE_RETRY_S
            return
        self._retries, self._obstacle = 0, None
        # On a busy machine, most of a pass is a wait for the processor, which needs no pause.
        now_s = loop.time()
        used_s = min(_other_threads_time_s() - used_before_s, now_s - began_s)
        await self._complete(pending)
        pause_s = self._pauses.begin(used_s * (1 / EXPIRED_SHARE_MAX - 1))
        self._expired_due_s = now_s + pause_s
        # A long pause pays for a pass of expiries, so requests need not wait as well.
        if was_awaited or pause_s <= SHORT_PAUSE_S_MAX:
            self._awaited_due_s = now_s + used_s * (1 / REWRITING_SHARE_MAX - 1)

    async def _complete(self, cleared: Sequence[Pending]) -> None:
        clearing, at_us = self._store.clearing, self._stamps.now_us()
        newest: dict[str, int] = {}
        for each in cleared:
            if isinstance(each, PendingSummary):
                # There may be thousands. A completion that a power cut undoes only repeats the work.
                clearing.complete([each], at_us, sync=False)
                newest[each.ledger] = each.summary.last_seq
                await asyncio.sleep(0)
            elif isinstance(each, PendingErasure):
                newest[each.ledger] = each.seq
        clearing.complete([each for each in cleared if not isinstance(each, PendingSummary)], at_us)
        for ledger, seq in newest.items():
            _log.info("erased contents cleared from this node's files", ledger=ledger, seq=seq)
        for each in cleared:
            if isinstance(each, PendingDeletion):
                _log.info("a deleted ledger was removed from this node's files", ledger=each.ledger)


def _other_threads_time_s() -> float:
    """Processor time of all threads but the event loop's. RocksDB compacts on threads of its own."""
    return time.process_time() - time.thread_time()


def _retrieved(rewriting: asyncio.Future[None]) -> None:
    """Mark the exception as retrieved, or asyncio logs it after a cancellation."""
    if not rewriting.cancelled():
        rewriting.exception()
