"""Make ledger tables equal to a snapshot of PostgreSQL, and label the writes with the reason.

For a new partition, the source reads only that partition. It must read the whole table if the partition was
written to before its reconcile, or if its role may not read the partition directly. It also scans the
ledger's table if the new partition has more than 1,000 rows. If the table is insert-only or has erasures, a
single row in the new partition causes that scan.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import islice
from time import monotonic
from typing import Any

import msgspec
from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.common.observer import Observer
from stele.source import declarations, dropped, erasures, slots
from stele.source.catalogue import scope_of
from stele.source.database import blocking
from stele.source.differences import Difference, Differences
from stele.source.errors import Gap
from stele.source.metrics import Metrics
from stele.source.options import Options
from stele.source.pgoutput import lsn_text
from stele.source.reasons import Reason
from stele.source.recorded import read_by_keys, read_present
from stele.source.recorder import Recorder
from stele.source.revisions import MarkedBlocks, copy_table
from stele.source.snapshots import POLL_S, Snapshot, Unread, snapshot
from stele.source.state import Followed, Position, Settings
from stele.source.stream import Stream
from stele.source.tables import UNFIT, Table
from stele.source.unchanged import UNKNOWN
from stele.source.watcher import Watcher
from stele.source.yielding import Yielded

_WAIT_INITIAL_S = 0.25
_WAIT_MAX_S = 60.0
"""The longest backoff before a table that could not be read is retried."""

_BLOCKER_NAMED_AFTER_S = 1.0
_ROWS_PER_SLICE = 1_000
_LOOKUPS_MAX = 1_000
_NAMED_KEYS_MAX = 10
_NAME_TYPES = (24, 2202, 2203, 2204, 2205, 2206, 3734, 3769, 4089, 4096, 4191)


class Reconciler:
    """Resynchronizes ledger tables with a PostgreSQL snapshot, and tallies the differences in `counts`."""

    def __init__(
        self,
        options: Options,
        connection: Connection,
        watcher: Watcher,
        recorder: Recorder,
        metrics: Metrics,
        observer: Observer,
        counts: Counter[str],
    ) -> None:
        self._options, self._connection, self._watcher = options, connection, watcher
        self._recorder, self._metrics, self._observer, self._counts = recorder, metrics, observer, counts
        self._waits: dict[str, tuple[float, float]] = {}
        """Each table's backoff: its deadline and its duration."""
        self._seen: Settings | None = None
        self._due_s = 0.0

    def is_due(self) -> bool:
        """Whether `run` has work. The stream asks this after each transaction."""
        if (settings := self._watcher.settings) is not self._seen:
            ends_s = [self._waits.get(name, (0.0, 0.0))[0] for name in settings.reconcilable]
            self._seen, self._due_s = settings, min(ends_s, default=float("inf"))
        return self._due_s <= monotonic()

    async def run(self, stream: Stream | None) -> None:
        """Resynchronize the pending tables with PostgreSQL, except those that are backing off.

        Creates the replication slot if `stream` is None. Raises Gap if changes may have been lost.
        """
        settings, now_s = self._watcher.settings, monotonic()
        # Only a table that was published before the snapshot began has all later changes in the stream.
        due = {
            name: (settings.tables[name].oid, settings.tables[name].membership)
            for name in settings.reconcilable
            if self._waits.get(name, (0.0, 0.0))[0] <= now_s
        }
        done: dict[str, Followed] = {}
        try:
            await self._reconcile_all(stream, due, done)
        except Yielded as error:
            self._observer.warn(f"the reconcile {error}, and will be repeated")
        await self._watcher.change(lambda settings: settings.with_reconciled(done))
        pending = self._watcher.settings.pending
        for name in due:
            wait_s = min(2 * self._waits.get(name, (0.0, _WAIT_INITIAL_S / 2))[1], _WAIT_MAX_S)
            self._waits[name] = monotonic() + wait_s, wait_s
        self._waits, self._seen = {name: self._waits[name] for name in pending if name in self._waits}, None

    async def _reconcile_all(
        self, stream: Stream | None, due: dict[str, tuple[int, str]], done: dict[str, Followed]
    ) -> None:
        watcher, connection, before = self._watcher, self._connection, self._watcher.settings
        if stream is None:
            await blocking(connection, slots.drop_slot, before.slot)
        else:  # A snapshot holds back VACUUM, so it must not wait for a backlog.
            await stream.read(await blocking(connection, slots.flushed_lsn))
        named, named_from_s = "", monotonic() + _BLOCKER_NAMED_AFTER_S

        async def on_blocked(blocker: str, lsn: int) -> None:
            nonlocal named
            if blocker != named and monotonic() >= named_from_s:
                named = blocker
                self._observer.warn(f"the snapshot for {', '.join(due) or 'the slot'} waits for {blocker}")
            if stream is not None:
                end_s = monotonic() + POLL_S
                await stream.read(lsn, lambda: monotonic() > end_s)

        slot = before.slot if stream is None else None
        async with snapshot(
            self._options.dsn, connection, lambda: scope_of(watcher.settings), on_blocked, slot
        ) as taken:
            if stream is None:
                await watcher.change(lambda same: same, Position(lsn_text(taken.lsn)))
            elif self._recorder.state.lsn > taken.lsn:
                return  # The blocker had ended, but not yet released its lock.
            else:
                await stream.read(taken.lsn)
                await stream.advance(taken.lsn)
            await watcher.change(lambda settings: settings.with_inserts_from(before, taken.lsn))
            await watcher.refresh()
            # A table that has failed before must not keep the others from their turn.
            for name in sorted(due, key=lambda each: self._waits.get(each, (0.0, 0.0))[1]):
                entry = watcher.settings.tables[name]
                if entry.reason and not entry.trouble and (entry.oid, entry.membership) == due[name]:
                    try:
                        if await self._reconcile(taken, name, entry, entry.reason):
                            done[name] = entry
                    except Unread as error:
                        self._observer.warn(f"{name} will be reconciled later: {error}")

    async def _reconcile(self, taken: Snapshot, name: str, entry: Followed, reason: Reason) -> bool:
        """Reconcile one table. Returns False if it stays pending. Raises Gap, Unread and Yielded."""
        ledger, key_secret = self._recorder.ledger, self._options.key_secret
        if not entry.oid and (why := await dropped.why_kept(ledger, self._watcher.settings, name)):
            if is_kept := await self._watcher.keep(name, entry):
                self._observer.warn(
                    f"kept the documents of the dropped table {name}, because {why}; a new table of that "
                    "name would replace them, unless you give --exclude-table"
                )
            return is_kept
        table = taken.table(entry) if entry.oid else None
        blocks = MarkedBlocks(self._recorder, name, reason, self._metrics)
        past = await erasures.past_of(ledger, name, entry.relatives)
        if table is not None:
            await declarations.relax(ledger, name, table)
        if table is not None and past == (False, False):
            rows = await copy_table(taken, entry, key_secret, blocks, self._observer)
            self._observer.warn(f"copied {rows:,} rows of {name}")
        else:
            with Differences(keeps_data=True, sparse=self._watcher.settings.sparse_fields) as differences:
                await self._find(differences, taken, name, entry, past.has_erasures)
                if past.has_erasures and await self._is_held(differences, name, reason):
                    return False
                reason = _with_volatile(reason, table) if table else reason
                # PostgreSQL sends no updates of an insert-only table. Compare reports those.
                if not entry.is_insert_only:
                    await self._check_explained(differences, name, reason)
                rewrites = (_is_rewrite(each, reason, entry) for each in differences)
                if bool(reason.rewritten) and await differences.in_thread(any, rewrites):
                    self._metrics.rewrites.inc()
                    self._observer.warn(f"a migration changed values of {name}, and not their type")
                counts = await self._record(differences, blocks, reason, past.has_erasures)
            self._counts.update(counts)
            shown = ", ".join(f"{count:,} {kind}" for kind, count in sorted(counts.items()))
            if counts["extra"]:
                shown += "; the extra documents were deleted, and their history stays"
            self._observer.warn(f"reconciled {name} ({reason}): {shown or 'no differences'}")
        if table is not None:
            await declarations.complete(ledger, name, table)
        return True

    async def _find(
        self, differences: Differences, taken: Snapshot, name: str, entry: Followed, has_erasures: bool
    ) -> None:
        ledger, is_partial = self._recorder.ledger, bool(taken.new_partitions(entry))
        if entry.oid:
            await differences.read_table(taken, name, entry, self._options.key_secret, has_erasures)
        lookups_max = 0 if has_erasures or entry.is_insert_only else _LOOKUPS_MAX
        if is_partial and differences.rows[name] <= lookups_max:
            await read_by_keys(ledger, differences, name)
        else:
            await read_present(ledger, differences, name, entry.relatives, has_erasures)
        await differences.find(ledger, {name: entry})
        if is_partial:
            await differences.in_thread(differences.forget_unread)

    async def _is_held(self, differences: Differences, name: str, reason: Reason) -> bool:
        """Put the reconcile on hold if it could restore an erased row under a new key. True if held."""
        if reason.hold != "possible":
            return False
        has_missing = await differences.in_thread(any, (each.kind == "missing" for each in differences))
        lost = (each.key for each in differences if has_missing and each.is_lost)
        if keys := await differences.in_thread(lambda: [*islice(lost, _NAMED_KEYS_MAX)]):
            self._observer.warn(f"erased rows of {name} had these keys, among others: {keys}")
            await self._watcher.change_entry(
                name, lambda each: replace(each, reason=each.reason and replace(each.reason, hold="held"))
            )
        return bool(keys)

    async def _check_explained(self, differences: Differences, name: str, reason: Reason) -> None:
        unexplained = await differences.in_thread(
            sum, (not _is_explained(each, reason) for each in differences)
        )
        if unexplained:
            text = f"{unexplained:,} rows of {name} differ in a way that this does not explain: {reason}"
            await self._watcher.change(lambda settings: replace(settings, gap=text))
            raise Gap(text, keeps_slot=True)

    async def _record(
        self, differences: Differences, blocks: MarkedBlocks, reason: Reason, has_erasures: bool
    ) -> Counter[str]:
        ledger, counts = self._recorder.ledger, Counter[str]()
        # A restored database may again have content that was erased from an older revision.
        is_rewound = has_erasures and self._watcher.settings.is_rewound
        with self._observer.progress("reconciling", "rows") as meter:
            for each in differences:
                kind, name, key, data, *_ = each
                if not _is_explained(each, reason):
                    continue
                if is_rewound and data is not None and await erasures.has_erasure(ledger, name, key):
                    kind = "erased"
                is_deleted = each.is_lost and (reason.explains_all or reason.explains_deletes)
                if (kind != "erased" or is_deleted) and not blocks.add(key, data):
                    await blocks.send()
                    blocks.add(key, data)
                counts[kind] += 1
                if counts.total() % _ROWS_PER_SLICE == 0:
                    meter.update(counts.total())
                    await asyncio.sleep(0)
        await blocks.finish()
        return counts


