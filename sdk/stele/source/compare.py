"""Compare a database with the verified journal, while the application writes."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import NamedTuple

import msgspec
import psycopg2
import psycopg2.errors
from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.client import Ledger, NotFound, Unavailable
from stele.format.names import table_name
from stele.source import erasures, publication, slots
from stele.source.catalogue import Catalogue, read_catalogue, scope_of
from stele.source.checks import identity_advice, reading_advice
from stele.source.database import blocking, connect, database_errors, query, same_server
from stele.source.differences import Difference, Differences
from stele.source.errors import Gap, Superseded
from stele.source.identities import without_oids
from stele.source.pgoutput import Commit, decode, lsn_text, parse_lsn
from stele.source.recorded import read_journal
from stele.source.replication import unreadable_slot
from stele.source.snapshots import Unread, snapshot
from stele.source.state import (
    POSITION,
    SETTINGS,
    STATE_TABLE,
    Followed,
    Position,
    Settings,
    State,
    read_state,
)
from stele.source.survey import survey
from stele.source.upgrade import upgraded
from stele.source.yielding import Yielded
from stele.verify import shape

EXAMPLES_MAX = 1_000
_PASSES_MAX = 4
_LOOKS_MAX = 50
_POLL_S = 0.2
_GRACE_S = 2.0
"""The extra time after --wait-s for short transactions to end, or a running source to catch up."""

# Version 14 also sends transactions without changes.
_LAST_COMMIT = """
WITH message AS (
    SELECT lsn, xid::text, chr(get_byte(data, 0)) AS kind, substr(data, 1, 26) AS head
    FROM pg_logical_slot_peek_binary_changes(%s, %s, NULL, 'proto_version', '1', 'publication_names', %s)
) SELECT head FROM message
WHERE kind = 'C' AND xid IN (SELECT xid FROM message WHERE kind IN ('I', 'U', 'D', 'T'))
ORDER BY lsn DESC LIMIT 1
"""
_CHANGED = "the source has changed its settings for this table during the comparison"


@dataclass
class Comparison:
    """The result of comparing the database at `lsn` with the ledger at block `seq`.

    `rows` counts the compared rows. `gap` says why replication may have lost changes, if so. `not_followed`
    and `not_compared` map quoted table names to explanations.
    """

    seq: int = 0
    lsn: str = ""
    rows: int = 0
    gap: str | None = None
    counts: dict[str, int] = field(
        default_factory=lambda: dict.fromkeys(("missing", "extra", "altered", "erased"), 0)
    )
    examples: list[Difference] = field(default_factory=list)
    not_followed: dict[str, str] = field(default_factory=dict)
    not_compared: dict[str, str] = field(default_factory=dict)


class _Readiness(NamedTuple):
    """The source's state at one moment, with its tables grouped by readiness for comparison.

    `ready` tables should equal the database. `awaited` tables await a reconcile, and `stuck` tables need an
    administrator. These three are keyed by ledger table name, and `not_followed` by quoted SQL name.
    """

    state: State
    settings: Settings
    gap: str | None
    ready: dict[str, Followed]
    awaited: dict[str, str]
    stuck: dict[str, str]
    not_followed: dict[str, str]


async def compare(ledger: Ledger, dsn: str, *, key_secret: bytes | None = None, wait_s: float) -> Comparison:
    """Compare the replicated PostgreSQL tables with their copies in the ledger.

    Raises Unavailable if replication does not catch up within `wait_s`.
    """
    with database_errors(), closing(connect(dsn)) as connection:
        return await _Run(ledger, same_server(dsn, connection), connection, key_secret, wait_s).run()


class _Run:
    """One comparison, in passes of one snapshot each. A table that changes gets another pass."""

    def __init__(
        self, ledger: Ledger, dsn: str, connection: Connection, key_secret: bytes | None, wait_s: float
    ) -> None:
        self._ledger, self._dsn, self._connection = ledger, dsn, connection
        self._key_secret, self._wait_s, self._left_s = key_secret, wait_s, wait_s
        self._result, self._done = Comparison(), set[str]()
        with closing(connect(dsn, replication=True)) as replication:
            self._server = slots.identify(replication)

    async def run(self) -> Comparison:
        result, failed = self._result, dict[str, str]()
        for number in range(_PASSES_MAX):
            look = await self._settled()
            tables = {name: each for name, each in look.ready.items() if name not in self._done}
            failed = await self._compare(look, tables) if tables or not number else {}
            if not failed:
                break
        result.not_followed = look.not_followed
        for name, why in (failed | look.awaited | look.stuck).items():
            if name not in self._done:
                entry = look.settings.tables.get(name)
                result.not_compared[entry.sql_name if entry else name] = why
        return result

    async def _settled(self) -> _Readiness:
        """Wait until the source has reconciled its tables, or the time is over."""
        end_s = monotonic() + self._left_s
        look = await self._look()
        while look.awaited.keys() - self._done and monotonic() < end_s:
            await asyncio.sleep(_POLL_S)
            look = await self._look()
        self._left_s = max(0.0, end_s - monotonic())
        return look

    async def _look(self) -> _Readiness:
        connection, state = self._connection, await self._state()
        state.settings.check_key_secret(self._key_secret)
        # Retry until the settings are stable: the source changes the ledger and the publication in either
        # order. Read the slot before the state, because the slot advances after the ledger.
        for _ in range(_LOOKS_MAX):
            before, slot = state, slots.find_slot(connection, state.settings.slot)
            known = state.settings if self._server.has(state.settings) else without_oids(state.settings)
            known = upgraded(connection, known)
            catalogue = read_catalogue(connection, scope_of(known))
            state = await self._state()
            if (state.settings_version, bool(state.lsn)) == (before.settings_version, bool(before.lsn)):
                break
        else:
            raise Superseded("the source keeps changing its settings: try again")
        gaps = slots.gaps_of(state, self._server._replace(lsn=slots.newest_lsn(connection)), slot, known.slot)
        gaps += publication.gaps_of(catalogue, known) if state.lsn else []
        gap = gaps[0].reason if gaps else None
        self._result.gap = self._result.gap or gap
        surveyed = survey(catalogue, known)
        entries = surveyed.settings.tables
        names = {each.sql_name for each in entries.values() if each.oid}
        others = {table: why for table, why in surveyed.troubles.items() if table not in names}
        others |= dict.fromkeys(surveyed.excluded, "it is excluded")
        look = _Readiness(state, surveyed.settings, gap, {}, {}, {}, others)
        for name, now in entries.items():
            _classify(look, catalogue, name, known.tables.get(name, now), now)
        return look

    async def _state(self) -> State:
        if (state := await read_state(self._ledger)) is None:
            name = self._ledger.name
            raise NotFound(f"no source has written to ledger {name}: run `stele source postgres` first")
        return state

    async def _compare(self, look: _Readiness, tables: dict[str, Followed]) -> dict[str, str]:
        """Compare tables with one snapshot. Return the reason for each table that was skipped."""
        result = self._result
        with Differences(sparse=look.settings.sparse_fields) as differences:
            lsn, failed = await self._read_database(look, tables, differences)
            if look.gap is None:
                await self._await_source(lsn)
            cut = _JournalCutoff(look.state, lsn)
            names = {*tables, *(name for each in tables.values() for name in each.relatives)}
            seq = await read_journal(self._ledger, differences, names, cut.is_later)
            if result.gap is None:
                # The journal proves the settings, which were read without a proof.
                proved, known = cut.settings.tables if cut.settings else {}, look.state.settings.tables
                changed = {name for name in proved | known if not _is_same(proved.get(name), known.get(name))}
                failed |= dict.fromkeys(changed - self._done, _CHANGED)
            compared = {name: each for name, each in tables.items() if name not in failed}
            await differences.find(self._ledger, compared)
            for each in differences:
                result.counts[each.kind] += 1
                if each.kind != "erased" and len(result.examples) < EXAMPLES_MAX:
                    result.examples.append(Difference(each.kind, each.table, each.key, None))
            result.rows += sum(differences.rows.get(name, 0) for name in compared)
        result.seq, result.lsn = seq, lsn_text(lsn)
        self._done |= compared.keys()
        return failed

    async def _read_database(
        self, look: _Readiness, tables: dict[str, Followed], differences: Differences
    ) -> tuple[int, dict[str, str]]:
        pasts = {
            name: await erasures.past_of(self._ledger, name, each.relatives) for name, each in tables.items()
        }
        started_s, lsn = monotonic(), 0

        async def on_blocked(blocker: str, _: int) -> None:
            if monotonic() - started_s > max(self._left_s, _GRACE_S):
                raise Unavailable(f"the snapshot waits for {blocker}: end it, or give a longer --wait-s")

        failed = {
            name: "the comparison gave way to the application" for name, each in tables.items() if each.oid
        }
        with suppress(Yielded):
            async with snapshot(
                self._dsn, self._connection, lambda: scope_of(look.settings), on_blocked
            ) as taken:
                lsn, self._left_s = taken.lsn, max(0.0, self._left_s - (monotonic() - started_s))
                for name in [*failed]:
                    try:
                        await differences.read_table(
                            taken, name, tables[name], self._key_secret, pasts[name].has_erasures
                        )
                        del failed[name]
                    except Unread as error:
                        failed[name] = str(error)
        if not lsn:
            raise Unavailable("the comparison gave way to the application: try again")
        return lsn, failed

    async def _await_source(self, lsn: int) -> None:
        """Wait until the ledger has each transaction before `lsn`, unless a gap shows that it never will."""
        look = await self._look()
        if look.gap is not None or look.state.lsn >= lsn or not look.state.lsn:
            return
        try:
            last = await blocking(self._connection, _last_commit, look.settings, lsn)
        except Gap as gap:
            self._result.gap = gap.reason
            return
        end_s = monotonic() + max(self._left_s, min(self._wait_s, _GRACE_S))
        while last is not None and (look := await self._look()).gap is None and look.state.lsn <= last:
            if monotonic() >= end_s:
                raise Unavailable(
                    f"the source has not recorded {lsn_text(last)} within {self._wait_s:g} s, so nothing was "
                    "compared: start `stele source postgres`, or give a longer --wait-s"
                )
            await asyncio.sleep(_POLL_S)
        self._left_s = max(0.0, min(self._left_s, end_s - monotonic()))


def _classify(look: _Readiness, catalogue: Catalogue, name: str, known: Followed, now: Followed) -> None:
    """Decide whether table `name` can be compared now, later or not at all, and record that in `look`.

    `known` is the table's saved state, and `now` is derived from the catalogue. A problem saved in `known`
    takes precedence, because the replicating role may have other privileges than the comparing role.
    """
    if now.is_kept:
        look.not_followed[now.sql_name] = f"it was dropped, and its documents are kept in {name}"
    if now.is_removed:
        return
    if not now.oid:
        if now.is_recorded and (look.gap or not now.reason):
            look.ready[name] = now
        elif now.reason:
            look.awaited[name] = f"the source has yet to reconcile it: {now.reason}"
        return
    table = catalogue.table(now)
    was_followed = look.gap is not None and known.is_published and not identity_advice(catalogue, table)
    trouble = known.trouble or now.trouble
    if trouble and not (now.is_published or was_followed):
        look.not_followed[now.sql_name] = trouble
        if now.is_recorded:
            look.stuck[name] = "it is no longer followed: resolve that, or give the source --exclude-table"
    elif lacking := reading_advice(catalogue, table):
        look.stuck[name] = " ".join(lacking)
    elif look.gap is not None and known.is_recorded:
        look.ready[name] = replace(now, key=table.key, shape=catalogue.shape(table), reason=None)
    elif now.reason or not now.is_published:
        why = known.trouble or f"the source has yet to reconcile it: {now.reason or 'it is not published'}"
        is_held = now.reason is not None and now.reason.hold == "held"
        (look.stuck if look.gap or is_held else look.awaited)[name] = why
    else:
        look.ready[name] = now


def _is_same(first: Followed | None, second: Followed | None) -> bool:
    """Whether two saved replication states of a table are equal.

    A missing state (None) matches any state whose table has not been recorded in the ledger.
    """
    if first is None or second is None:
        return not any(each and each.is_recorded for each in (first, second))
    return first == second


def _last_commit(connection: Connection, settings: Settings, lsn: int) -> int | None:
    """The commit LSN of the last transaction before `lsn` that the slot has yet to send. Raises Gap.

    A saved position below `lsn` does not imply unsent changes: other activity also advances the WAL.
    """
    with _copy_of(connection, settings.slot) as copy:
        start_lsn = (slots.find_slot(connection, copy) or slots.Slot(0, False, False, 0)).confirmed_lsn
        names = ",".join(settings.publications_from(start_lsn))
        try:
            heads = query(connection, _LAST_COMMIT, copy, lsn_text(lsn), names)
        except psycopg2.errors.UndefinedObject as error:
            raise unreadable_slot(error.diag.message_primary) from None
    commits = [decode(bytes(head)) for (head,) in heads]
    return next((each.commit_lsn for each in commits if isinstance(each, Commit)), None)


@contextmanager
def _copy_of(connection: Connection, slot: str) -> Iterator[str]:
    """Yield a temporary copy of a slot, which can be read without disturbing the source.

    After an error in the session, PostgreSQL drops the copy itself.
    """
    copy = f"stele_compare_{secrets.token_hex(8)}"
    query(connection, "SELECT pg_copy_logical_replication_slot(%s, %s, true)", slot, copy)
    yield copy
    slots.drop_slot(connection, copy)


class _JournalCutoff:
    """Finds the journal block at which a comparison with a PostgreSQL snapshot must stop.

    That is the first block with a change newer than the snapshot. The attribute `settings` holds the last
    replication settings that were saved before that block.
    """

    def __init__(self, before: State, lsn: int) -> None:
        self.settings: Settings | None = None
        self._version, self._lsn = before.position_version or 0, lsn

    def is_later(self, block: shape.Block) -> bool:
        settings = self.settings
        for each in block.revisions:
            if table_name(each.leaf.table) != STATE_TABLE or not isinstance(each.data, msgspec.Raw):
                continue
            if each.leaf.key == SETTINGS:
                settings = msgspec.json.decode(each.data, type=Settings)
            # Earlier positions may be those of a database that was restored or replaced since.
            elif each.leaf.key == POSITION and each.leaf.version > self._version:
                position = msgspec.json.decode(each.data, type=Position)
                if (parse_lsn(position.lsn), position.changes) > (self._lsn, 0):
                    return True
        self.settings = settings
        return False
