"""Write a table's initial copy or resynchronization to the ledger, labelling each block with the cause."""

from __future__ import annotations

import asyncio
from time import monotonic

from stele.common.observer import Observer
from stele.source.database import blocking, query
from stele.source.differences import copied_key
from stele.source.metrics import Metrics
from stele.source.pgoutput import Texts
from stele.source.reasons import Reason
from stele.source.recorder import Block, Recorder
from stele.source.rows import Converter
from stele.source.snapshots import Snapshot
from stele.source.state import Followed

PROGRESS_INTERVAL_S = 10.0
_REASON_LENGTH_MAX = 500


class MarkedBlocks:
    """Writes a table's resynchronization in blocks labelled with `reason`. Streaming must be paused."""

    def __init__(self, recorder: Recorder, name: str, reason: Reason, metrics: Metrics) -> None:
        self.recorder, self.name = recorder, name
        mark = "schema" if reason.cause == "resumed" else reason.cause
        self._context = {"reconcile": mark, "reason": str(reason)[:_REASON_LENGTH_MAX]}
        self._rows = metrics.reconciled_rows[reason.cause]
        self._block = Block()

    def add(self, key: str, data: bytes | None) -> bool:
        """Add a put (a delete if `data` is None) to the pending block. False if full: `send`, then retry."""
        return self._block.add(self.name, key, data)

    async def send(self) -> None:
        block, self._block = self._block, Block()
        if block.writes:
            block.position = self.recorder.state.position
            block.context = {**self._context, "lsn": block.position.lsn}
            self._rows.inc(len(block.writes))
            await self.recorder.append(block)
            self.recorder.send()

    async def finish(self) -> None:
        await self.send()
        await self.recorder.flush()


async def copy_table(
    snapshot: Snapshot, entry: Followed, key_secret: bytes | None, blocks: MarkedBlocks, observer: Observer
) -> int:
    """Copy all rows to a never-written ledger table, without comparing. Returns the number of rows."""
    loop, converter = asyncio.get_running_loop(), Converter(snapshot.table(entry), key_secret=key_secret)
    rows, is_over, reported_s = 0, False, monotonic()
    ((estimate,),) = query(snapshot.connection, "SELECT reltuples FROM pg_class WHERE oid = %s", entry.oid)

    def add(texts: Texts) -> None:
        nonlocal rows, reported_s
        key, _, data = converter.row(texts)
        key = copied_key(snapshot, rows, key) if entry.is_insert_only else key
        if not blocks.add(key, data):
            if is_over:
                raise asyncio.CancelledError
            asyncio.run_coroutine_threadsafe(blocks.send(), loop).result()
            meter.update(rows, completed=rows)
            if monotonic() - reported_s >= PROGRESS_INTERVAL_S:
                reported_s = monotonic()
                observer.warn(f"copying {blocks.name}: {rows:,} rows so far")
            blocks.add(key, data)
        rows += 1

    with observer.progress(
        f"copying {blocks.name}", "rows", total=estimate if estimate > 0 else None
    ) as meter:
        reading = asyncio.create_task(blocking(snapshot.connection, lambda _: snapshot.read(entry, add)))
        try:
            await asyncio.wait([reading])
        except asyncio.CancelledError:
            is_over = True
            reading.cancel()
            await blocks.recorder.close()  # Releases the thread if it waits for the ledger.
            await asyncio.gather(reading, return_exceptions=True)
            raise
    await blocks.finish()  # Also after a failure: no later reconcile may miss a queued row.
    reading.result()
    return rows
