"""Commit a source's blocks in order and exactly once, while the next ones are prepared."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from stele.client import (
    Committed,
    ConditionFailed,
    Conflict,
    Delete,
    Invalid,
    Ledger,
    LedgerReadOnly,
    LedgerReplaced,
    NotFound,
    Put,
    SteleError,
    VersionIs,
    Write,
    WritesFailed,
)
from stele.format.limits import BATCH_TRANSACTIONS_MAX
from stele.runner.retries import RETRY_WAIT_INITIAL_S, RETRY_WAIT_MAX_S
from stele.source.errors import Superseded
from stele.source.metrics import Metrics
from stele.source.rows import COMMAS_MAX
from stele.source.state import POSITION, SETTINGS, STATE_TABLE, Position, Settings, State, encoded, read_state

BLOCK_WRITES_MAX = 999
BATCH_WRITES_MAX = 10_000
"""The most writes per request.

Each block counts as three extra writes: one to save the WAL position, and two for its preconditions.
"""
SIZE_BYTES_MAX = 4 << 20
"""The size limit of a request, and therefore of a block."""

_BLOCK_OVERHEAD_BYTES = 600
"""The space reserved for a block's position, conditions and idempotency key."""
_CONTEXT_SIZE_BYTES_MAX = 4096
_WRITE_OVERHEAD_BYTES = 48

_logger = logging.getLogger("stele.source")


@dataclass(slots=True)
class Block:
    """The writes of one block. Its WAL `position` and metadata (`context`) are set when it is complete."""

    writes: list[Put | Delete] = field(default_factory=list)
    size_bytes: int = _BLOCK_OVERHEAD_BYTES
    commas: int = 0
    position: Position | None = None
    context: dict[str, Any] | None = None
    committed_s: float = 0.0

    def add(self, table: str, key: str, data: bytes | None, old_key: str | None = None) -> bool:
        """Add a put of `key`, or a delete if `data` is None. Returns False if the block is too full.

        If the row's key has changed, a delete of `old_key` is added first.
        """
        count, size_bytes = 1, _WRITE_OVERHEAD_BYTES + len(table) + (2 if key.isascii() else 4) * len(key)
        if old_key is not None:
            count, size_bytes = 2, 2 * size_bytes + 4 * len(old_key)
        commas = self.commas
        if data is not None:
            size_bytes += len(data)
            commas += data.count(b",")
        if self.writes and (
            len(self.writes) + count > BLOCK_WRITES_MAX
            or self.size_bytes + size_bytes > SIZE_BYTES_MAX - _CONTEXT_SIZE_BYTES_MAX
            or commas > COMMAS_MAX
        ):
            return False
        if old_key is not None:
            self.writes.append(Delete(table, old_key))
        self.writes.append(Delete(table, key) if data is None else Put(table, key, msgspec.Raw(data)))
        self.size_bytes += size_bytes
        self.commas = commas
        return True


