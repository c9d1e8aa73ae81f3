"""Erases the files of erased revisions, and uploads that were aborted or abandoned.

Pending work is derived from the stored erasures and uploads, so a new leader can continue it. The state
machine refuses to erase an upload that was committed meanwhile (stele.rules.system.check_file_ended).
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from typing import TypeVar

import structlog

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.ledger.applied import Idle
from node.ledger.committer import CommitError, Committer, Overloaded
from node.ledger.own_ledgers import WRITTEN_BY
from node.stamps import Stamps
from node.upkeep.expiry_pause import ExpiryPause
from stele.format.attachment import FileKeys, manifest_reason
from stele.rules.system import ATTACHMENTS_TABLE
from storage.attachments import StoredFiles
from storage.commands import Erase
from storage.errors import LedgerUnknown
from storage.outcomes import Refused
from storage.store import Store

SWEEP_POLL_S = 0.25
"""How often a node looks for new erasures."""

SWEEP_RETRY_S = 2.0
ABANDONED_INTERVAL_S = 600.0
"""How often the leader looks for abandoned uploads."""

ABANDONED_PAUSE_FACTOR = 10
"""That search reads all uploads, so the pause after a long search is this many times its duration."""

ERASURES_AT_ONCE = 256
PARTS_AT_ONCE = 4
"""How many parts of a file, such as chunks, are erased in one batch.

Applying the erasures reads each part, while other writes wait.
"""

_WORK_S = 0.005
_PAUSE_S = 0.01

ENDED = "the file's document is erased, or its upload has ended"
ABANDONED = "the upload was not committed in time"

_log = structlog.get_logger("node.sweeping")

T = TypeVar("T")


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """The items, with pauses for other tasks when they take long."""
    until_s = time.perf_counter() + _WORK_S
    for item in items:
        yield item
        if time.perf_counter() > until_s:
            await asyncio.sleep(_PAUSE_S)
            until_s = time.perf_counter() + _WORK_S


@dataclass
class _Swept:
    """Cleanup progress: the files of all erasures in a ledger's first `swept_size` blocks are gone."""

    has_caught_up: bool = False

    def covers(self, files: StoredFiles) -> bool:
        return self.has_caught_up and files.erased_seq < files.swept_size


class AttachmentCleanup:
    """Erases the attachments of erased revisions, and abandoned uploads. Only the leader erases."""

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, pause: ExpiryPause
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._pause = pause
        self._swept: dict[bytes, _Swept] = {}
        """The cleanup's progress by ledger id. Followers track it too, so a new leader has little to read."""

    async def run(self, idle: Idle) -> None:
        while True:
            ledgers = self._store.ledgers_with_files()
            self._swept = {each.ledger_id: self._swept.get(each.ledger_id) or _Swept() for each in ledgers}
            pause_s = SWEEP_POLL_S
            for files in ledgers:
                try:
                    if await self._sweep(files):
                        pause_s = min(pause_s, _PAUSE_S)
                except (NotLeader, CommitError, LedgerUnknown) as error:
                    _log.info("files not erased yet; retrying", ledger=files.ledger, reason=str(error))
                    pause_s = SWEEP_RETRY_S
            if all(self._swept[each.ledger_id].covers(each) for each in ledgers):
                await idle()
            else:
                await asyncio.sleep(pause_s)

    def is_erasing(self, ledger: str) -> bool:
        """Whether this node still stores a ledger's erased contents, or attachments of erased revisions."""
        files = self._store.files(ledger)
        if files is not None and not self._swept.get(files.ledger_id, _Swept()).covers(files):
            return True
        return bool(self._store.machine.ledgers[ledger].erasures)

    async def run_abandoned(self) -> None:
        took_s = 0.0
        while True:
            await asyncio.sleep(max(ABANDONED_INTERVAL_S, ABANDONED_PAUSE_FACTOR * took_s))
            began_s = time.perf_counter()
            if self._replica.is_leader:
                await self.end_abandoned(self._stamps.now_us())
            took_s = time.perf_counter() - began_s

    async def end_abandoned(self, now_us: int) -> None:
        """Erase the records of uploads that have expired. `run` then erases their chunks."""
        left: set[bytes] = set()
        for files in self._store.ledgers_with_files():
            try:
                end_seq = self._store.seq_at(files.ledger, now_us - limits.UPLOAD_LIFE_S * 1_000_000) or 0
                async for each in paced(files.all_files()):
                    if not (each.has_record and each.committed_seq is None and each.begun_seq <= end_seq):
                        continue
                    # The upload may have been committed, and held, after the backup.
                    if not self._pause.may_expire(files.ledger_id):
                        left.add(files.ledger_id)
                        break
                    await self._erase(files, [each.keys.record], ABANDONED)
            except (NotLeader, CommitError, LedgerUnknown) as error:
                _log.info("uploads not ended yet; retrying later", ledger=files.ledger, reason=str(error))
        self._pause.with_abandoned_uploads = left

    async def _sweep(self, files: StoredFiles) -> bool:
        """Process pending erasures. Returns whether more may be waiting."""
        swept = self._swept[files.ledger_id]
        if swept.covers(files):
            return False
        erasures = files.erasures(files.swept_size, ERASURES_AT_ONCE)
        async for seq, erasure in paced(erasures):
            async for file in paced(files.ended_by(seq, erasure)):
                if file is not None and not await self._erase_file(files, file):
                    return False
            files.swept_size = seq + 1
        swept.has_caught_up = len(erasures) < ERASURES_AT_ONCE
        return not swept.has_caught_up

    async def _erase_file(self, files: StoredFiles, file: FileKeys) -> bool:
        """On the leader, erase a file's remaining parts. Return whether none is left."""
        left = files.parts_left(file)
        if not left or not self._replica.is_leader:
            return not left
        parts = [each for each in left if each != file.manifest]
        for start in range(0, len(parts), PARTS_AT_ONCE):
            if not await self._erase(files, parts[start : start + PARTS_AT_ONCE], ENDED):
                return False
        if file.manifest in left:
            earlier = [each async for each in paced(files.earlier_namesakes(file)) if each is not None]
            await self._erase(files, [file.manifest], manifest_reason(max(earlier)[1] if earlier else None))
        # A chunk may have been committed just before the erasure of the record.
        return not files.parts_left(file)

    async def _erase(self, files: StoredFiles, parts: list[str], reason: str) -> bool:
        """Erase parts of an upload; return False if it was committed meanwhile. Raises CommitError."""
        at = self._stamps.now_us()

        async def erase(key: str) -> object:
            tx = self._stamps.transaction_id(at)
            command = Erase(
                files.ledger,
                ATTACHMENTS_TABLE,
                key,
                None,
                reason,
                tx,
                at,
                WRITTEN_BY,
                ledger_id=files.ledger_id,
            )
            return await self._committer.submit(command)

        for outcome in await asyncio.gather(*map(erase, parts)):
            if isinstance(outcome, Refused) and outcome.reason != "already-erased":
                if outcome.reason == "retained":
                    return False
                raise Overloaded(outcome.detail)
        return True
