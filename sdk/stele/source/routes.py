"""Route each streamed change to a ledger table, and choose the columns to record.

The stream describes a table as it was at the change, which may be long before the current settings.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import NamedTuple

from psycopg2.extensions import connection as Connection

from stele.client import Ledger
from stele.source import declarations
from stele.source.catalogue import Catalogue
from stele.source.database import blocking
from stele.source.pgoutput import Column, Relation
from stele.source.reasons import (
    PARTITION_REMOVED,
    PARTITION_WRITTEN,
    Reason,
    displaced,
    of_fields,
    of_keys,
    whole,
)
from stele.source.rekeyed import Rekeyed
from stele.source.rows import Converter
from stele.source.sensitive import needs_acceptance, unaccepted_columns
from stele.source.state import Followed, Settings
from stele.source.tables import Table, UnfitTable, identifier
from stele.source.watcher import Watcher

_logger = logging.getLogger("stele.source")


class Target(NamedTuple):
    """The ledger table that receives a relation's changes, and how to convert the rows.

    `columns` maps positions in streamed rows to recorded columns. `converter` is None if rows have no key.
    """

    name: str
    converter: Converter | None
    columns: dict[int, str]
    is_pending: bool
    rekeyed: Rekeyed | None = None


class Routes:
    """Finds and caches the ledger table and row conversion for each replicated PostgreSQL table.

    `connection` must be an ordinary SQL connection, not a replication connection.
    """

    def __init__(
        self, connection: Connection, ledger: Ledger, watcher: Watcher, key_secret: bytes | None
    ) -> None:
        self._connection, self._ledger, self._watcher = connection, ledger, watcher
        self._key_secret = key_secret
        self._relations: dict[int, Relation] = {}
        self._entries = watcher.settings.tables
        self._described_oid = 0
        self.known: dict[int, Target | None] = {}
        """The cached targets by relation OID; None for a table that is not followed."""

    def describe(self, relation: Relation) -> None:
        self._relations[relation.oid] = relation
        self.known.pop(relation.oid, None)
        self._described_oid = relation.oid

    def begin(self) -> None:
        """Begin a transaction. Clear the cached relation-to-table routes if the settings have changed."""
        self._described_oid = 0
        if (entries := self._watcher.settings.tables) is not self._entries:
            self._entries = entries
            self.known.clear()

    def follower(self, oid: int) -> str | None:
        """The ledger table that mirrored relation `oid` at the stream's current position, or None."""
        settings = self._watcher.settings
        if (name := _follower(self._watcher.catalogue, settings, self._relations[oid])) is None:
            return None
        entry = settings.tables[name]
        return name if entry.is_recorded and not (entry.is_removed or entry.refusal) else None

    async def target(self, oid: int, xid: int, *, is_row: bool) -> Target | None:
        """Find the ledger table and row converter for a change to relation `oid` in transaction `xid`.

        Schedules a resync if the stream reveals a schema change that the catalogue no longer shows.
        """
        watcher, relation = self._watcher, self._relations[oid]
        # Before a partition's first changed row, the stream describes the root and then the partition.
        partition_oid = self._described_oid if is_row and self._described_oid != oid else 0
        self._described_oid = 0
        is_seen = await watcher.catch_up(xid)
        if (name := self.follower(oid)) is None:
            self.known[oid] = None
            return None
        catalogue, entry = watcher.catalogue, watcher.settings.tables[name]
        if partition_oid and entry.shape and entry.shape.partitions.get(partition_oid) is None:
            await watcher.add_reason(name, PARTITION_REMOVED)
        elif entry.reason and partition_oid in entry.reason.partitions:
            await watcher.add_reason(name, PARTITION_WRITTEN)
        present = catalogue.table(entry) if entry.oid else None
        permitted = _permitted(entry, relation, is_seen) if entry.excluded else relation.columns
        table = await blocking(self._connection, _table_of, catalogue, entry, present, relation, permitted)
        if secrets := unaccepted_columns(entry, table):  # The catalogue may no longer have these columns.
            table = replace(table, columns=tuple(each for each in table.columns if each.name not in secrets))
        try:
            if needs_acceptance(watcher.settings, entry, table):
                raise UnfitTable(f"the new key of {table.sql_name} looks secret or personal")
            converter = Converter(table, relation.columns, self._key_secret)
        except UnfitTable as error:
            await self.note_unreadable(name, error)
            converter = None
        else:
            if present is not None and (reason := _reason(table, present, relation)):
                await watcher.add_reason(name, reason)
            await declarations.relax(self._ledger, name, table)
        columns = {at: each.name for at, each in enumerate(relation.columns) if each.name in table.fields}
        rekeyed = _rekeyed(entry, relation, converter) if converter else None
        target = Target(name, converter, columns, watcher.settings.tables[name].reason is not None, rekeyed)
        self.known[oid] = target
        return target

    async def note_unreadable(self, name: str, error: Exception) -> None:
        """Schedule table `name` for resynchronization, because a streamed change cannot be recorded."""
        reason = whole("resumed", "the stream had changes without a key")
        if (known := self._watcher.settings.tables[name].reason) is None or not known.explains_all:
            _logger.warning("a change cannot be recorded: %s", error)
            await self._watcher.add_reason(name, reason)


