"""Upgrade a PostgreSQL source's settings from release 0.3.0, which saved only a hash of each table schema."""

from __future__ import annotations

from hashlib import sha256

from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.source.catalogue import Catalogue, read_catalogue, scope_of
from stele.source.database import query
from stele.source.reasons import Reason, of_keys, whole
from stele.source.state import FORM, Followed, Published, Settings
from stele.source.tables import Table, derived_types, stele_name
from stele.source.texts import may_differ_from_python
from stele.source.values import TYPE_MAP

_LABELS = """
SELECT array_agg(enumlabel::text ORDER BY oid) FROM pg_enum WHERE enumtypid = ANY (%s::oid[])
GROUP BY enumtypid ORDER BY enumtypid
"""
_VERSIONS = "SELECT attnum, xmin::text FROM pg_attribute WHERE attrelid = %s AND attnum > 0 ORDER BY 1"


def upgraded(connection: Connection, settings: Settings) -> Settings:
    """Convert a source's saved settings to the current format, without resyncing unchanged tables."""
    if settings.form == FORM:
        return settings
    catalogue = read_catalogue(connection, scope_of(settings))
    # If two entries name one table, the first in this order keeps following it.
    order = sorted(settings.tables.items(), key=lambda each: not _has_own_name(catalogue, *each))
    tables = {name: _entry(connection, catalogue, settings, each) for name, each in order}
    publications = {settings.slot: Published(settings.publication_oid)} if settings.publication_oid else {}
    return replace(settings, form=FORM, tables=tables, publications=publications, cause="")


def _has_own_name(catalogue: Catalogue, name: str, entry: Followed) -> bool:
    table = catalogue.by_name.get(entry.sql_name)
    return table is not None and stele_name(table.schema, table.name) == name


def _entry(connection: Connection, catalogue: Catalogue, settings: Settings, entry: Followed) -> Followed:
    if not entry.columns:
        return replace(entry, type_map=TYPE_MAP)
    reason: Reason | None = None
    shape = None
    if entry.oid in catalogue.tables:
        table = catalogue.table(entry)
        shape = catalogue.shape(table)
        if _shape_hash(connection, catalogue, table) != entry.shape_hash:
            reason = of_keys("the table was altered before the upgrade of the source")
        elif may_differ_from_python(connection):
            reason = of_keys("PostgreSQL now converts the texts")
    if entry.is_pending:
        cause = settings.cause or "schema"
        reason = whole(cause, "a reconcile was interrupted by the upgrade of the source")
    columns = entry.columns if entry.excluded else ()
    reason = reason if entry.is_published else None
    return replace(entry, shape=shape, reason=reason, columns=columns, is_recorded=True, shape_hash="")


def _shape_hash(connection: Connection, catalogue: Catalogue, table: Table) -> str:
    columns = [(each.name, each.type_oid, each.modifier) for each in table.columns]
    types = [each.type_oid for each in table.columns]
    types += [each.oid for each in derived_types(connection, table.columns).values()]
    labels = [each for (each,) in query(connection, _LABELS, types)]
    files = sorted((each.oid, each.file) for each in catalogue.partitions(table.oid))
    facts = table.key, columns, labels, [files, query(connection, _VERSIONS, table.oid)]
    return sha256(ascii(facts).encode()).hexdigest()[:16]