class Recorder:
    """Commits queued blocks in batches, and keeps `state` equal to the state in the ledger.

    Retries a refused block until the ledger accepts it, unless `gives_up`. Use a new Recorder after an error.
    """

    def __init__(self, ledger: Ledger, state: State, metrics: Metrics, *, gives_up: bool) -> None:
        self.ledger, self.state = ledger, state
        self._metrics, self._gives_up = metrics, gives_up
        self._queued: list[Block] = []
        self._writes = self._size_bytes = self._commas = 0
        self._sent: list[Block] = []
        self._sending: asyncio.Task[None] | None = None
        self._writing = asyncio.Lock()
        """Held during a write, while the cached `state` may lag behind the state saved in the ledger."""

    async def save(
        self, settings: Settings, position: Position | None = None, context: dict[str, Any] | None = None
    ) -> None:
        """Save the settings in the ledger. This fences off earlier runs: their pending writes will fail.

        The write may overtake queued blocks. Give a `position` only if no block is queued.
        """
        async with self._writing:
            state = self.state
            position = position or state.position
            writes = [
                Put(STATE_TABLE, SETTINGS, encoded(settings)),
                Put(STATE_TABLE, POSITION, encoded(position)),
            ]
            try:
                done = await self.ledger.with_context(context).write(writes, conditions=state.conditions())
            except ConditionFailed:
                raise Superseded("another run of the source has written to the ledger") from None
            state.settings, state.position = settings, position
            state.settings_version, state.position_version = (each.version for each in done.revisions)
            self._metrics.position_lsn = state.lsn

    async def is_superseded(self) -> bool:
        """Whether another process has changed the settings or WAL position saved in the ledger."""
        async with self._writing:
            return await read_state(self.ledger) != self.state

    async def append(self, block: Block) -> None:
        """Queue a complete block. Waits if a full batch is queued behind the one that is being sent."""
        size_bytes = block.size_bytes + len(msgspec.json.encode(block.context))
        writes = len(block.writes) + 3
        if (
            len(self._queued) == BATCH_TRANSACTIONS_MAX
            or self._writes + writes > BATCH_WRITES_MAX
            or self._size_bytes + size_bytes > SIZE_BYTES_MAX
            or self._commas + block.commas > COMMAS_MAX
        ):
            await self._settle()
            self.send()
        self._queued.append(block)
        self._writes += writes
        self._size_bytes += size_bytes
        self._commas += block.commas

    @property
    def is_busy(self) -> bool:
        return self._sending is not None or bool(self._queued)

    def send(self) -> None:
        """Start sending the queued blocks unless a batch is in flight. Raises the last batch's error."""
        if self._sending is not None and self._sending.done():
            self._sending.result()
            self._sending, self._sent = None, []
        if self._sending is None and self._queued:
            self._sent, self._queued = self._queued, []
            self._writes = self._size_bytes = self._commas = 0
            self._sending = asyncio.create_task(self._commit(self._sent))

    async def flush(self) -> None:
        """Wait until all blocks are committed."""
        while self.is_busy:
            await self._settle()
            self.send()

    async def close(self) -> None:
        """Abandon the uncommitted blocks."""
        if self._sending is not None:
            self._sending.cancel()
            await asyncio.gather(self._sending, return_exceptions=True)

    def uncommitted(self, table: str, key: str, newest: Block) -> Put | Delete | None:
        """The last write of a document in `newest` or in the blocks that may not be committed yet."""
        for block in reversed([*self._sent, *self._queued, newest]):
            for write in reversed(block.writes):
                if write.key == key and write.table == table:
                    return write
        return None

    async def _settle(self) -> None:
        if self._sending is not None:
            await self._sending

    async def _commit(self, blocks: Sequence[Block]) -> None:
        wait_s = RETRY_WAIT_INITIAL_S
        while blocks:
            errors = await self._write(blocks)
            count = len(blocks) - len(errors)
            blocks = blocks[count:]
            if not errors or (count and isinstance(errors[0], ConditionFailed)):
                continue  # A block was retried after a temporary error, so later blocks' conditions failed.
            if not await self._left_out_absent(blocks[0], errors[0]):
                self._check_refusal(blocks[0], errors[0])
                await asyncio.sleep(wait_s)
                if await self.is_superseded():
                    raise Superseded("the source's settings have changed")
                wait_s = min(2 * wait_s, RETRY_WAIT_MAX_S)

    async def _write(self, blocks: Sequence[Block]) -> list[SteleError]:
        """Send the blocks in one request. A prefix commits; return one error for each remaining block."""
        async with self._writing:
            writes = [
                Write(
                    [*each.writes, Put(STATE_TABLE, POSITION, encoded(each.position))],
                    self.state.conditions(ahead),
                    context=each.context,
                )
                for ahead, each in enumerate(blocks)
            ]
            outcomes: Sequence[Committed | SteleError]
            try:
                outcomes = await self.ledger.write_many(writes)
            except WritesFailed as failed:
                outcomes = failed.outcomes
            errors = [each for each in outcomes if isinstance(each, SteleError)]
            count = len(blocks) - len(errors)
            if not all(isinstance(each, SteleError) for each in outcomes[count:]):
                raise Superseded("an earlier request was committed late")
            if count:
                self._note(blocks[:count])
            return errors

    def _note(self, blocks: Sequence[Block]) -> None:
        state, metrics = self.state, self._metrics
        state.position = blocks[-1].position or state.position
        state.position_version = (state.position_version or 0) + len(blocks)
        metrics.position_lsn = state.lsn
        metrics.complete_at_s = blocks[-1].committed_s or metrics.complete_at_s
        metrics.revisions.inc(sum(len(each.writes) for each in blocks))

    def _check_refusal(self, block: Block, error: SteleError) -> None:
        """Handle the ledger's rejection of a block: raise, or log a warning so that the caller retries.

        Only a cause that an administrator can remove, such as a table's rule, is worth a retry.
        """
        if isinstance(error, ConditionFailed):
            raise Superseded("the source's documents in the ledger have changed")
        if isinstance(error, LedgerReadOnly | LedgerReplaced) or not isinstance(
            error, Conflict | Invalid | NotFound
        ):
            raise error
        text = (
            f"the ledger refuses the changes after {self.state.position.lsn}: {error}. Nothing is skipped: "
            "lift the rule, or stop following the table with `stele source remove --table`"
        )
        if self._gives_up:
            raise Conflict(text) from error
        self._metrics.failures["cluster"].inc()
        _logger.warning("%s", text)

    async def _left_out_absent(self, block: Block, error: SteleError) -> bool:
        """After NotFound, drop the block's deletes of missing documents. True if any was dropped.

        Documents can be missing before a table's initial copy, or after replication has missed changes.
        """
        if not isinstance(error, NotFound):
            return False
        exists: dict[tuple[str, str], bool] = {}
        kept = []
        for write in block.writes:
            name = write.table, str(write.key)
            if isinstance(write, Put) or (exists[name] if name in exists else await self._exists(*name)):
                kept.append(write)
            exists[name] = isinstance(write, Put)
        if not (count := len(block.writes) - len(kept)):
            return False
        _logger.warning("the database has deleted %d rows that the ledger lacks", count)
        block.writes, block.context = kept, {**(block.context or {}), "absent_deletes": count}
        return True

    async def _exists(self, table: str, key: str) -> bool:
        try:
            return [each.op async for each in self.ledger.history(table, key, limit=1, verify=False)] == [
                "put"
            ]
        except NotFound as error:
            return (error.slug or "").startswith("table-")


async def change_settings(ledger: Ledger, change: Callable[[Settings], Settings]) -> Settings:
    """Edit a source's saved settings from outside its process. A running source then reloads them."""
    if (state := await read_state(ledger)) is None:
        raise NotFound(f"no source has written to ledger {ledger.name!r}")
    settings = change(state.settings)
    await ledger.write(
        [Put(STATE_TABLE, SETTINGS, encoded(settings))],
        conditions=[VersionIs(STATE_TABLE, SETTINGS, state.settings_version)],
    )
    return settings
