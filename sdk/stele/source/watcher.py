"""Poll PostgreSQL for schema changes, and update the source's saved settings and its publications.

Polling continues while the replication stream is paused.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any

import psycopg2
from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.client import Conflict, Invalid, LedgerReadOnly, LedgerReplaced
from stele.common.observer import Observer
from stele.source import checks, declarations, publication, slots
from stele.source.catalogue import Catalogue, read_catalogue, scope_of
from stele.source.database import blocking
from stele.source.errors import NotReady, SettingsChanged
from stele.source.metrics import Metrics
from stele.source.publication import Change
from stele.source.reasons import Reason, merged
from stele.source.recorder import Recorder
from stele.source.state import Followed, Position, Settings
from stele.source.survey import CatalogueState, survey
from stele.source.yielding import Yielded, yielding

INTERVAL_S = 1.0
_INTERVAL_MAX_S = 10.0
_RESTS_PER_READ = 20
"""Wait this many times as long as a catalogue read took, so that reads use a twentieth of a core."""

_REFUSAL_RETRY_S = 60.0
_FILES_INTERVAL_S = 600.0
"""The minimum interval between saves of the source's settings if only relfilenodes have changed.

A relfilenode is the number of a table's data file, which TRUNCATE replaces, for example.
"""

_VISIBLE_WAIT_S = 1.0
_ASYNCHRONOUS_COMMIT_US_MAX = 30_000_000
"""The longest time until an asynchronous commit is flushed to the WAL.

