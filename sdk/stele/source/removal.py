"""Stop following a database, or some of its tables. The ledger keeps their history."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from msgspec.structs import replace

from stele.client import Conflict, Ledger, NotFound
from stele.source import publication, slots
from stele.source.database import blocking, connect, database_errors
from stele.source.postgres import slot_name
from stele.source.recorder import change_settings
from stele.source.state import Settings, read_state
from stele.source.survey import quoted_name


async def remove(ledger: Ledger, dsn: str, slot: str | None) -> dict[str, object]:
    """Drop the slot and the publication. With `slot`, the ledger is not read. Raises Conflict."""
    with database_errors(), closing(connect(dsn)) as connection:
        name = slot or await slot_name(connection, ledger.name, await read_state(ledger), None)
        if not await blocking(connection, slots.wait_for_lock, name):
            raise Conflict(f"a source is running with the slot {name}: stop it first")
        await blocking(connection, slots.wait_until_idle, name)
        had_slot = slots.drop_slot(connection, name)
        had_publication = publication.find_publication(connection, name) is not None
        if had_publication:
            publication.publish(connection, [f"DROP PUBLICATION {name};"])
    return {"name": name, "slot_dropped": had_slot, "publication_dropped": had_publication}


async def remove_tables(ledger: Ledger, dsn: str, tables: Sequence[str]) -> dict[str, object]:
    """Take tables out of the settings and the publication, also while the source runs. Raises NotFound."""
    with database_errors(), closing(connect(dsn)) as connection:
        wanted = {quoted_name(connection, each) for each in tables}

        def without(settings: Settings) -> Settings:
            if unknown := wanted - {each.sql_name for each in settings.tables.values()}:
                raise NotFound(f"the ledger does not follow {min(unknown)}")
            kept = {
                name: replace(each, is_removed=True, is_published=False) if each.sql_name in wanted else each
                for name, each in settings.tables.items()
            }
            return replace(settings, tables=kept)

        settings = await change_settings(ledger, without)
        if found := publication.find_publication(connection, settings.slot):
            removed = [each for each in settings.tables.values() if each.is_removed]
            drops = [found.tables[each.oid] for each in removed if each.oid in found.tables]
            publication.publish(
                connection, [f"ALTER PUBLICATION {settings.slot} DROP TABLE ONLY {each};" for each in drops]
            )
    return {"name": settings.slot, "removed": sorted(wanted)}
