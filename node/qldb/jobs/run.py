"""What exports and streams have in common: reading blocks, retrying, and saving progress."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import structlog

from node.access.read_log import ReadLog
from node.access.read_notes import ReadNotes
from node.access.registry import Registry
from node.access.roles import ANONYMOUS, Principal
from node.ledger.past import Past
from node.qldb.conversions import Conversions
from node.qldb.jobs.blocks import whole_block
from node.qldb.jobs.destinations import NotDelivered, is_allowed
from node.qldb.jobs.model import Cause, Export, Job
from node.qldb.jobs.table import JobTable
from node.qldb.strand import SLICE_S, Strand, Strands
from node.query.qldb_records import Conversion, WholeBlock
from node.service.block_reads import note_blocks
from node.service.writer import Writer
from storage.journal.blocks import Journal

POLL_S = 0.2
RETRY_S_MAX = 10.0

BATCH_SIZE_BYTES = 128 << 10
"""A batch of blocks to convert ends at this size."""

SAVE_INTERVAL_S_MAX = 900.0
"""The longest interval between saves of a job's progress.

The interval doubles up to this, because saves go to the ledger $access, which each node reads at its start.
"""

_log = structlog.get_logger("node.qldb")


class Stopped(Exception):
    """The job must end without completing."""

    def __init__(self, detail: str, cause: Cause | None = None) -> None:
        super().__init__(detail)
        self.cause = cause


class ContentErased(Exception):
    """Blocks that wait to be sent have content that is erased now. They must be read again."""


@dataclass
class JobServices:
    """The parts of a node that exports and streams use. `destinations` lists where they may send data."""

    destinations: tuple[str, ...]
    table: JobTable
    writer: Writer
    past: Past
    strands: Strands
    conversions: Conversions
    registry: Registry
    read_log: ReadLog
    _converting: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    async def convert(self, conversion: Conversion) -> bytes:
        """Run one conversion to QLDB's format at a time, so that jobs occupy at most one query worker."""
        async with self._converting:
            return await self.conversions.convert(conversion)


class Run:
    """The execution of an export or stream job on this leader.

    Methods raise Stopped, and errors that map to a Problem.
    """

    def __init__(self, services: JobServices, job: Job) -> None:
        self.services = services
        self.job = job
        self._clock = asyncio.get_running_loop().time
        self._saved_s = self._paused_s = self._clock()
        self._save_interval_s = 1.0
        operation = "ExportJournalToS3" if isinstance(job.asked, Export) else "StreamJournalToKinesis"
        request = {"principal": job.by, "operation": operation, "request_id": job.id}
        self._notes = ReadNotes(services.read_log, lambda: request)
        self._held: dict[int, int] = {}
        """The size in bytes of each block that the job currently holds in memory, by block number."""

        self._erased_seq = 0

    def check(self) -> tuple[Journal, Principal]:
        """Return the ledger's journal and the principal that the job runs as.

        Raises Stopped if the ledger was deleted, or the principal may no longer read it.
        """
        job, registry, store = self.job, self.services.registry, self.services.writer.store
        info = store.ledger(job.ledger)
        if info is None or info.id.hex() != job.ledger_id:
            raise Stopped("the ledger was deleted")
        principal = registry.absent(job.by) if registry.is_required else ANONYMOUS
        if not principal.may("read", job.ledger):
            raise Stopped(f"{job.by} may no longer read the ledger", "IAM_PERMISSION_REVOKED")
        return store.journal(job.ledger), principal

    async def strand(self) -> Strand:
        self.check()
        return await self.services.strands.of(self.job.ledger)

    async def is_past(self, end_us: int) -> bool:
        """Whether `end_us` has passed. If so, waits until no block with an earlier time can be added."""
        if self.services.writer.stamps.now_us() < end_us:
            return False
        self.check()
        await self.services.past.reached(self.job.ledger, end_us)
        return True

    async def read(self, strand: Strand, first: int, stop: int) -> list[WholeBlock]:
        """The next batch of blocks. They are watched for erasures until `release`."""
        blocks, size_bytes = [], 0
        for number in range(first, stop):
            block = await self._block(strand, number)
            journal, principal = self.check()
            if not self._held:
                self._erased_seq = journal.erased_seq
            seq = strand.seq(number)
            note_blocks(self._notes, principal, self.job.ledger, journal, range(seq, seq + 1))
            blocks.append(block)
            self._held[number] = block.size_bytes
            size_bytes += self._held[number]
            if size_bytes >= BATCH_SIZE_BYTES:
                break
        await self._notes.flush()
        return blocks

    def release(self) -> None:
        self._held.clear()

    async def _block(self, strand: Strand, number: int) -> WholeBlock:
        if self._clock() - self._paused_s > SLICE_S:
            await asyncio.sleep(0)
            self._paused_s = self._clock()
        self.check()
        return whole_block(self.services.strands, self.job.ledger, strand, number)

    async def deliver(
        self, send: Callable[[], Awaitable[None]], failed: Callable[[NotDelivered, float], Awaitable[None]]
    ) -> None:
        """Repeat `send` until it succeeds. Raises ContentErased.

        `failed` gets each error, and the seconds since the first attempt.
        """
        began_s, pause_s = self._clock(), POLL_S
        while True:
            await self.services.writer.reads.strong()  # A deposed leader misses revocations and erasures.
            await self._check_erasures()
            self.check()
            try:
                # Not final: the next leader may have the setting, or this node after a restart.
                if not is_allowed(self.job.asked.destination, self.services.destinations):
                    detail = "this node's qldb_destinations lacks the destination"
                    raise NotDelivered(detail, is_refused=True, cause="IAM_PERMISSION_REVOKED")
                return await send()
            except NotDelivered as error:
                if pause_s < RETRY_S_MAX:
                    _log.warning("cannot send a journal; retrying", job=self.job.id, reason=str(error))
                await failed(error, self._clock() - began_s)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S_MAX)

    async def _check_erasures(self) -> None:
        journal, _ = self.check()
        if self._held and journal.erased_seq != self._erased_seq:
            self._erased_seq = journal.erased_seq
            strand = await self.strand()
            for number, size_bytes in self._held.items():
                if (await self._block(strand, number)).size_bytes != size_bytes:
                    raise ContentErased

    async def save(self, **progress: object) -> None:
        """Store the job's progress, if it has changed and the interval between saves has elapsed."""
        is_new = any(getattr(self.job, name) != value for name, value in progress.items())
        if is_new and self._clock() - self._saved_s >= self._save_interval_s:
            await self.change(**progress)
            self._saved_s = self._clock()
            self._save_interval_s = min(2 * self._save_interval_s, SAVE_INTERVAL_S_MAX)

    async def change(self, **members: object) -> None:
        await self.services.table.change(self.job.id, **members)
        self.job = self.services.table.all().get(self.job.id, self.job)