def _with_volatile(reason: Reason, table: Table) -> Reason:
    """Mark regclass and similar columns as expected to differ: renaming an object changes their text."""
    fields = [table.fields[each.name][0] for each in table.columns if each.type_oid in _NAME_TYPES]
    return replace(reason, fields=(*reason.fields, *fields))


def _is_explained(difference: Difference, reason: Reason) -> bool:
    kind, _, _, data, recorded, partition_oid, _ = difference
    if kind == "erased" or reason.explains_all:
        return True
    if data is None:
        return reason.explains_deletes
    # A role that may read only some columns cannot see a row's partition.
    if partition_oid in reason.partitions or (partition_oid is None and reason.partitions):
        return True
    return recorded is not None and _changed_fields(data, recorded) <= {*reason.fields}


def _is_rewrite(difference: Difference, reason: Reason, entry: Followed) -> bool:
    data, recorded = difference.data, difference.recorded
    fields = _changed_fields(data, recorded) if data and recorded else {*entry.key}
    return difference.kind != "erased" and not fields.isdisjoint(reason.rewritten)


def _changed_fields(data: bytes, recorded: bytes) -> set[str]:
    """The fields that differ, except TOAST values that were recorded as unknown."""
    new, old = _with_notes(data), _with_notes(recorded)
    return {name for name in new | old if new.get(name) != old.get(name) and old.get(name) != (None, UNKNOWN)}


def _with_notes(data: bytes) -> dict[str, tuple[Any, Any]]:
    document = msgspec.json.decode(data)
    notes = document.pop(UNFIT) if isinstance(document.get(UNFIT), dict) else {}
    return {
        name: (document.get(name), notes.get(name))
        for name in document | notes
        if name in notes or document[name] is not None
    }
