"""Starts, runs and cancels QLDB's journal exports to S3 and streams to Kinesis, on the leader."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from importlib.util import find_spec

import structlog

from consensus.replica import Replica
from node.access.roles import Principal
from node.api.edge.failures import problem_of
from node.background import Background
from node.config import KINESIS_STREAM, S3_FOLDER
from node.ledger.applied import Idle
from node.qldb.errors import QldbError
from node.qldb.jobs.destinations import Bucket, NotDelivered, is_allowed
from node.qldb.jobs.exporting import export, put_started
from node.qldb.jobs.model import Export, Job, Stream, microseconds
from node.qldb.jobs.run import POLL_S, RETRY_S_MAX, JobServices, Run, Stopped
from node.qldb.jobs.streaming import stream
from stele.common.extras import install_advice

CLIENT_AHEAD_US_MAX = 5_000_000
"""How far in the future an export's end or a stream's start may be, to allow for a client's fast clock.

The export or stream waits until the leader's clock reaches that time.
"""

PROBE_TIMEOUT_S = 3.0

_log = structlog.get_logger("node.qldb")


@dataclass
class Jobs:
    services: JobServices
    replica: Replica
    background: Background
    _tasks: dict[str, asyncio.Task[None]] = field(default_factory=dict, init=False)

    async def add(self, job: Job, principal: Principal) -> None:
        """Check and store a new job. Raises QldbError, and what committing raises."""
        asked = job.asked
        if isinstance(asked, Export):
            _check_export(asked, job.created_us)
        else:
            _check_stream(asked, job.created_us)
        if asked.exclusive_end_time is not None and asked.inclusive_start_time >= asked.exclusive_end_time:
            raise _invalid("InclusiveStartTime", "must be before ExclusiveEndTime")
        if not is_allowed(asked.destination, self.services.destinations):
            detail = f"{asked.destination} is not allowed: ask the operator to add it to qldb_destinations"
            raise QldbError("ResourcePreconditionNotMetException", detail, ResourceName=asked.destination)
        self.services.table.check_room(job)
        if isinstance(asked, Export):
            await _probe(job, asked)
        await self.services.registry.record_groups(principal)
        await self.services.table.add(job)
        self._reconcile()

    async def cancel(self, job: Job, by: str) -> None:
        """End a stream. Raises QldbError if it has ended."""
        if not await self.services.table.change(job.id, by, status="CANCELED", cause=None):
            raise QldbError(
                "ResourcePreconditionNotMetException", "the stream has ended", ResourceName=job.id
            )
        self._reconcile()

    async def run(self, idle: Idle) -> None:
        """Keep a task for each running job while this node leads."""
        while True:
            self._reconcile()
            await idle()

    def _reconcile(self) -> None:
        jobs = self.services.table.all().values() if self.replica.is_leader else ()
        wanted = {each.id for each in jobs if each.is_running}
        for job_id in self._tasks.keys() - wanted:
            self._tasks.pop(job_id).cancel()
        for job_id in wanted - self._tasks.keys():
            self._tasks[job_id] = self.background.start(f"QLDB job {job_id}", self._persist(job_id))

    async def _persist(self, job_id: str) -> None:
        """Resume a job after each error, which must not stop the node."""
        pause_s = POLL_S
        while True:
            try:
                return await self._finish(job_id)
            except Exception as error:
                is_bug = problem_of(error) is None
                _log.warning(
                    "an export or stream was interrupted", job=job_id, reason=str(error), exc_info=is_bug
                )
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S_MAX)

    async def _finish(self, job_id: str) -> None:
        await self.services.writer.reads.strong()
        job = self.services.table.all().get(job_id)
        if job is None or not job.is_running:
            return
        run = Run(self.services, job)
        try:
            await (export(run, job.asked) if isinstance(job.asked, Export) else stream(run, job.asked))
        except Exception as error:
            problem = problem_of(error)
            if problem is not None and problem.slug not in _UNCONVERTIBLE:
                raise
            cause = error.cause if isinstance(error, Stopped) else None
            is_bug = problem is None and not isinstance(error, Stopped)
            _log.error("an export or stream has failed", job=job_id, reason=str(error), exc_info=is_bug)
            status = "CANCELLED" if isinstance(job.asked, Export) else "FAILED"
            await run.change(status=status, cause=cause, objects=())
        else:
            await run.change(status="COMPLETED", objects=())


_UNCONVERTIBLE = ("query-invalid", "query-too-large")
"""The error codes with which a worker's conversion to QLDB's format fails permanently."""


def _invalid(parameter: str, detail: str) -> QldbError:
    return QldbError("InvalidParameterException", f"{parameter} {detail}", ParameterName=parameter)


def _check_export(asked: Export, now_us: int) -> None:
    if microseconds(asked.exclusive_end_time) > now_us + CLIENT_AHEAD_US_MAX:
        raise _invalid("ExclusiveEndTime", "cannot be in the future")
    if not S3_FOLDER.fullmatch(asked.destination):
        raise _invalid(
            "Prefix", "cannot have control characters, * or \\, or a segment that is empty, . or .."
        )
    encryption = asked.s3.encryption_configuration
    if (encryption.object_encryption_type == "SSE_KMS") != (encryption.kms_key_arn is not None):
        raise _invalid("KmsKeyArn", "must be given with SSE_KMS, and only then")


def _check_stream(asked: Stream, now_us: int) -> None:
    if microseconds(asked.inclusive_start_time) > now_us + CLIENT_AHEAD_US_MAX:
        raise _invalid("InclusiveStartTime", "cannot be in the future")
    if not KINESIS_STREAM.fullmatch(asked.destination):
        raise _invalid("StreamArn", "is not the ARN of a Kinesis data stream")
    if find_spec("botocore") is None:
        detail = f"streams need botocore on every node: {install_advice('kinesis', of_server=True)}"
        raise QldbError("ResourcePreconditionNotMetException", detail)


async def _probe(job: Job, asked: Export) -> None:
    """Raise QldbError if S3 refuses the bucket, credentials or encryption. An outage is only logged."""
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            await put_started(Bucket(asked.s3), job, asked)
    except (NotDelivered, TimeoutError) as error:
        if isinstance(error, NotDelivered) and error.is_refused:
            raise _invalid("S3ExportConfiguration", f"was refused: {error}") from error
        _log.info("S3 is not available; the export will retry", job=job.id, reason=str(error))
