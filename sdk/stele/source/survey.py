"""Derive a source's settings from its earlier ones, its options and the catalogue. Changes nothing."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from typing import NamedTuple

import psycopg2
from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.errors import UsageError
from stele.source.checks import MEMBERS, comment, identity_advice, reading_advice
from stele.source.database import query
from stele.source.publication import adding_advice
from stele.source.state import Followed, Settings
from stele.source.tables import Table, UnfitTable, describe, find_table, identifier

# These change rows without a stream: attaching, detaching or truncating a partition, and altering a column.
_FILES = MEMBERS + "SELECT oid, relfilenode FROM member JOIN pg_class USING (oid) WHERE relispartition"  # noqa: S608
_VERSIONS = "SELECT attnum, xmin::text FROM pg_attribute WHERE attrelid = %s AND attnum > 0"
_TABLES = """
SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't' ORDER BY 2, 3
"""
_LABELS = """
SELECT enumtypid, array_agg(enumlabel::text ORDER BY oid) FROM pg_enum WHERE enumtypid = ANY (%s::oid[])
GROUP BY 1 ORDER BY 1
"""


class Survey(NamedTuple):
    """`tables` describes the published tables. `advice` has the SQL that others need, by their names."""

    settings: Settings
    tables: dict[str, Table]
    advice: dict[str, list[str]]


def with_options(
    connection: Connection, settings: Settings, tables: Sequence[str], excluded: Sequence[str]
) -> tuple[Settings, set[str]]:
    """Add `--table` and `--exclude`. Also returns the tables that are named. Raises UnfitTable."""
    followed, schemas, named = dict(settings.tables), [*settings.schemas], set()

    def entry(text: str) -> str:
        try:
            oid = find_table(connection, text)
        except UnfitTable:
            quoted = quoted_name(connection, text)
            for name, each in followed.items():  # It was dropped or renamed since an earlier start.
                if each.sql_name == quoted:
                    return name
            raise
        table = describe(connection, oid)
        if table is None or table.oid != oid:
            raise UnfitTable(f"{text} is a partition: follow its root")
        return _entered(followed, table)

    for text in tables:
        if text.endswith(".*"):
            schema = ".".join(_parts(connection, text[:-2]))
            if not query(connection, "SELECT 1 FROM pg_namespace WHERE nspname = %s", schema):
                raise UnfitTable(f"the database has no schema {text[:-2]}")
            schemas.append(schema)
        else:
            named.add(name := entry(text))
            followed[name] = replace(followed[name], is_removed=False)
    for text in excluded:
        *parts, column = _parts(connection, text)
        if not parts:
            raise UsageError(f"--exclude needs TABLE.COLUMN, not {text}")
        known = {*followed}
        each = followed[name := entry(".".join(map(identifier, parts)))]
        if name not in known and ["public", *parts][-2] not in schemas:
            raise UsageError(f"--exclude {text} names a table that is not followed: add --table")
        if column not in each.excluded:
            if column not in _columns(connection, each.oid).values():
                raise UnfitTable(f"table {each.sql_name} has no column {column} to exclude")
            followed[name] = replace(each, excluded=(*each.excluded, column))
    return replace(settings, tables=followed, schemas=tuple(dict.fromkeys(schemas))), named


def survey(connection: Connection, settings: Settings) -> Survey:
    """Follow the catalogue. A table that is new or has changed becomes pending."""
    rows = query(connection, _TABLES)
    oids = {_sql_name(row[1:]): row[0] for row in rows}
    followed = dict(settings.tables)
    for name, each in followed.items():
        # A table that takes the name of a followed one replaces it, as in a migration by copy and rename.
        if (oid := oids.get(each.sql_name, each.oid)) != each.oid:
            former = (*each.former_oids[-15:], each.oid)
            followed[name] = replace(each, oid=oid, former_oids=former, excluded_numbers=())
    known = {oid for each in followed.values() for oid in (each.oid, *each.former_oids)}
    for oid, schema, _ in rows:
        if schema in settings.schemas and oid not in known and (table := describe(connection, oid)):
            _entered(followed, table)
    tables, advice = {}, {}
    for name, each in followed.items():
        each = with_exclusions(connection, each)
        followed[name] = replace(each, is_published=False, shape="")
        if each.is_removed:
            continue
        if (table := each.describe(connection)) is None or table.oid != each.oid:
            advice[name] = [comment(f"Table {each.sql_name} was dropped, or has become a partition.")]
            continue
        shape = _shape(connection, table)
        is_pending = each.is_pending or shape != each.shape
        # The stream needs no right to read.
        lacking = identity_advice(connection, table) + (
            reading_advice(connection, table) if is_pending else []
        )
        if not is_streamed(settings.tables.get(name), each.oid):
            lacking += adding_advice(connection, settings.slot, table)
        if lacking:
            advice[name] = lacking
        else:
            tables[name] = table
            followed[name] = replace(
                each,
                sql_name=table.sql_name,
                key=table.key,
                former_keys=tuple(sorted({*each.former_keys, each.key} - {(), table.key})),
                columns=tuple(sorted({*each.columns, *table.fields})),
                shape=shape,
                is_pending=is_pending,
                is_published=True,
            )
    return Survey(replace(settings, tables=followed), tables, advice)


def is_streamed(followed: Followed | None, oid: int) -> bool:
    """Whether the stream has had the changes of the table with this OID."""
    return followed is not None and followed.is_published and followed.oid == oid


def _entered(followed: dict[str, Followed], table: Table) -> str:
    """The table's name in the ledger. Adds an entry if it has none."""
    for name, each in followed.items():
        if each.oid == table.oid or each.sql_name == table.sql_name:
            return name
    name = table.stele_name
    if name in followed:
        name = f"{name[:100]}_{table.oid}"
    followed[name] = Followed(table.oid, table.sql_name)
    return name


def with_exclusions(connection: Connection, followed: Followed) -> Followed:
    """Keep columns excluded when they are renamed, and when they are dropped and added again."""
    if not followed.excluded:
        return followed
    found = {
        number: name
        for number, name in _columns(connection, followed.oid).items()
        if name in followed.excluded or number in followed.excluded_numbers
    }
    names = tuple(sorted({*followed.excluded, *found.values()}))
    return replace(followed, excluded=names, excluded_numbers=tuple(sorted(found)))


def _columns(connection: Connection, oid: int) -> dict[int, str]:
    text = "SELECT attnum, attname FROM pg_attribute WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped"
    return dict(query(connection, text, oid))


def _shape(connection: Connection, table: Table) -> str:
    columns = [(each.name, each.type_oid, each.modifier) for each in table.columns]
    types = [each.type_oid for each in table.columns] + [each.oid for each in table.derived_types.values()]
    labels = [row[1] for row in query(connection, _LABELS, types)]
    facts = (
        table.key,
        columns,
        labels,
        [sorted(query(connection, each, table.oid)) for each in (_FILES, _VERSIONS)],
    )
    return sha256(ascii(facts).encode()).hexdigest()[:16]


def quoted_name(connection: Connection, text: str) -> str:
    """The `sql_name` for a table's name as in SQL."""
    return _sql_name(_parts(connection, text))


def _parts(connection: Connection, text: str) -> list[str]:
    try:
        return list(query(connection, "SELECT parse_ident(%s)", text)[0][0])
    except (psycopg2.DataError, ValueError):
        raise UsageError(f"{text!r} is not a name as in SQL") from None


def _sql_name(parts: Sequence[str]) -> str:
    return ".".join(map(identifier, ["public", *parts][-2:]))
