"""Stores QLDB's export and stream jobs as documents of the system ledger $access."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from node import limits
from node.ledger.own_ledgers import ACCESS_LEDGER, WRITTEN_BY
from node.qldb.errors import QldbError, QuotaReached
from node.qldb.jobs.model import Job, Stream
from node.qldb.properties import write_document
from node.service.writer import Writer

TABLE = "qldb_jobs"

_decode = msgspec.json.Decoder(Job).decode


@dataclass
class JobTable:
    """Stores export and stream jobs.

    Changes are made on the leader. They raise QldbError, and what committing raises.
    """

    writer: Writer
    _changing: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _jobs: dict[str, Job] = field(default_factory=dict, init=False)
    _versions: dict[str, int] = field(default_factory=dict, init=False)
    _seq: int = field(default=0, init=False)

    def all(self) -> dict[str, Job]:
        """The export and stream jobs in this node's own copy of the data, by id, oldest first."""
        store = self.writer.store
        table = None if store.ledger(ACCESS_LEDGER) is None else store.view(ACCESS_LEDGER).table(TABLE)
        if table is not None and table.last_seq != self._seq:
            self._jobs, self._versions, self._seq = {}, {}, table.last_seq
            after: str | None = ""
            while after is not None:
                revisions, after = store.view(ACCESS_LEDGER).scan(TABLE, after=after)
                self._jobs |= {each.key: _decode(each.payload) for each in revisions}
                self._versions |= {each.key: each.version for each in revisions}
        return self._jobs

    def check_room(self, job: Job) -> None:
        """Raise QldbError if too many jobs run, or the ledger has an active stream of the same name."""
        running = [each for each in self.all().values() if each.is_running]
        alike = [
            each.asked
            for each in running
            if (each.ledger_id, type(each.asked)) == (job.ledger_id, type(job.asked))
        ]
        what, count_max = "exports", limits.QLDB_LEDGER_EXPORTS_MAX
        if isinstance(job.asked, Stream):
            what, count_max, name = "streams", limits.QLDB_LEDGER_STREAMS_MAX, job.asked.stream_name
            if any(isinstance(each, Stream) and each.stream_name == name for each in alike):
                detail = f"the ledger has an active stream with the name {name}"
                raise QldbError("InvalidParameterException", detail, ParameterName="StreamName")
        if len(alike) >= count_max:
            raise QuotaReached(f"a ledger runs at most {count_max} {what} at a time")
        if len(running) >= limits.QLDB_JOBS_RUNNING_MAX:
            raise QuotaReached(f"a cluster runs at most {limits.QLDB_JOBS_RUNNING_MAX} exports and streams")

    async def add(self, job: Job) -> None:
        """Store a new job. If the table is full, it replaces the oldest one that has ended."""
        async with self._changing:
            self.check_room(job)
            if len(self.all()) >= limits.QLDB_JOBS_KEPT_MAX:
                oldest = next(each.id for each in self.all().values() if not each.is_running)
                await write_document(self.writer, TABLE, oldest, None, self._versions[oldest], WRITTEN_BY)
            await write_document(self.writer, TABLE, job.id, job, None, job.by)

    async def change(self, job_id: str, by: str = WRITTEN_BY, /, **members: object) -> bool:
        """Set members of a job. Returns False, and changes nothing, if it has ended."""
        async with self._changing:
            job = self.all().get(job_id)
            if job is None or not job.is_running:
                return False
            if (changed := replace(job, **members)) != job:
                await write_document(self.writer, TABLE, job_id, changed, self._versions[job_id], by)
            return True