def _follower(catalogue: Catalogue, settings: Settings, relation: Relation) -> str | None:
    then = f"{identifier(relation.schema)}.{identifier(relation.name)}"
    owners = [name for name, each in settings.tables.items() if each.oid == relation.oid]
    # A replaced or dropped table has no more changes once its entry is reconciled.
    former = [
        name for name, each in settings.tables.items() if each.reason and relation.oid in each.former_oids
    ]
    named = [name for name in (*owners, *former) if then in settings.tables[name].names]
    now = catalogue.tables.get(relation.oid)
    return next(iter(named or owners or (former if now is None or now.sql_name != then else [])), None)


def _table_of(
    connection: Connection,
    catalogue: Catalogue,
    entry: Followed,
    present: Table | None,
    relation: Relation,
    columns: tuple[Column, ...],
) -> Table:
    """The table's definition at the time of the `relation` message."""
    table = present or Table(
        relation.oid, relation.schema, relation.name, False, relation.identity, entry.key, False, (),
        frozenset(), frozenset(entry.excluded), {}, catalogue.encoding, entry.type_map, entry.is_insert_only,
    )  # fmt: skip
    if columns != table.columns:
        table = table.with_columns(connection, columns)
    names = [each.name for each in table.columns]
    recorded = () if entry.is_insert_only else entry.recorded_key or entry.key
    if entry.is_insert_only or relation.identity == "f" or not relation.key:
        keys = (recorded, table.key, entry.key, *reversed(entry.former_keys))
        key = next((each for each in keys if each and {*names}.issuperset(each)), ())
        key = key or (tuple(names) if entry.is_insert_only else ())
    elif recorded and {*recorded} <= {*relation.key}:
        key = recorded
    else:
        key = next((each for each in (table.key, entry.key) if {*each} == {*relation.key}), relation.key)
    return replace(table, key=key, is_key_deferrable=False)


def _rekeyed(entry: Followed, relation: Relation, converter: Converter) -> Rekeyed | None:
    """A guard against key collisions if the table's key columns may have changed; otherwise None."""
    recorded, key = entry.recorded_key or entry.key, converter.table.key
    columns = relation.key if relation.key and relation.identity != "f" else entry.key
    if entry.is_insert_only or (key == recorded == entry.key and {*columns} == {*key}):
        return None
    if (
        not entry.recorded_key
        and key in entry.former_keys[-1:]
        and not {*recorded} & converter.table.fields.keys()
    ):
        return None  # The key's columns were only renamed.
    return Rekeyed(converter, (*key, *columns), is_strict=bool(entry.recorded_key) and key != recorded)


def _permitted(entry: Followed, relation: Relation, is_seen: bool) -> tuple[Column, ...]:
    """The columns of a Relation message that are safe to record in the ledger.

    Omits any column that could be an excluded column under another name. `is_seen` says whether the cached
    PostgreSQL catalogue already reflects the message's transaction.
    """
    # A name that the source has never seen may be one that an excluded column had for a while.
    names = {*entry.columns} - {*(entry.reason.withheld if entry.reason else ())}
    if relation.oid != entry.oid or not entry.is_published or not is_seen:
        # Its shape is not known, so the excluded columns must be in their known places.
        end = max((at + 1 for at, each in enumerate(entry.columns) if each in entry.excluded), default=0)
        is_in_place = tuple(each.name for each in relation.columns[:end]) == entry.columns[:end]
        if not (is_in_place or (is_seen and _precedes_exclusions(entry, relation))):
            names &= {*entry.key, *relation.key} if relation.identity != "f" else {*entry.key}
    return tuple(each for each in relation.columns if each.name in names)


def _precedes_exclusions(entry: Followed, relation: Relation) -> bool:
    """Whether a Relation message is known to contain no excluded column.

    That is known if the message names the replicated columns with attnum 1, 2, 3 and so on, in order and
    without gaps. Any dropped or excluded column must then have a higher attnum.
    """
    columns = entry.shape.columns if entry.shape and relation.oid == entry.oid else {}
    numbers = {name: each.number for name, each in columns.items()}
    return all(numbers.get(each.name) == number for number, each in enumerate(relation.columns, 1))


def _reason(then: Table, present: Table, relation: Relation) -> Reason | None:
    """Why a table must be resynchronized after a schema change; None if it need not be.

    Compares the table's definition in the replication stream (`then`) with its `present` definition.

    This also detects a schema change that has been undone since.
    """
    if then.key != present.key:
        return of_keys("the key was changed")
    changed = {each.name for each in {*then.columns} ^ {*present.columns}}
    changed |= displaced([each.name for each in relation.columns], [*present.fields])
    fields = {table.fields[each][0] for table in (then, present) for each in changed & table.fields.keys()}
    key = [present.fields[each][0] for each in present.key if each in present.fields]
    return of_fields("columns were changed", fields, key) if fields else None
