"""Stop following a database, or some of its tables. The ledger keeps their history."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing, suppress

from msgspec.structs import replace

from stele.client import Conflict, Ledger, NotFound
from stele.runner.retries import DatabaseDown
from stele.source import publication, slots
from stele.source.catalogue import Scope, read_catalogue, scope_of
from stele.source.database import blocking, connect, database_errors, query
from stele.source.identities import identified
from stele.source.options import quoted_name
from stele.source.recorder import change_settings
from stele.source.start import slot_name
from stele.source.state import Settings, read_state
from stele.source.yielding import yielding

_ATTEMPTS_MAX = 5


async def remove(ledger: Ledger, dsn: str, slot: str | None) -> dict[str, object]:
    """Drop a source's replication slot and publications in PostgreSQL.

    Returns the slot's name, and whether the slot and any publication were dropped. If `slot` is None, the
    name is looked up in the ledger. Raises Conflict.
    """
    with database_errors(), closing(connect(dsn)) as connection:
        name = slot or slot_name(connection, ledger.name, await read_state(ledger), None)
        if not await blocking(connection, slots.wait_for_lock, name):
            raise Conflict(f"a source is running with the slot {name}: stop it first")
        await blocking(connection, slots.wait_until_idle, name)
        had_slot = slots.drop_slot(connection, name)
        found = read_catalogue(connection, scope_of(Settings(name, "", 0, 0))).publications
        for each in found:
            query(connection, f"SET LOCAL lock_timeout = '3s'; DROP PUBLICATION {each}")
    return {"name": name, "slot_dropped": had_slot, "publication_dropped": bool(found)}


async def remove_tables(ledger: Ledger, dsn: str, tables: Sequence[str]) -> dict[str, object]:
    """Take tables out of the settings and the publications, also while the source runs. Raises NotFound.

    The result has `advice` if only another role can unpublish a table.
    """
    with database_errors(), closing(connect(dsn)) as connection:
        wanted = {quoted_name(connection, each) for each in tables}
        oids = set[int]()

        def without(settings: Settings) -> Settings:
            present = identified(read_catalogue(connection, scope_of(settings)), settings)
            entries = dict(settings.tables)
            for table in wanted:
                names = [name for name, each in present.items() if each.oid and each.sql_name == table]
                names = names or [name for name, each in present.items() if table in each.names]
                if not names:
                    raise NotFound(f"the ledger does not follow {table}")
                entry = entries.get(names[0], present[names[0]])
                entries[names[0]] = replace(
                    entry, is_removed=True, is_kept=False, is_published=False, reason=None
                )
                oids.add(present[names[0]].oid)
            return replace(settings, tables=entries)

        settings = await change_settings(ledger, without)
        advice = await asyncio.to_thread(_unpublish, dsn, settings, oids)
    return {"name": settings.slot, "removed": sorted(wanted), **({"advice": advice} if advice else {})}


def _unpublish(dsn: str, settings: Settings, oids: set[int]) -> list[str]:
    """Drop tables from the publications. Return the SQL that only another role can run.

    A running source may drop the same tables concurrently.
    """
    scope = Scope(oids=oids, publications=scope_of(settings).publications)
    for _ in range(_ATTEMPTS_MAX):
        with suppress(DatabaseDown), database_errors(), yielding(dsn) as connection:
            catalogue = read_catalogue(connection, scope)
            drops = [each for each in publication.changes(catalogue, settings, {}) if each.table]
            if not drops:
                return [line for oid in oids for line in publication.dropping_advice(catalogue, oid)]
            for each in drops:
                publication.apply(connection, each)
    raise DatabaseDown("a table is locked, so it is still published: repeat the command, or start the source")
