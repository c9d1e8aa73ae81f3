"""Writes a journal to S3, with QLDB's objects and manifests."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import pairwise

from node import limits
from node.qldb.jobs.destinations import Bucket, NotDelivered
from node.qldb.jobs.model import Export, Job, microseconds
from node.qldb.jobs.run import POLL_S, ContentErased, Run, Stopped
from node.qldb.strand import Strand
from node.query.qldb_blocks import moment
from node.query.qldb_records import SEPARATORS, ExportBlocks, encoded

OBJECT_SIZE_BYTES = 8 << 20


async def put_started(bucket: Bucket, job: Job, asked: Export) -> None:
    """Write the manifest that marks a journal export as started to S3. Raises NotDelivered."""
    manifest = {
        "ledgerName": job.ledger,
        "exportId": job.id,
        "inclusiveStartTime": moment(microseconds(asked.inclusive_start_time)),
        "exclusiveEndTime": moment(microseconds(asked.exclusive_end_time)),
        "bucket": asked.s3.bucket,
        "prefix": asked.s3.folder,
        "objectEncryptionType": asked.s3.encryption_configuration.object_encryption_type,
        "outputFormat": asked.output_format,
    }
    await bucket.put(f"{job.id}.started.manifest", encoded(manifest, asked.output_format))


async def export(run: Run, asked: Export) -> None:
    """Run an export from its saved position to its end."""
    bucket, job, end_us = Bucket(asked.s3), run.job, microseconds(asked.exclusive_end_time)
    if job.position is None:
        await run.deliver(partial(put_started, bucket, job, asked), _failed)
    while not await run.is_past(end_us):  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
    strand = await run.strand()
    position = job.position or strand.number_at(microseconds(asked.inclusive_start_time))
    objects, stop = job.objects, strand.number_at(end_us)
    while position < stop:
        content, following = await _object(run, asked, strand, position, stop)
        with suppress(ContentErased):
            await run.deliver(
                partial(bucket.put, _name(asked, strand, position, following), content), _failed
            )
            objects, position = (*objects, position), following
        run.release()
        await run.save(position=position, objects=objects)
    keys = [asked.s3.folder + _name(asked, strand, *each) for each in pairwise((*objects, position))]
    manifest = await asyncio.to_thread(encoded, {"keys": keys}, asked.output_format)
    await run.deliver(partial(bucket.put, f"{job.id}.{strand.id}.completed.manifest", manifest), _failed)


async def _object(run: Run, asked: Export, strand: Strand, first: int, stop: int) -> tuple[bytes, int]:
    """Build the S3 object that starts at block `first`; return (content, next block to export)."""
    pieces: list[bytes] = []
    position = first
    # AWS's sample cannot read an object with a single block.
    while position < stop and (
        sum(map(len, pieces)) < OBJECT_SIZE_BYTES or position in (first + 1, stop - 1)
    ):
        blocks = await run.read(strand, position, stop)
        pieces.append(await run.services.convert(ExportBlocks(blocks, asked.output_format)))
        position += len(blocks)
    return SEPARATORS[asked.output_format].join(pieces), position


def _name(asked: Export, strand: Strand, first: int, following: int) -> str:
    ending = "json" if asked.output_format == "JSON" else "ion"
    return f"{strand.id}.{strand.first + first}-{strand.first + following - 1}.{ending}"


async def _failed(error: NotDelivered, for_s: float) -> None:
    if for_s > limits.QLDB_EXPORT_RETRY_S_MAX:
        raise Stopped(str(error)) from error