PostgreSQL flushes it within three times wal_writer_delay, which is at most 10 s.
"""
_RESUMED_NAMES_MAX = 16
_LOCK_NOT_AVAILABLE = "55P03"


class Watcher:
    """Polls PostgreSQL's system catalogue for schema changes. Call `start` first.

    No other part of the running source writes the source's settings to the ledger.
    """

    catalogue: Catalogue
    surveyed: CatalogueState

    def __init__(
        self, dsn: str, connection: Connection, recorder: Recorder, metrics: Metrics, observer: Observer
    ) -> None:
        self._dsn, self._connection, self._recorder = dsn, connection, recorder
        self._metrics, self._observer = metrics, observer
        self._lock = asyncio.Lock()
        self._prepared: set[str] = set()
        self._resuming: set[str] = set()
        self._troubles: dict[str, str] = {}
        self._questions: dict[str, list[str]] = {}
        self._read_s = self._files_due_s = 0.0

    @property
    def settings(self) -> Settings:
        return self._recorder.state.settings

    async def start(
        self, catalogue: Catalogue, settings: Settings, position: Position | None, context: dict[str, Any]
    ) -> None:
        """Save the settings, which fences out earlier runs, and update PostgreSQL's publications."""
        self.catalogue = catalogue
        await self._adopt(_without_refusals(settings), position, context, is_first=True)
        await self.publish()

    async def run(self) -> None:
        """Poll the database, and update the metrics, settings and publications until cancelled.

        Raises Gap, NotReady and SettingsChanged. A failure also ends the replication stream, because an open
        stream could keep PostgreSQL from shutting down.
        """
        metrics, connection, retried_s = self._metrics, self._connection, monotonic()
        while True:
            found = await blocking(connection, slots.find_slot, self.settings.slot)
            metrics.retained_wal_bytes = found.retained_bytes if found else 0
            at_us = await blocking(connection, slots.clock_us) - _ASYNCHRONOUS_COMMIT_US_MAX
            metrics.newest_lsn, metrics.newest_at_us = await blocking(connection, slots.newest_lsn), at_us
            metrics.is_wal_bounded = await blocking(connection, checks.is_wal_bounded)
            await asyncio.sleep(min(max(INTERVAL_S, _RESTS_PER_READ * self._read_s), _INTERVAL_MAX_S))
            if advice := await blocking(connection, checks.standby_advice):
                raise NotReady(advice)
            if monotonic() - retried_s >= _REFUSAL_RETRY_S:
                retried_s = monotonic()
                async with self._lock:
                    await self._adopt(_without_refusals(self.settings))
            await self.refresh()
            await self.publish()

    async def refresh(self) -> None:
        """Read the catalogue, and update the settings if it has changed."""
        async with self._lock:
            started_s = monotonic()
            found = await blocking(self._connection, read_catalogue, scope_of(self.settings), self.catalogue)
            self._read_s = monotonic() - started_s
            # The ledger is read last, because other commands write to it before they change the database.
            if await self._recorder.is_superseded():
                raise SettingsChanged("another command has changed the source's settings")
            has_changed = found.digest != self.catalogue.digest
            for gap in publication.gaps_of(found, self.settings) if has_changed else ():
                raise gap
            self.catalogue = found
            if has_changed:
                await self._adopt(self.settings)

    async def catch_up(self, xid: int) -> bool:
        """Refresh until the catalogue shows transaction `xid`. False if a standby delays its commit."""
        deadline_s = monotonic() + _VISIBLE_WAIT_S
        async with self._lock:
            is_seen = self.catalogue.sees(xid)
        while not is_seen and monotonic() < deadline_s:
            await self.refresh()
            if not (is_seen := self.catalogue.sees(xid)):
                await asyncio.sleep(_VISIBLE_WAIT_S / 20)
        return is_seen

    async def change(self, change: Callable[[Settings], Settings], position: Position | None = None) -> None:
        """Apply `change` to the settings and save them, with a new slot's `position` if given."""
        async with self._lock:
            settings = change(self.settings)
            if settings != self.settings or position is not None:
                await self._adopt(settings, position)

    async def change_entry(self, name: str, change: Callable[[Followed], Followed]) -> None:
        def changed(settings: Settings) -> Settings:
            if name not in settings.tables:
                return settings
            return replace(settings, tables={**settings.tables, name: change(settings.tables[name])})

        await self.change(changed)

    async def add_reason(self, name: str, reason: Reason) -> None:
        await self.change_entry(name, lambda entry: replace(entry, reason=merged(entry.reason, reason)))

    async def keep(self, name: str, entry: Followed) -> bool:
        """Record that a PostgreSQL table was dropped, and that the ledger keeps the table's documents.

        Returns False, and records nothing, if the table's settings no longer equal `entry`.
        """
        async with self._lock:
            if self.settings.tables[name] != entry:
                return False
            tables = {**self.settings.tables, name: replace(entry, is_kept=True)}
            await self._adopt(replace(self.settings, tables=tables), context={"dropped": name})
            return True

    async def publish(self) -> None:
        """Alter the publications to match the mirrored tables, one table at a time.

        A locked table waits for the next call.
        """
        if not (changes := self.surveyed.changes):
            return
        additions = [each for each in changes if each.is_addition]
        random.shuffle(additions)  # A table that stays locked must not hold back the others.
        try:
            with yielding(self._dsn) as connection:
                for change in (*(each for each in changes if not each.is_addition), *additions):
                    if not await self._applied(connection, change) and change.is_addition:
                        break
        except Yielded as error:
            self._observer.warn(f"changing the publication: {error}")
        await self.refresh()

    async def _applied(self, connection: Connection, change: Change) -> bool:
        """Apply a publication change, or record its refusal. Returns False if the table is locked."""
        try:
            await blocking(connection, publication.apply, change)
        except psycopg2.Error as error:
            if error.pgcode == _LOCK_NOT_AVAILABLE:
                return False
            if connection.closed or change.table is None or not change.is_addition:
                raise
            refusal = f"PostgreSQL cannot publish it: {error.diag.message_primary}"
            for name in [name for name, each in self.settings.tables.items() if each.oid == change.table.oid]:
                await self.change_entry(name, partial(replace, refusal=refusal))
        return True

    async def _adopt(
        self,
        settings: Settings,
        position: Position | None = None,
        context: dict[str, Any] | None = None,
        *,
        is_first: bool = False,
    ) -> None:
        surveyed = survey(self.catalogue, settings)
        if refusals := await self._prepare(settings, surveyed):
            surveyed = survey(self.catalogue, settings, refusals)
        before, after = self.settings, surveyed.settings
        if resumed := _resumed(settings, after):
            context = {**(context or {}), "resumed": resumed[:_RESUMED_NAMES_MAX]}
        is_changed = is_first or position is not None or _without_files(after) != _without_files(before)
        if not is_changed and after != before and monotonic() >= self._files_due_s:
            is_changed, self._files_due_s = True, monotonic() + _FILES_INTERVAL_S
        # Warn before saving: after a crash, the next run would not see saved columns as new.
        self._warn_of_new_columns(settings, surveyed)
        if is_changed:
            await self._recorder.save(after, position, context or None)
        self.surveyed = surveyed
        self._report(resumed)

    async def _prepare(self, before: Settings, surveyed: CatalogueState) -> dict[str, str]:
        """Create the ledger's tables. Return the error text for each table that the ledger refuses."""
        ledger, refusals = self._recorder.ledger, {}
        for name, table in surveyed.tables.items():
            entry = surveyed.settings.tables[name]
            if name in self._prepared or (entry.is_published and entry.reason is None):
                continue
            is_recorded = name in before.tables and before.tables[name].is_recorded
            try:
                if not is_recorded:
                    await declarations.check_unused(ledger, name)
                await declarations.create(ledger, name, table)
            except (LedgerReadOnly, LedgerReplaced):
                raise
            except (Conflict, Invalid) as error:
                refusals[name] = str(error)
                continue
            self._prepared.add(name)
        return refusals

    def _warn_of_new_columns(self, before: Settings, surveyed: CatalogueState) -> None:
        for name, table in surveyed.tables.items():
            known = before.tables[name].excluded if name in before.tables else ()
            present = {each.name for each in self.catalogue.tables[table.oid].attributes}
            undecided = surveyed.settings.tables[name].undecided_columns
            for column in sorted(present & table.excluded - {*known, *undecided}):
                self._observer.warn(
                    f"column {column} of {table.sql_name} is excluded, because it may hold excluded values"
                )

    def _report(self, resumed: list[str]) -> None:
        warn, entries, troubles = self._observer.warn, self.settings.tables, self.surveyed.troubles
        published = {each.sql_name for each in entries.values() if each.is_published}
        for sql_name, advice in troubles.items():
            if self._troubles.get(sql_name) != advice:
                state = "cannot be reconciled" if sql_name in published else "is NOT followed"
                warn(f"table {sql_name} {state} until this is resolved: {' '.join(advice.splitlines())}")
        questions = {
            name: each for name, each in self.surveyed.questions.items() if not entries[name].trouble
        }
        for name, each in questions.items():
            if self._questions.get(name) != each:
                warn(" ".join(each))
        self._troubles, self._questions = troubles, questions
        resuming = {name for name, each in entries.items() if each.reason and each.reason.cause == "resumed"}
        self._metrics.resumptions.inc(len({*resumed} | (resuming - self._resuming)))
        self._resuming = resuming
        if resumed:
            warn(
                f"the stream lacks the changes of {', '.join(resumed)} since the table was replaced or "
                "unpublished: only their result is recorded"
            )
        self._metrics.tables_not_followed = len(troubles.keys() - published) + len(questions)
        self._metrics.tables_pending = len(self.settings.pending)


def _without_refusals(settings: Settings) -> Settings:
    return replace(
        settings, tables={name: replace(each, refusal="") for name, each in settings.tables.items()}
    )


def _without_files(settings: Settings) -> Settings:
    tables = {
        name: replace(each, shape=each.shape and replace(each.shape, file=0))
        for name, each in settings.tables.items()
    }
    return replace(settings, tables=tables)


def _resumed(before: Settings, after: Settings) -> list[str]:
    """The existing ledger tables whose PostgreSQL table is published again, or was replaced, in `after`."""
    return [
        name
        for name, each in before.tables.items()
        if each.is_recorded and (now := after.tables[name]).is_published
        if not each.is_published or each.oid != now.oid
    ]
