"""Sends a journal to Kinesis, at least once."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from functools import partial

from node.qldb.jobs.destinations import Kinesis, NotDelivered
from node.qldb.jobs.model import Stream, microseconds
from node.qldb.jobs.run import POLL_S, ContentErased, Run
from node.query.qldb_records import Record, StreamBlocks, control_record, decode_records

IMPAIRED_AFTER_S = 5.0
"""How long deliveries must fail before a stream is IMPAIRED, so that brief throttling does not count."""


async def stream(run: Run, asked: Stream) -> None:
    """Run a stream from its saved position to its end time, if it has one."""
    arn, position = run.job.arn, run.job.position
    end_us = None if asked.exclusive_end_time is None else microseconds(asked.exclusive_end_time)
    with closing(Kinesis(asked.destination)) as kinesis:
        if position is None:
            start_us = microseconds(asked.inclusive_start_time)
            while not await run.is_past(start_us):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            position = (await run.strand()).number_at(start_us)
            await _send(run, kinesis, [control_record(arn, "CREATED")])
            await run.change(position=position)
        while True:
            is_over = end_us is not None and await run.is_past(end_us)
            strand = await run.strand()
            stop = strand.size if end_us is None or position == strand.size else strand.number_at(end_us)
            if position < stop:
                blocks = await run.read(strand, position, stop)
                conversion = StreamBlocks(blocks, arn, asked.kinesis_configuration.aggregation_enabled)
                with suppress(ContentErased):
                    await _send(run, kinesis, decode_records(await run.services.convert(conversion)))
                    position += len(blocks)
                run.release()
            elif is_over:
                return await _send(run, kinesis, [control_record(arn, "COMPLETED")])
            if position >= stop and not is_over:
                await asyncio.sleep(POLL_S)
            await run.save(position=position)


async def _send(run: Run, kinesis: Kinesis, records: list[Record]) -> None:
    async def failed(error: NotDelivered, for_s: float) -> None:
        if error.is_refused or for_s > IMPAIRED_AFTER_S:
            await run.change(status="IMPAIRED", cause=error.cause)

    while records:
        await run.deliver(partial(kinesis.put, records), failed)
    if run.job.status == "IMPAIRED":
        await run.change(status="ACTIVE", cause=None)
