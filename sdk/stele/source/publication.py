"""The publication of a source, which has exactly the tables that it follows."""

from __future__ import annotations

from typing import NamedTuple

from psycopg2.extensions import connection as Connection

from stele.source.database import query
from stele.source.errors import Gap
from stele.source.state import Settings
from stele.source.tables import Table

_OPTIONS = "(publish = 'insert, update, delete, truncate', publish_via_partition_root = true)"


class Publication(NamedTuple):
    """`is_whole`: it has all operations. `tables` has the names by OID; `filtered` lack rows or columns."""

    oid: int
    is_whole: bool
    tables: dict[int, str]
    filtered: set[int]


def find_publication(connection: Connection, name: str) -> Publication | None:
    for oid, is_whole in query(
        connection,
        "SELECT oid, pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot "
        "FROM pg_publication WHERE pubname = %s",
        name,
    ):
        rows = query(
            connection,
            "SELECT prrelid, prrelid::regclass::text, coalesce(to_jsonb(r) ->> 'prqual', "
            "to_jsonb(r) ->> 'prattrs') IS NOT NULL FROM pg_publication_rel r WHERE prpubid = %s",
            oid,
        )
        return Publication(
            oid, is_whole, {row[0]: row[1] for row in rows}, {row[0] for row in rows if row[2]}
        )
    return None


def check_publication(found: Publication | None, before: Settings, wanted: Settings) -> None:
    """Raise Gap if the publication has stopped sending changes that the source still wants."""
    if found is None or found.oid != before.publication_oid:
        raise Gap(f"the publication {before.slot} was dropped")
    kept = _published(before).keys() & _published(wanted).keys()
    if not found.is_whole or kept - (found.tables.keys() - found.filtered):
        raise Gap(f"the publication {before.slot} was narrowed")


def statements(found: Publication | None, settings: Settings) -> list[str]:
    """The statements that make the publication match the settings."""
    name, wanted = settings.slot, _published(settings)
    result = []
    if found is None:
        result.append(f"CREATE PUBLICATION {name} WITH {_OPTIONS};")
        found = Publication(0, True, {}, set())
    if not found.is_whole:
        result.append(f"ALTER PUBLICATION {name} SET {_OPTIONS};")
    good = wanted.keys() & found.tables.keys() - found.filtered
    # Without ONLY, tables that inherit would be published too, and they may have no key.
    for verb, tables in (("DROP", found.tables), ("ADD", wanted)):
        if names := [f"ONLY {table}" for oid, table in tables.items() if oid not in good]:
            result.append(f"ALTER PUBLICATION {name} {verb} TABLE {', '.join(names)};")
    return result


def may_publish(connection: Connection, found: Publication | None, settings: Settings) -> bool:
    """Whether the role may run the `statements`."""
    added = [*_published(settings).keys() - (found.tables.keys() - found.filtered if found else set())]
    return _may_add(connection, settings.slot, added)


def adding_advice(connection: Connection, name: str, table: Table) -> list[str]:
    """The statement that adds a table to an existing publication, if the role may not run it."""
    found = find_publication(connection, name)
    if found is None or table.oid in found.tables or _may_add(connection, name, [table.oid]):
        return []
    return [f"ALTER PUBLICATION {name} ADD TABLE ONLY {table.sql_name};"]


def _may_add(connection: Connection, name: str, added: list[int]) -> bool:
    ((may,),) = query(
        connection,
        "SELECT coalesce((SELECT pg_has_role(pubowner, 'USAGE') FROM pg_publication WHERE pubname = %s), "
        "has_database_privilege(current_database(), 'CREATE')) AND NOT EXISTS ("
        "SELECT FROM pg_class WHERE oid = ANY (%s::oid[]) AND NOT pg_has_role(relowner, 'USAGE'))",
        *(name, added),
    )
    return bool(may)


def publish(connection: Connection, changes: list[str]) -> None:
    """Run statements as one transaction. It gives up soon, so that no DDL queues behind its locks."""
    query(connection, " ".join(["SET LOCAL lock_timeout = '3s';", *changes]))


def _published(settings: Settings) -> dict[int, str]:
    return {each.oid: each.sql_name for each in settings.tables.values() if each.is_published}
