"""Replicate PostgreSQL tables into a ledger.

Checks and sets up the database, copies the rows, streams changes and repairs differences, with retries.

The source runs two tasks. The watcher reads the catalogue in one statement, derives the settings from it
(`survey`, `identities`, `reasons`), saves them in the ledger, and changes the publications. The other task
alternates between the stream and the reconciler, which stops the stream exactly at the position of a
snapshot.

`survey` depends only on the catalogue and the former settings, so `stele source compare` and the preview use
it too. Only the connections that `yielding` opens may lock tables.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace as with_members
from itertools import chain
from typing import Any, Literal

from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.client import Client, Conflict, NotFound
from stele.common.observer import LOGGING, Observer
from stele.runner.retries import DatabaseDown, retrying
from stele.source import checks, declarations, dropped, slots
from stele.source.database import blocking, connect, database_errors, same_server
from stele.source.errors import Gap, NotReady, SettingsChanged, Undecided
from stele.source.metrics import Metrics
from stele.source.options import Options, with_options
from stele.source.pgoutput import lsn_text
from stele.source.reasons import whole
from stele.source.reconcile import Reconciler
from stele.source.recorder import Recorder, change_settings
from stele.source.replication import Replication
from stele.source.routes import Routes
from stele.source.sensitive import column_questions
from stele.source.start import Start, planned_start, slot_name
from stele.source.state import FORM, STATE_TABLE, Position, Settings, State, read_state
from stele.source.stream import Stream
from stele.source.watcher import Watcher

_POLL_S = 0.1
_GAPS_MAX = 3
"""How many gaps in the replication stream one reconcile tolerates.

