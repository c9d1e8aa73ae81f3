"""The source for PostgreSQL: checks, set-up, copy, stream and reconcile, repeated after failures."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.client import Client, Conflict, NotFound
from stele.errors import UsageError
from stele.observer import LOGGING, Observer
from stele.runner.retries import DatabaseDown, retrying
from stele.source import checks, declarations, publication, slots
from stele.source.database import blocking, connect, database_errors, in_snapshot, query, same_server
from stele.source.differences import Differences
from stele.source.errors import Gap, NotReady
from stele.source.metrics import Metrics
from stele.source.pgoutput import lsn_text, parse_lsn
from stele.source.reconcile import copy_table, record_differences
from stele.source.recorder import Recorder, change_settings
from stele.source.replication import Replication
from stele.source.rows import Converter
from stele.source.state import STATE_TABLE, Position, Settings, State, read_state, secret_check
from stele.source.stream import Stream
from stele.source.survey import Survey, is_streamed, survey, with_options

WATCH_INTERVAL_S = 2.0
_NAMED_TABLES_MAX = 16

Mode = Literal["follow", "once", "reconcile"]

_logger = logging.getLogger("stele.source")


@dataclass(frozen=True)
class Options:
    """The options of `stele source postgres`. The ledger remembers the tables and the excluded columns."""

    dsn: str
    tables: Sequence[str] = ()
    excluded: Sequence[str] = ()
    slot: str | None = None
    key_secret: bytes | None = None

    def __repr__(self) -> str:
        return "Options(…)"


class Source:
    """Records the changes of a database in a ledger. `client` needs a trust policy and `typed=False`.

    `reconciled` counts the rows that reconciles in this process have found, by kind.
    """

    def __init__(self, client: Client, ledger: str, options: Options, observer: Observer = LOGGING) -> None:
        self.client, self.options, self.observer = client, options, observer
        self.ledger = client.ledger(ledger)
        self.metrics = Metrics(ledger)
        self.reconciled: Counter[str] | None = None
        self.has_options = True
        """False once the ledger has them. `stele source remove --table` may then undo one."""
        self.has_requested = False
        self.gap: Gap | None = None
        """A gap that only the stream shows."""
        self._notices: set[str] = set()

    async def run(self, mode: Mode = "follow", timeout_s: float = float("inf")) -> None:
        """Follow until cancelled, or else until caught up. "reconcile" also accepts a gap.

        Raises Gap, NotReady, and Unavailable after failures without progress for `timeout_s`.
        """

        async def attempt() -> None:
            with database_errors():
                async with _connected(self.options.dsn) as catalogue:
                    await _Run(self, catalogue, mode).run()

        try:
            await retrying(attempt, self.metrics, lambda: self.metrics.position_lsn, _logger, timeout_s)
        except Gap:
            self.metrics.has_gap = True
            raise

    def notify(self, text: str) -> None:
        """Report a lasting condition once."""
        if text not in self._notices:
            self._notices.add(text)
            self.observer.warn(text)


@asynccontextmanager
async def _connected(dsn: str, *, replication: bool = False) -> AsyncIterator[Connection]:
    with closing(await asyncio.to_thread(connect, dsn, replication=replication)) as connection:
        yield connection


class _Run:
    """The work of a source while one connection holds its lock."""

    _recorder: Recorder

    def __init__(self, source: Source, catalogue: Connection, mode: Mode) -> None:
        self._source, self._catalogue, self._mode = source, catalogue, mode
        self._ledger, self._options, self._metrics = source.ledger, source.options, source.metrics
        self._dsn = same_server(source.options.dsn, catalogue)
        self._is_stale = True
        """The settings must be set up again, or for the first time."""

    async def run(self) -> None:
        state = await read_state(self._ledger)
        slot = await slot_name(self._catalogue, self._ledger.name, state, self._options.slot)
        if state is not None:
            state.settings.check_key_secret(self._options.key_secret)
        if not await blocking(self._catalogue, slots.try_lock, slot):
            if self._mode == "reconcile" and state is not None:
                return await self._ask_running_source(state)
            raise DatabaseDown(f"another source is running with the slot {slot}; this one waits")
        working, watching = asyncio.create_task(self._work(slot)), asyncio.create_task(self._watch(slot))
        try:
            done, _ = await asyncio.wait([working, watching], return_when=asyncio.FIRST_COMPLETED)
            (working if working in done else watching).result()
        finally:
            working.cancel()
            watching.cancel()
            await asyncio.gather(working, watching, return_exceptions=True)

    async def _ask_running_source(self, state: State) -> None:
        """Mark all tables as pending, and wait until the running source has reconciled them."""
        source = self._source
        if not source.has_requested:
            await change_settings(self._ledger, _all_pending)
            source.has_requested = True
            source.notify("the running source reconciles the tables, and logs the differences")
        while (found := await read_state(self._ledger)) is not None and found.settings.pending:
            if await blocking(self._catalogue, slots.try_lock, state.settings.slot):
                raise DatabaseDown("the running source has stopped")
            await asyncio.sleep(WATCH_INTERVAL_S / 4)

    async def _watch(self, slot: str) -> None:
        """Update the metrics and notice schema changes. A failure ends the stream, which frees a shutdown."""
        metrics, catalogue = self._metrics, self._catalogue
        while True:
            found = await blocking(catalogue, slots.find_slot, slot)
            metrics.retained_wal_bytes = found.retained_bytes if found else 0
            metrics.newest_lsn = await blocking(catalogue, _newest_lsn)
            metrics.is_wal_bounded = await blocking(catalogue, checks.is_wal_bounded)
            await asyncio.sleep(WATCH_INTERVAL_S)
            if not self._is_stale:
                self._is_stale = await self._has_changed()

    async def _has_changed(self) -> bool:
        state = self._recorder.state
        settings = state.settings
        found = await blocking(self._catalogue, publication.find_publication, settings.slot)
        surveyed = await blocking(self._catalogue, survey, settings)
        has_changed = surveyed.settings != settings or bool(publication.statements(found, settings))
        stored = await read_state(self._ledger)
        is_replaced = stored is None or stored.settings != settings
        return settings is state.settings and (has_changed or is_replaced)

    async def _work(self, slot: str) -> None:
        until_lsn = None if self._mode == "follow" else await blocking(self._catalogue, _flushed_lsn)
        while True:
            try:
                if await self._round(slot, until_lsn):
                    return
            except Gap as gap:
                if self._mode != "reconcile" or self._source.gap is not None:
                    raise
                self._source.gap = gap

    async def _round(self, slot: str, until_lsn: int | None) -> bool:
        """Set up, reconcile and stream. Returns False if the tables have changed meanwhile."""
        async with AsyncExitStack() as stack:
            surveyed, new = await self._set_up(slot, stack)
            state = self._recorder.state
            if not state.lsn:
                await self._reconcile(surveyed, new, slot)
            elif state.settings.pending:
                await self._reconcile(surveyed, set(), None)
            self._source.notify(f"following {', '.join(surveyed.tables) or 'no table'} with the slot {slot}")
            await self._stream(until_lsn, may_stop=True)
            return until_lsn is not None and state.lsn >= until_lsn and not state.settings.pending

    async def _set_up(self, slot: str, stack: AsyncExitStack) -> tuple[Survey, set[str]]:
        """Check everything, then change the publication and the ledger. Also returns the new tables."""
        source, catalogue, ledger = self._source, self._catalogue, self._ledger
        # The ledger is read last, because other runs write to it before they change the database.
        found_slot = await blocking(catalogue, slots.wait_until_idle, slot)
        found = await blocking(catalogue, publication.find_publication, slot)
        stored = await read_state(ledger)
        advice = await blocking(catalogue, checks.server_advice, int(found_slot is None))
        server = slots.Server("", 0, 0, 0, {})
        if not advice:
            async with _connected(self._dsn, replication=True) as replication:
                server = await blocking(replication, slots.identify)
        state = stored or State(
            Settings(slot, "", 0, 0, key_secret_check=secret_check(self._options.key_secret))
        )
        before, gap = state.settings, source.gap
        try:
            if not advice:
                _check_continuity(stored, server, found_slot, slot)
        except Gap as error:
            gap = self._accepted(error)
        surveyed, lacking = await self._survey(before if gap is None else _without_oids(before, server))
        try:
            if state.lsn and (gap is None or gap.resume_lsn is not None):
                publication.check_publication(found, before, surveyed.settings)
        except Gap as error:
            gap = self._accepted(error)
        changes = publication.statements(found, surveyed.settings)
        if changes and not await blocking(catalogue, publication.may_publish, found, surveyed.settings):
            lacking += [checks.comment("Only the owner of the tables can publish them:"), *changes]
        if advice or lacking:
            raise NotReady([*dict.fromkeys(advice + lacking)])
        for name in surveyed.tables.keys() - before.tables.keys():
            await declarations.check_unused(ledger, name)
        if not await blocking(catalogue, checks.is_wal_bounded):
            source.notify(
                "the WAL that the slot retains is unbounded, so a stopped source can fill PostgreSQL's disk: "
                "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB'; SELECT pg_reload_conf();"
            )

        if stored is None:
            await self._create_state_table()
        if changes:
            await blocking(catalogue, publication.publish, changes)
            found = await blocking(catalogue, publication.find_publication, slot)
        self._recorder = Recorder(ledger, state, self._metrics, gives_up=self._mode != "follow")
        stack.push_async_callback(self._recorder.close)
        settings = replace(
            surveyed.settings,
            slot=slot,
            system_id=server.system_id,
            database_oid=server.database_oid,
            timeline=server.timeline,
            publication_oid=found.oid if found else 0,
        )
        await self._save_start(settings, gap)
        new = set()
        for name, table in surveyed.tables.items():
            if name in state.settings.pending and await declarations.create(ledger, name, table):
                new.add(name)
        return surveyed, new

    async def _save_start(self, settings: Settings, gap: Gap | None) -> None:
        """Take the ledger over. Without a usable slot, the position is none until a new one exists."""
        source, state = self._source, self._recorder.state
        position = None
        context: dict[str, object] | None = None
        if gap is not None:
            settings = replace(
                _all_pending(settings), cause="gap", is_rewound=gap.is_rewound or settings.is_rewound
            )
            position = Position(lsn_text(gap.resume_lsn or 0))
            context = {"gap": gap.reason, "after_lsn": state.position.lsn}
            source.notify(f"recording a gap: {gap.reason}")
        elif self._mode == "reconcile" and not source.has_requested:
            settings = _all_pending(settings)
        elif not state.lsn and not settings.cause:
            settings = replace(settings, cause="copy")
        if resumed := _resumed(state.settings, settings):
            context = {**(context or {}), "resumed": resumed[:_NAMED_TABLES_MAX]}
            source.observer.warn(
                f"the stream lacks the changes of {', '.join(resumed)} since the table was replaced or "
                "unpublished: only their result is recorded"
            )
        await self._recorder.save(settings, position, context)
        source.has_options, source.has_requested, source.gap, self._is_stale = False, True, None, False

    def _accepted(self, gap: Gap) -> Gap:
        if self._mode != "reconcile":
            raise gap
        return gap

    async def _survey(self, settings: Settings) -> tuple[Survey, list[str]]:
        """Also returns what newly named tables lack. Other tables must not stop the stream."""
        source, options, named = self._source, self._options, set[str]()
        known = {name for name, each in settings.tables.items() if not each.is_removed}
        is_first = not settings.system_id
        if source.has_options:
            settings, named = await blocking(
                self._catalogue, with_options, settings, options.tables, options.excluded
            )
        if not (settings.tables or settings.schemas):
            raise UsageError("the ledger follows no table yet: run `stele source postgres` with --table")
        surveyed, lacking = await blocking(self._catalogue, survey, settings), []
        for name, advice in surveyed.advice.items():
            if name in named - known or (is_first and not surveyed.tables):
                lacking += advice
            else:
                source.notify(f"table {name} is NOT followed until this is resolved: {' '.join(advice)}")
        return surveyed, lacking

    async def _create_state_table(self) -> None:
        try:
            names = {each.name for each in await self._ledger.tables()}
        except NotFound:
            names = set()
            with suppress(Conflict):
                await self._source.client.create_ledger(self._ledger.name)
        if STATE_TABLE not in names:
            await self._ledger.create_table(STATE_TABLE)

    async def _reconcile(self, surveyed: Survey, new: set[str], slot: str | None) -> None:
        """Reconcile the pending tables with the snapshot of a new `slot`, or else of a temporary one."""
        recorder, source = self._recorder, self._source
        converters = {
            name: Converter(surveyed.tables[name], key_secret=self._options.key_secret)
            for name in recorder.state.settings.pending
        }
        with Differences(keep_data=True) as differences:
            async with self._snapshot(slot) as (snapshot, lsn):
                for name, converter in converters.items():
                    if name in new:
                        rows = await copy_table(snapshot, recorder, name, converter, source.observer)
                        source.observer.warn(f"copied {rows:,} rows of {name}")
                    else:
                        former_keys = recorder.state.settings.tables[name].former_keys
                        await blocking(snapshot, differences.read_table, converter, name, former_keys)
            # A table that was rewritten after the snapshot has looked empty. It stays pending.
            settings = recorder.state.settings
            now = (await blocking(self._catalogue, survey, settings)).settings
            changed = {name for name in converters if now.tables[name] != settings.tables[name]}
            compared = [name for name in converters if name not in new | changed]
            if compared:
                await self._stream(lsn, may_stop=False)
                for name in compared:
                    await declarations.relax(self._ledger, name, surveyed.tables[name])
                counts = await record_differences(differences, recorder, compared, source.observer)
                source.reconciled = counts + (source.reconciled or Counter())
                shown = ", ".join(f"{count:,} {kind}" for kind, count in sorted(counts.items()))
                source.observer.warn(f"reconciled {', '.join(compared)}: {shown or 'no differences'}")
        for name in compared:
            await declarations.complete(self._ledger, name, surveyed.tables[name])
        tables = {name: replace(each, is_pending=name in changed) for name, each in settings.tables.items()}
        settings = replace(settings, tables=tables)
        await recorder.save(settings if changed else replace(settings, cause="", is_rewound=False))

    @asynccontextmanager
    async def _snapshot(self, slot: str | None) -> AsyncIterator[tuple[Connection, int]]:
        if slot is not None:
            await blocking(self._catalogue, slots.drop_slot, slot)
        async with AsyncExitStack() as stack:
            async with _connected(self._dsn, replication=True) as replication:
                lsn, name = await blocking(replication, slots.create_slot, slot)
                snapshot = stack.enter_context(in_snapshot(self._dsn, name))
            if slot is not None:
                await self._recorder.save(self._recorder.state.settings, Position(lsn_text(lsn)))
            yield snapshot, lsn

    async def _stream(self, until_lsn: int | None, *, may_stop: bool) -> None:
        state, catalogue = self._recorder.state, self._catalogue
        if until_lsn is not None and state.lsn >= until_lsn:
            return
        name = state.settings.slot
        slot = slots.check_slot(state, await blocking(catalogue, slots.find_slot, name))
        stream = Stream(
            catalogue, self._recorder, self._metrics, slot.confirmed_lsn, self._options.key_secret
        )
        async with _connected(self._dsn, replication=True) as connection:
            replication = await blocking(connection, Replication, name, stream.start_lsn)
            # Only now can nothing else advance the slot.
            slots.check_slot(state, await blocking(catalogue, slots.find_slot, name))
            await stream.follow(replication, until_lsn, lambda: may_stop and self._is_stale)
        await blocking(catalogue, slots.wait_until_idle, name)


async def slot_name(catalogue: Connection, ledger: str, state: State | None, given: str | None) -> str:
    """The slot that the ledger remembers, or else the given or the default one."""
    if state is None:
        default = await blocking(catalogue, slots.default_slot, ledger)
        return given or default
    if given not in (None, state.settings.slot):
        raise UsageError(f"the ledger follows the slot {state.settings.slot}: leave out --slot")
    return state.settings.slot


def _check_continuity(state: State | None, server: slots.Server, slot: slots.Slot | None, name: str) -> None:
    if state is None:
        if slot is not None:
            raise Gap(
                f"the replication slot {name} exists, and the ledger has no position: it was restored or "
                "replaced. If another cluster uses that slot, give --slot"
            )
        return
    slots.check_database(state, server)
    if state.lsn:
        slots.check_slot(state, slot)


def _without_oids(settings: Settings, server: slots.Server) -> Settings:
    """In another database, only names identify tables and columns."""
    if (settings.system_id, settings.database_oid) == (server.system_id, server.database_oid):
        return settings
    tables = {
        name: replace(each, oid=0, former_oids=(), excluded_numbers=())
        for name, each in settings.tables.items()
    }
    return replace(settings, tables=tables)


def _resumed(before: Settings, after: Settings) -> list[str]:
    """The tables that were recorded before, and return to the stream after an absence."""
    return [
        name
        for name, each in before.tables.items()
        if each.columns and (now := after.tables[name]).is_published and not is_streamed(each, now.oid)
    ]


def _all_pending(settings: Settings) -> Settings:
    tables = {name: replace(each, is_pending=True) for name, each in settings.tables.items()}
    return replace(settings, tables=tables, cause=settings.cause or "request")


def _newest_lsn(connection: Connection) -> int:
    return parse_lsn(query(connection, "SELECT pg_current_wal_flush_lsn()::text")[0][0])


def _flushed_lsn(connection: Connection) -> int:
    """A position after every commit so far, also an asynchronous one."""
    query(
        connection,
        "SET LOCAL synchronous_commit = local; SELECT pg_logical_emit_message(true, 'stele.flush', '')",
    )
    return _newest_lsn(connection)
