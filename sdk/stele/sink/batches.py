"""Gather the next batch of changes while the previous one is written."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress

from msgspec.structs import replace

from stele.client import Ledger
from stele.format.names import table_number
from stele.sink.changes import RawChange, contexts_id, is_of_context, selected, seq_of
from stele.sink.destination import Progress


class Batches:
    """Reads a ledger's change stream in the background, and groups whole transactions into batches.

    It starts after the sink's position, and stops at a last block if one is given. Reading pauses while a
    batch is full.
    """

    def __init__(self, ledger: Ledger, progress: Progress, size_bytes: int, last_seq: int | None) -> None:
        self._changes: list[RawChange] = []
        self._room_bytes = self._size_bytes = size_bytes
        self._has_some, self._is_full, self._is_taken = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._has_contexts: dict[str, bool] = {}
        self._reader = asyncio.create_task(self._read(ledger, progress, last_seq))

    async def _read(self, ledger: Ledger, progress: Progress, last_seq: int | None) -> None:
        begun_seq = seq_of(progress.begun)
        transaction: list[RawChange] = []
        try:
            async with aclosing(ledger.changes_as(RawChange, from_seq=0, after=progress.position)) as changes:
                async for unclassified in changes:
                    change = await self._classified(ledger, unclassified)
                    transaction.append(selected(change, progress.tables))
                    self._room_bytes -= change.size_bytes()  # Any part keeps the whole event in memory.
                    if change.continues:
                        continue
                    self._changes += transaction
                    transaction = []
                    if change.seq < begun_seq:
                        continue
                    if last_seq is not None and change.seq >= last_seq:
                        return
                    self._has_some.set()
                    if self._room_bytes <= 0:
                        self._is_full.set()
                        self._is_taken.clear()
                        await self._is_taken.wait()
        finally:
            self._has_some.set()
            self._is_full.set()

    async def _classified(self, ledger: Ledger, change: RawChange) -> RawChange:
        """Set `erases_context` if the change erases from the system table of transaction contexts.

        This fetches the block that created the table, which may be before the sink's position.
        """
        if change.erasure is None or not is_of_context(change.erasure):
            return change
        table_id = change.erasure.table_id
        if table_id not in self._has_contexts:
            created_seq = table_number(table_id)
            async with aclosing(ledger.changes_as(RawChange, from_seq=created_seq)) as changes:
                self._has_contexts[table_id] = contexts_id(await anext(changes)) == table_id
        return replace(change, erases_context=self._has_contexts[table_id])

    async def take(self, wait_s: float) -> list[RawChange]:
        """Wait for a change, and up to `wait_s` for more. Raises the errors of the stream."""
        await self._has_some.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await self._is_full.wait()
        if self._reader.done():
            self._reader.result()
        taken, self._changes, self._room_bytes = self._changes, [], self._size_bytes
        self._has_some.clear()
        self._is_full.clear()
        self._is_taken.set()
        return taken

    async def aclose(self) -> None:
        self._reader.cancel()
        await asyncio.gather(self._reader, return_exceptions=True)
        self._changes = []