There can be several: a slot may prove unreadable only after its publication is restored.
"""

_REQUEST = whole("request", "`stele source reconcile` was run")

Mode = Literal["follow", "once", "reconcile"]

_logger = logging.getLogger("stele.source")


class Source:
    """Records the changes of a database in a ledger. `client` needs a trust policy and `typed=False`.

    `reconciled` counts, by kind, the differing rows that this process found when it resynchronized tables.
    It is None if another process has done the work.
    """

    def __init__(self, client: Client, ledger: str, options: Options, observer: Observer = LOGGING) -> None:
        self.client, self.options, self.observer = client, options, observer
        self.ledger = client.ledger(ledger)
        self.metrics = Metrics(ledger)
        self.reconciled: Counter[str] | None = None
        self.has_requested = False
        self.gap: Gap | None = None
        """A loss of replicated changes seen while running. Kept because a retry may not detect it again."""
        self._notices: set[str] = set()

    async def run(self, mode: Mode = "follow", timeout_s: float = float("inf")) -> None:
        """Record the database's changes: until cancelled in mode "follow", otherwise until caught up.

        Mode "reconcile" also continues after a gap in the replication stream.
        Raises Gap, NotReady, and Unavailable after failures without progress for `timeout_s`.
        """

        async def attempt() -> None:
            with database_errors():
                async with _connected(self.options.dsn) as connection:
                    await _Run(self, connection, mode).run()

        try:
            await retrying(attempt, self.metrics, lambda: self.metrics.position_lsn, _logger, timeout_s)
        except Gap:
            self.metrics.has_gap = True
            raise

    def notify(self, text: str) -> None:
        """Send a warning to the observer, unless the same text was already sent."""
        if text not in self._notices:
            self._notices.add(text)
            self.observer.warn(text)


@asynccontextmanager
async def _connected(dsn: str, *, replication: bool = False) -> AsyncIterator[Connection]:
    with closing(await asyncio.to_thread(connect, dsn, replication=replication)) as connection:
        yield connection


def _check_complete(settings: Settings, questions: Iterable[list[str]]) -> None:
    """Raise Undecided or NotReady if the source has left out a column, or a table that it should follow.

    A table of SCHEMA.* is wanted only if it has a key.
    """
    if undecided := [*chain(*questions)]:
        raise Undecided(undecided)
    entries = [each for each in settings.tables.values() if not each.is_removed]
    wanted = [each for each in entries if each.is_recorded or (each.shape and each.shape.key)]
    if advice := [line for each in wanted for line in each.trouble.splitlines()]:
        raise NotReady(advice)


class _Run:
    """One attempt to replicate PostgreSQL into the ledger.

    It lasts as long as one connection holds the advisory lock that guards the replication slot.
    """

    _recorder: Recorder
    _watcher: Watcher
    _until_us: int
    """A time on the database's clock. A run that only catches up records all commits up to this time."""

    def __init__(self, source: Source, connection: Connection, mode: Mode) -> None:
        self._source, self._connection, self._mode = source, connection, mode
        self._ledger, self._metrics = source.ledger, source.metrics
        self._dsn = same_server(source.options.dsn, connection)

    async def run(self) -> None:
        source, connection = self._source, self._connection
        state = await read_state(self._ledger)
        slot = await blocking(connection, slot_name, self._ledger.name, state, source.options.slot)
        if state is not None:
            state.settings.check_key_secret(source.options.key_secret)
        if not await blocking(connection, slots.try_lock, slot):
            if self._mode == "reconcile" and state is not None:
                if state.settings.form != FORM:
                    raise Conflict("the running source is of an earlier release: restart it with this one")
                return await self._ask_running_source(slot, state.settings)
            raise DatabaseDown(f"another source is running with the slot {slot}; this one waits")
        self._until_us = await blocking(connection, slots.clock_us)
        until_lsn = None if self._mode == "follow" else await blocking(connection, slots.flushed_lsn)
        gaps_left = _GAPS_MAX if self._mode == "reconcile" else 0
        while True:
            try:
                await self._round(slot, until_lsn)
                return _check_complete(self._watcher.settings, self._watcher.surveyed.questions.values())
            except SettingsChanged:
                continue
            except Gap as gap:
                if not gaps_left:
                    raise
                source.gap, gaps_left = gap, gaps_left - 1

    async def _ask_running_source(self, slot: str, saved: Settings) -> None:
        """Mark all tables as pending, and wait until the running source has reconciled them."""
        source = self._source
        if not source.has_requested:
            choice = source.options.keeps_dropped
            chosen = await blocking(self._connection, with_options, saved, source.options)
            if chosen.settings != dropped.with_choice(saved, choice):
                raise Conflict("a running source takes no new options: stop it, and repeat the command")
            await change_settings(
                self._ledger, lambda settings: dropped.with_choice(settings, choice).with_reason(_REQUEST)
            )
            source.has_requested = True
            source.notify("the running source reconciles the tables, and logs the differences")
        while (found := await read_state(self._ledger)) is not None and found.settings.reconcilable:
            if await blocking(self._connection, slots.try_lock, slot):
                raise DatabaseDown("the running source has stopped")
            await asyncio.sleep(5 * _POLL_S)
        if found is not None:
            followed = [each for each in found.settings.tables.values() if each.is_published]
            _check_complete(found.settings, map(column_questions, followed))

    async def _round(self, slot: str, until_lsn: int | None) -> None:
        source, connection = self._source, self._connection
        found = await blocking(connection, slots.wait_until_idle, slot)
        stored = await read_state(self._ledger)
        options = with_members(source.options, dsn=self._dsn)
        known = stored and with_members(
            stored, settings=await dropped.recalled(self._ledger, stored.settings)
        )
        start = await blocking(connection, planned_start, options, slot, found, known)
        gap = await self._checked(start, is_first=stored is None)
        if stored is None:
            await self._create_state_table()
        state = stored or State(start.settings)
        self._recorder = Recorder(self._ledger, state, self._metrics, gives_up=self._mode != "follow")
        self._watcher = Watcher(self._dsn, connection, self._recorder, self._metrics, source.observer)
        source.reconciled = counts = source.reconciled or Counter()
        reconciler = Reconciler(
            options, connection, self._watcher, self._recorder, self._metrics, source.observer, counts
        )
        await self._take_over(start, gap)
        tasks = [
            asyncio.create_task(each) for each in (self._work(reconciler, until_lsn), self._watcher.run())
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            next(each for each in tasks if each in done).result()
        finally:
            for each in tasks:
                each.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._recorder.close()

    async def _checked(self, start: Start, *, is_first: bool) -> Gap | None:
        """Raise if replication cannot start. In mode "reconcile", a Gap (lost changes) is returned."""
        gaps = [*start.gaps, *filter(None, [self._source.gap])]
        gap = max(gaps, key=lambda each: (each.is_rewound, not each.keeps_slot), default=None)
        if gap is not None and self._mode != "reconcile":
            raise gap
        questions = [
            each for name, each in start.surveyed.questions.items() if is_first or name in start.added
        ]
        if questions:
            raise Undecided([*chain(*questions)])
        if start.advice:
            raise NotReady(start.advice)
        for warning in start.warnings:
            self._source.notify(warning)
        for name in start.added:
            if not start.settings.tables[name].is_recorded:
                await declarations.check_unused(self._ledger, name)
        if not await blocking(self._connection, checks.is_wal_bounded):
            self._source.notify(
                "the WAL that the slot retains is unbounded, so a stopped source can fill PostgreSQL's disk: "
                "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB'; SELECT pg_reload_conf();"
            )
        return gap

    async def _take_over(self, start: Start, gap: Gap | None) -> None:
        """Become the ledger's active source by saving the settings, which fences off earlier runs.

        Also records `gap`, a loss of replicated changes. An unusable slot resets the position to 0/0.
        """
        source, settings, position = self._source, start.settings, None
        context: dict[str, Any] = {}
        if gap is not None:
            settings = settings.with_reason(whole("gap", gap.reason))
            settings = replace(settings, gap="", is_rewound=gap.is_rewound or settings.is_rewound)
            if gap.resume_lsn is not None or not gap.keeps_slot:
                position = Position(lsn_text(gap.resume_lsn or 0))
            context = {"gap": gap.reason, "after_lsn": self._recorder.state.position.lsn}
            source.notify(f"recording a gap: {gap.reason}")
        elif self._mode == "reconcile" and not source.has_requested:
            settings = settings.with_reason(_REQUEST)
        await self._watcher.start(start.catalogue, settings, position, context)
        # The ledger has the options now, and `stele source remove --table` may undo one.
        source.options = Options(source.options.dsn, slot=settings.slot, key_secret=source.options.key_secret)
        source.has_requested, source.gap = True, None

    async def _create_state_table(self) -> None:
        try:
            names = {each.name for each in await self._ledger.tables()}
        except NotFound:
            names = set()
            with suppress(Conflict):
                await self._source.client.create_ledger(self._ledger.name)
        if STATE_TABLE not in names:
            await self._ledger.create_table(STATE_TABLE)

    async def _work(self, reconciler: Reconciler, until_lsn: int | None) -> None:
        state, watcher = self._recorder.state, self._watcher
        while not state.lsn:
            if state.settings.slot in state.settings.publications:  # The slot cannot read it otherwise.
                await reconciler.run(None)
            else:
                await asyncio.sleep(_POLL_S)
        names = ", ".join(watcher.surveyed.tables) or "no table"
        self._source.notify(f"following {names} with the slot {state.settings.slot}")
        is_caught_up = False
        while not is_caught_up:
            async with self._streaming() as stream:
                is_caught_up = await self._follow(stream, reconciler, until_lsn)

    async def _follow(self, stream: Stream, reconciler: Reconciler, until_lsn: int | None) -> bool:
        """Stream and reconcile until caught up. Returns False if the stream must be reopened."""
        state = self._recorder.state
        while stream.publications == state.settings.publications_from(state.lsn):
            if reconciler.is_due():
                await reconciler.run(stream)
                # Before PostgreSQL 17.5 and 15.13, an open stream can treat a new table as unpublished.
                break
            elif until_lsn is None or state.lsn < until_lsn:
                if await stream.read(until_lsn, reconciler.is_due) and until_lsn is not None:
                    await stream.advance(until_lsn, self._until_us)
            elif state.settings.reconcilable or self._watcher.surveyed.changes:
                await asyncio.sleep(_POLL_S)
            else:
                return True
        await stream.read(state.lsn)
        return False

    @asynccontextmanager
    async def _streaming(self) -> AsyncIterator[Stream]:
        state, connection, name = self._recorder.state, self._connection, self._watcher.settings.slot
        slot = slots.check_slot(state, await blocking(connection, slots.find_slot, name))
        routes = Routes(connection, self._ledger, self._watcher, self._source.options.key_secret)
        stream = Stream(
            routes, self._recorder, self._metrics, slot.confirmed_lsn, self._watcher.catalogue.encoding
        )
        async with _connected(self._dsn, replication=True) as other:
            replication = await blocking(other, Replication, name, stream.publications, stream.start_lsn)
            # Only now can nothing else advance the slot.
            slots.check_slot(state, await blocking(connection, slots.find_slot, name))
            async with stream.reading(replication):
                yield stream
        await blocking(connection, slots.wait_until_idle, name)
