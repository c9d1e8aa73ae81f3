"""Turn the transactions of a replication stream into blocks."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import msgspec

from stele.client import Put
from stele.format.errors import InvalidTime
from stele.format.times import format_time
from stele.source import claims, pgoutput
from stele.source.differences import placed_key
from stele.source.errors import Gap
from stele.source.metrics import Metrics
from stele.source.pgoutput import Begin, Commit, Relation, lsn_text, parse_lsn
from stele.source.recorder import Block, Recorder
from stele.source.rekeyed import PROVISIONAL
from stele.source.replication import STATUS_INTERVAL_S, Keepalive, Replication
from stele.source.routes import Routes, Target
from stele.source.rows import Converter, ValueMissing
from stele.source.state import Position
from stele.source.unchanged import completed, previous_document

IDLE_WAL_BYTES = 16 << 20
IDLE_INTERVAL_MIN_S = 10.0
IDLE_INTERVAL_MAX_S = 3600.0
"""How often an idle source saves its WAL position.

IDLE_INTERVAL_MIN_S applies instead once the WAL has grown by IDLE_WAL_BYTES, or the source has skipped the
changes of a table that it no longer follows: a comparison waits for a position beyond all streamed changes.
"""

_MESSAGES_PER_SLICE = 200
_BUSY_WAIT_S = 0.005
_END_WAIT_S = 0.05
_NAMED_TABLES_MAX = 8
_ORIGIN_LENGTH_MAX = 64
_NO_END = 1 << 64

_logger = logging.getLogger("stele.source")


class Stream:
    """Records the transactions of one replication connection. `slot_lsn` is the slot's position."""

    _replication: Replication

    def __init__(
        self, routes: Routes, recorder: Recorder, metrics: Metrics, slot_lsn: int, encoding: str
    ) -> None:
        self._routes, self._recorder, self._metrics, self._encoding = routes, recorder, metrics, encoding
        self._resumed = self._position = recorder.state.position
        self._resumed_lsn = self._queued_lsn = self._read_lsn = recorder.state.lsn
        self._queued_s = time.monotonic()
        self._skipped_lsn = 0
        # A database restored from its files keeps its identity. To detect a restore, expect the last recorded
        # transaction to be sent again.
        last_lsn = parse_lsn(self._resumed.commit_lsn)
        self._expected_lsn = last_lsn if slot_lsn <= last_lsn else None
        self._slot_lsn = slot_lsn
        self.start_lsn = self._expected_lsn or slot_lsn
        self.publications = recorder.state.settings.publications_from(self.start_lsn)
        self._until_lsn = _NO_END
        self._begin: Begin | None = None
        self._held: Begin | None = None
        """The Begin message of a transaction that was received but not yet started."""
        self._block = Block()
        self._notes: dict[str, Any] = {}
        self._changes = self._recorded_changes = self._parts = 0
        self._is_recorded = False
        self._provisional_tables: set[str] = set()

    @asynccontextmanager
    async def reading(self, replication: Replication) -> AsyncIterator[None]:
        """Set the connection that `read` uses, and periodically acknowledge the committed LSN on it."""
        self._replication = replication

        async def acknowledge() -> None:
            while True:
                await asyncio.sleep(STATUS_INTERVAL_S)
                replication.acknowledge(self._committed_lsn)

        # If this fails, so does the next `read`.
        acknowledging = asyncio.create_task(acknowledge())
        try:
            yield
            replication.acknowledge(self._committed_lsn)
        finally:
            acknowledging.cancel()
            await asyncio.gather(acknowledging, return_exceptions=True)

    @property
    def _committed_lsn(self) -> int:
        return self._recorder.state.lsn if self._expected_lsn is None else self._slot_lsn

    async def read(self, until_lsn: int | None, is_over: Callable[[], bool] = lambda: False) -> bool:
        """Record the streamed transactions before `until_lsn` in the ledger, and return True.

        Stops early and returns False if `is_over()`, which is called between transactions, is true.
        """
        recorder, replication, count = self._recorder, self._replication, 0
        self._until_lsn = until_lsn = _NO_END if until_lsn is None else until_lsn
        replication.resume(self._committed_lsn)
        while self._begin or self._expected_lsn or self._read_lsn < until_lsn:
            if self._begin is None and is_over():
                await recorder.flush()
                return False
            if self._held is not None:
                self._start(self._held)
            elif isinstance(data := replication.read(), bytes):
                message = pgoutput.decode(data, self._encoding)
                if isinstance(message, Begin):
                    self._hold(message)
                elif message is not None:
                    await self._take(message)
                if (count := count + 1) % _MESSAGES_PER_SLICE == 0:
                    await asyncio.sleep(0)
                    recorder.send()
            elif data is not None:
                await self._keep_up(data)
            else:
                recorder.send()
                is_busy = recorder.is_busy
                wait_s = (
                    _BUSY_WAIT_S if is_busy else STATUS_INTERVAL_S if until_lsn == _NO_END else _END_WAIT_S
                )
                if not await replication.wait(wait_s) and not is_busy:
                    replication.acknowledge(self._committed_lsn, wants_reply=True)
        await recorder.flush()
        return True

    async def advance(self, lsn: int, complete_us: int = 0) -> None:
        """Save `lsn` as the source's position in the ledger, after `read` has reached it.

        Unless it is 0, `complete_us` is a time up to which the ledger has all commits.
        """
        if lsn > self._queued_lsn:
            await self._advance(lsn, complete_us)
        await self._recorder.flush()

    async def _keep_up(self, keepalive: Keepalive) -> None:
        if self._begin is not None:
            return
        if self._expected_lsn is not None:
            if keepalive.lsn > self._expected_lsn:
                raise self._rewound()
            return
        self._read_lsn = max(self._read_lsn, keepalive.lsn)
        if not self._recorder.is_busy and keepalive.lsn >= self._metrics.newest_lsn:
            self._metrics.complete_at_s = time.time()
        await self._note_idle(is_urgent=keepalive.is_waiting)

    async def _note_idle(self, *, is_urgent: bool) -> None:
        is_far = self._read_lsn - self._queued_lsn >= IDLE_WAL_BYTES
        has_skipped = self._skipped_lsn > self._queued_lsn
        interval_s = IDLE_INTERVAL_MIN_S if is_far or has_skipped else IDLE_INTERVAL_MAX_S
        is_due = time.monotonic() - self._queued_s >= interval_s
        lsn, metrics = min(self._read_lsn, self._until_lsn), self._metrics
        complete_us = metrics.newest_at_us if lsn >= metrics.newest_lsn else 0
        if lsn > self._queued_lsn and (is_urgent or is_due):
            await self._advance(lsn, complete_us)
        elif lsn == self._queued_lsn and is_due and complete_us and not self._position.parts:
            await self._advance(lsn, complete_us)  # Queries by commit time need `complete_at` when idle.

    async def _advance(self, lsn: int, complete_us: int) -> None:
        """Queue a ledger write that only advances the saved WAL position to `lsn`, and changes no rows.

        Unless it is 0, `complete_us` is a time up to which the ledger has all commits.
        """
        complete_at = format_time(complete_us) if complete_us else ""
        self._position = msgspec.structs.replace(self._position, lsn=lsn_text(lsn), complete_at=complete_at)
        self._queued_lsn, self._queued_s = lsn, time.monotonic()
        await self._recorder.append(Block(position=self._position))

    def _rewound(self) -> Gap:
        last = f"transaction {self._resumed.xid} at {self._resumed.commit_lsn}"
        return Gap(f"the database was restored: it lacks {last}, which the ledger has", is_rewound=True)

    def _check_recorded(
        self, change: pgoutput.Insert | pgoutput.Update | pgoutput.Delete | pgoutput.Truncate
    ) -> None:
        """Raise Gap for a change in a stretch of WAL that the ledger has recorded as idle."""
        oids = change.oids if isinstance(change, pgoutput.Truncate) else (change.oid,)
        if self._begin and self._begin.xid != self._resumed.xid and any(map(self._routes.follower, oids)):
            reason = f"the database was restored: it has other changes before {self._resumed.lsn}"
            raise Gap(reason, is_rewound=True)

    def _hold(self, begin: Begin) -> None:
        if self._expected_lsn is not None:
            if (begin.commit_lsn, begin.xid) != (self._expected_lsn, self._resumed.xid):
                raise self._rewound()
            self._expected_lsn = None
        self._held, self._read_lsn = begin, max(self._read_lsn, begin.commit_lsn)

    def _start(self, begin: Begin) -> None:
        resumed, self._held = self._resumed, None
        self._routes.begin()
        self._begin, self._notes = begin, {}
        self._is_recorded = begin.commit_lsn < self._resumed_lsn
        self._changes = self._recorded_changes = self._parts = 0
        if begin.commit_lsn == self._resumed_lsn:
            self._recorded_changes, self._parts = resumed.changes, resumed.parts

    async def _take(self, message: pgoutput.Message) -> None:
        if isinstance(message, pgoutput.Insert | pgoutput.Update | pgoutput.Delete | pgoutput.Truncate):
            if not self._is_recorded and self._changes >= self._recorded_changes:
                if isinstance(message, pgoutput.Truncate):
                    await self._truncate(message)
                else:
                    await self._change(message)
            elif self._is_recorded:
                self._check_recorded(message)
            self._changes += 1
        elif isinstance(message, Commit):
            await self._commit(message)
        elif isinstance(message, Relation):
            self._routes.describe(message)
        elif isinstance(message, pgoutput.Origin):
            name = message.name[:_ORIGIN_LENGTH_MAX].encode(errors="replace").decode()
            self._notes |= {"origin": name, "time_is_stated": True}
        elif (
            isinstance(message, pgoutput.LogicalMessage)
            and message.is_transactional
            and message.prefix == claims.PREFIX
        ):
            self._notes["claimed"] = claims.claim_of(message.content, self._encoding)

    @property
    def _open(self) -> Begin:
        if self._begin is None:
            raise pgoutput.MalformedMessage("PostgreSQL sent a change outside a transaction")
        return self._begin

    async def _commit(self, commit: Commit) -> None:
        self._read_lsn = max(self._read_lsn, commit.end_lsn)
        if self._block.writes or self._parts or self._notes.keys() & {"unreadable_changes", "truncate"}:
            await self._seal(commit.end_lsn)
        elif not self._is_recorded:
            if self._changes:  # If their table is followed later, they must not look like a restore.
                self._position = Position(self._position.lsn, lsn_text(commit.commit_lsn), self._open.xid)
                self._skipped_lsn = commit.end_lsn
            await self._note_idle(is_urgent=False)
        self._begin = None

    async def _seal(self, end_lsn: int | None = None) -> None:
        """Queue the open block. With `end_lsn` it ends its transaction; otherwise more parts follow."""
        begin, block = self._open, self._block
        lsn = lsn_text(begin.commit_lsn)
        block.context = {"committed_at": _commit_time(begin), "lsn": lsn, "xid": begin.xid}
        block.context |= self._notes
        if end_lsn is None or self._parts:
            self._parts += 1
            block.context |= {"part": self._parts, "last": end_lsn is not None}
        if end_lsn is None:
            block.position = Position(lsn, lsn, begin.xid, self._changes, self._parts)
        else:
            block.position = Position(lsn_text(end_lsn), lsn, begin.xid)
        block.committed_s = 0.0 if "origin" in self._notes else begin.committed_us / 1e6
        self._position, self._block = block.position, Block()
        self._queued_lsn, self._queued_s = end_lsn or begin.commit_lsn, time.monotonic()
        await self._recorder.append(block)

    async def _target(self, oid: int, *, is_row: bool = True) -> Target | None:
        known = self._routes.known
        target = known[oid] if oid in known else await self._routes.target(oid, self._open.xid, is_row=is_row)
        if target is not None and target.is_pending:
            names = self._notes.get("unreconciled", ())
            if target.name not in names and len(names) < _NAMED_TABLES_MAX:
                self._notes["unreconciled"] = (*names, target.name)
        return target

    async def _change(self, change: pgoutput.Insert | pgoutput.Update | pgoutput.Delete) -> None:
        if (target := await self._target(change.oid)) is None:
            return
        name, converter = target.name, target.converter
        data = old_key = None
        try:
            if converter is None or (
                converter.table.is_insert_only and not isinstance(change, pgoutput.Insert)
            ):
                raise ValueMissing(f"the rows of {name} have no key")
            if isinstance(change, pgoutput.Insert):
                key, _, data = converter.row(change.new)
                if converter.table.is_insert_only:
                    key = placed_key(self._open.commit_lsn, self._changes, key)
                elif target.rekeyed:
                    key = await self._key(target, converter, change.new)
            elif isinstance(change, pgoutput.Delete):
                key = await self._key(target, converter, change.old)
            else:
                before = None if change.old is None else await self._key(target, converter, change.old)
                if (key := await self._key(target, converter, change.new, before)) != before:
                    old_key = before
                data = await self._updated(target, converter, change, old_key or key)
        except ValueMissing as error:
            self._notes["unreadable_changes"] = self._notes.get("unreadable_changes", 0) + 1
            return await self._routes.note_unreadable(name, error)
        if not self._block.add(name, key, data, old_key):
            await self._seal()
            self._block.add(name, key, data, old_key)
        if target.rekeyed and data is not None and key.startswith(PROVISIONAL):
            self._note_provisional(name)

    def _note_provisional(self, table: str) -> None:
        self._notes["provisional_keys"] = self._notes.get("provisional_keys", 0) + 1
        if table not in self._provisional_tables:
            self._provisional_tables.add(table)
            _logger.warning(
                "table %s has a new key, so some changes are recorded under keys that begin with %r. "
                "Their history outlasts the reconcile: include these documents when you erase a row",
                table,
                PROVISIONAL,
            )

    async def _key(
        self, target: Target, converter: Converter, texts: pgoutput.Texts, own_key: str | None = None
    ) -> str:
        if target.rekeyed is None:
            return converter.key(texts)
        previous = partial(previous_document, self._recorder, self._block, target.name)
        return await target.rekeyed.key(texts, previous, own_key)

    async def _updated(
        self, target: Target, converter: Converter, update: pgoutput.Update, old_key: str
    ) -> bytes:
        key = converter.table.key
        columns = {at: name for at in update.unchanged if (name := target.columns.get(at))}
        if not (columns := {at: name for at, name in columns.items() if name not in key}):
            return converter.row(update.new).data
        previous = await previous_document(self._recorder, self._block, target.name, old_key)
        return completed(converter, update, columns, previous)

    async def _truncate(self, truncate: pgoutput.Truncate) -> None:
        """Delete all documents of the truncated tables. A replay after a restart deletes the remainder."""
        for name in [
            target.name for oid in truncate.oids if (target := await self._target(oid, is_row=False))
        ]:
            await self._recorder.flush()
            written = {each.key: isinstance(each, Put) for each in self._block.writes if each.table == name}
            async for document in self._recorder.ledger.scan(name):
                if document.key not in written:
                    await self._delete(name, document.key)
            for key, exists in written.items():
                if exists:
                    await self._delete(name, str(key))
        self._notes["truncate"] = True

    async def _delete(self, name: str, key: str) -> None:
        if not self._block.add(name, key, None):
            await self._seal()
            self._block.add(name, key, None)


def _commit_time(begin: Begin) -> str | None:
    """A transaction's commit time as text.

    None if a replication origin has omitted the time, or it is not in the years 1 to 9999.
    """
    try:
        return None if begin.committed_us == pgoutput.EPOCH_US else format_time(begin.committed_us)
    except InvalidTime:
        return None
