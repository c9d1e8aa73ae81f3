"""Read PostgreSQL's catalogue consistently: in one statement, without waiting for table locks."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from hashlib import sha256
from typing import NamedTuple

import msgspec
from psycopg2.extensions import connection as Connection

from stele.source.pgoutput import Column
from stele.source.reasons import ColumnShape, PartitionShape, Shape
from stele.source.state import Followed, Settings
from stele.source.tables import Table, derived_types, identifier
from stele.source.texts import codec_of
from stele.source.values import Derived

_XIDS = 1 << 32

# Types below OID 16384 are built in. The result's body is null if its hash equals the parameter `known`.
_CATALOGUE = """
WITH RECURSIVE wanted (oid) AS (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND (
        c.oid = ANY (%(oids)s::oid[]) OR nspname = ANY (%(schemas)s::name[])
        OR '"' || replace(nspname, '"', '""') || '"."' || replace(relname, '"', '""') || '"'
            = ANY (%(names)s::text[])
        OR c.oid IN (SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
            WHERE %(members)s AND pubname = ANY (%(publications)s::name[])))
    UNION SELECT inhrelid FROM pg_inherits JOIN wanted ON inhparent = wanted.oid
), attribute AS (
    SELECT attrelid, attnum, attname, atttypid, atttypmod, attgenerated, a.xmin::text::int8 AS version
    FROM wanted JOIN pg_class c USING (oid) JOIN pg_attribute a ON attrelid = oid
    WHERE attnum > 0 AND NOT attisdropped
        AND (NOT relispartition OR oid = ANY (%(oids)s::oid[]) OR attname = ANY (%(excluded)s::name[])
            OR attrelid::int8 * 2048 + attnum = ANY (%(columns)s::int8[]))
), part (root, oid) AS (
    SELECT DISTINCT atttypid, atttypid FROM attribute WHERE atttypid >= 16384
    UNION SELECT root, inside FROM part JOIN pg_type t USING (oid), LATERAL (
        SELECT typbasetype UNION ALL SELECT typelem
        UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid
        UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
    ) found (inside) WHERE inside >= 16384
), type_version AS (
    SELECT root AS atttypid, md5(string_agg(concat(
        ARRAY(SELECT xmin FROM pg_enum WHERE enumtypid = t.oid ORDER BY pg_enum.oid),
        ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0 ORDER BY attnum)
    ), '' ORDER BY t.oid)) AS type_version FROM part JOIN pg_type t USING (oid) GROUP BY root
), columns AS (
    SELECT attrelid AS oid, json_agg(json_build_array(
        attnum, attname, atttypid::int8, atttypmod, attgenerated <> '', version, coalesce(type_version, ''),
        has_column_privilege(attrelid, attnum, 'SELECT') IS NOT FALSE
    ) ORDER BY attnum) AS columns FROM attribute LEFT JOIN type_version USING (atttypid) GROUP BY attrelid
), indexes AS (
    SELECT indrelid AS oid, json_agg(json_build_array(
        coalesce((SELECT min(oid::int8) FROM pg_constraint WHERE conrelid = indrelid AND conindid = indexrelid
            AND contype IN ('p', 'u')), indexrelid::int8),
        (SELECT relname FROM pg_class WHERE oid = indexrelid), indisprimary, indisreplident, indimmediate,
        indisvalid, not_null, names
    ) ORDER BY indexrelid) AS indexes FROM wanted JOIN pg_index ON indrelid = wanted.oid, LATERAL (
        SELECT bool_and(attnotnull) AS not_null, json_agg(attname ORDER BY place) AS names
        FROM unnest(indkey::int2[]) WITH ORDINALITY k (number, place)
        JOIN pg_attribute ON (attrelid, attnum) = (indrelid, number) WHERE place <= indnkeyatts
    ) key WHERE indisunique AND indpred IS NULL AND indexprs IS NULL GROUP BY indrelid
), result (body) AS MATERIALIZED (SELECT json_build_array(
    quote_ident(current_user), has_database_privilege(current_database(), 'CREATE'),
    ARRAY(SELECT json_build_array(
        c.oid::int8, nspname, relname, relkind, relpersistence, relreplident, relispartition,
        relfilenode::int8, pg_get_userbyid(relowner), pg_has_role(relowner, 'USAGE'),
        has_schema_privilege(n.oid, 'USAGE') IS NOT FALSE, has_table_privilege(c.oid, 'SELECT') IS NOT FALSE,
        row_security_active(c.oid), coalesce(columns, '[]'), coalesce(indexes, '[]'),
        (SELECT coalesce(json_object_agg(inhparent, xmin::text ORDER BY inhseqno), '{}') FROM pg_inherits
            WHERE inhrelid = c.oid)
    ) FROM wanted JOIN pg_class c USING (oid) LEFT JOIN columns USING (oid) LEFT JOIN indexes USING (oid)
    JOIN pg_namespace n ON n.oid = relnamespace WHERE relpersistence <> 't' ORDER BY c.oid),
    ARRAY(SELECT json_build_array(
        pubname, p.oid::int8, xmin::text, pubowner::int8, pg_has_role(pubowner, 'USAGE'),
        array_to_string(ARRAY[CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
            CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END], ', '),
        pubviaroot,
        (SELECT coalesce(json_object_agg(prrelid, CASE WHEN to_jsonb(r) ->> 'prqual' IS NULL
            AND to_jsonb(r) ->> 'prattrs' IS NULL THEN r.oid || ':' || r.xmin ELSE '' END ORDER BY prrelid),
            '{}') FROM pg_publication_rel r WHERE prpubid = p.oid
            AND (%(members)s OR prrelid = ANY (%(oids)s::oid[])))
    ) FROM pg_publication p WHERE pubname = ANY (%(publications)s::name[]) ORDER BY pubname)
)::text)
SELECT pg_current_snapshot()::text, digest, CASE WHEN digest <> %(known)s THEN body END
FROM result, encode(sha256(textsend(body)), 'hex') digest
"""


class Attribute(msgspec.Struct, frozen=True, array_like=True):
    """A column, from pg_attribute.

    `version` is the transaction that last altered the column. `type_version` is a hash that changes when an
    enum or a composite type within the column's type is altered.
    """

    number: int
    name: str
    type_oid: int
    modifier: int
    is_generated: bool
    version: int
    type_version: str
    may_read: bool


class Index(msgspec.Struct, frozen=True, array_like=True):
    """A unique index on plain columns. `oid` is that of its constraint, if it has one."""

    oid: int
    name: str
    is_primary: bool
    is_identity: bool
    is_immediate: bool
    is_valid: bool
    is_not_null: bool
    columns: tuple[str, ...]


class Definition(msgspec.Struct, frozen=True, array_like=True):
    """A table or partition, with the current role's privileges on it.

    `parents` maps each parent's OID to the transaction that attached this table.
    """

    oid: int
    schema: str
    name: str
    kind: str
    persistence: str
    identity: str
    is_partition: bool
    file: int
    owner: str
    is_owned: bool
    may_use_schema: bool
    may_read: bool
    has_row_security: bool
    attributes: tuple[Attribute, ...]
    indexes: tuple[Index, ...]
    parents: dict[int, str]

    @property
    def sql_name(self) -> str:
        return f"{identifier(self.schema)}.{identifier(self.name)}"

    @property
    def key(self) -> Index | None:
        """The replica identity index, or else the primary key."""
        found = [each for each in self.indexes if each.is_identity or each.is_primary]
        return max(found, key=lambda each: each.is_identity, default=None)


class Publication(msgspec.Struct, frozen=True, array_like=True):
    """A publication, from pg_publication.

    `members` maps each table's OID to the "oid:xmin" of its row in pg_publication_rel, or to "" if the table
    has a row filter or a column list.
    """

    name: str
    oid: int
    version: str
    owner: int
    is_owned: bool
    operations: str
    is_via_root: bool
    members: dict[int, str]


class Scope(NamedTuple):
    """Selects the tables whose definitions are read from PostgreSQL's catalogue, with their descendants.

    If `members` is true, all tables in `publications` are selected too.
    For partitions, only the columns that are excluded from replication are read. `excluded` lists such
    columns by name, and `columns` lists them as `oid * 2048 + attnum`.
    """

    oids: Collection[int] = ()
    names: Collection[str] = ()
    schemas: Collection[str] = ()
    excluded: Collection[str] = ()
    publications: Collection[str] = ()
    members: bool = False
    columns: Collection[int] = ()


def scope_of(settings: Settings) -> Scope:
    """The filter for reading PostgreSQL's catalogue: all tables, schemas and publications in `settings`."""
    entries = settings.tables.values()
    return Scope(
        {oid for each in entries for oid in (each.oid, *each.former_oids)},
        {name for each in entries for name in each.names},
        settings.schemas,
        {name for each in entries for name in each.excluded},
        (settings.slot, settings.inserts_publication),
        members=True,
        columns=[
            oid * 2048 + number
            for each in entries
            if each.shape
            for oid, partition in each.shape.partitions.items()
            for number in partition.excluded
        ],
    )


@dataclass(frozen=True)
class Catalogue:
    """The tables and publications of a `Scope` at one moment.

    `snapshot` is the text of pg_current_snapshot(). `digest` is a hash of the definitions that were read.
    """

    snapshot: str
    digest: str
    role: str
    may_create: bool
    tables: dict[int, Definition]
    publications: dict[str, Publication]
    derived_types: Mapping[int, Derived]
    encoding: str
    server_version: int

    @cached_property
    def by_name(self) -> dict[str, Definition]:
        return {each.sql_name: each for each in self.tables.values()}

    @cached_property
    def _children(self) -> dict[int, list[Definition]]:
        found = defaultdict(list)
        for each in self.tables.values():
            for parent in each.parents:
                found[parent].append(each)
        return found

    def descendants(self, oid: int) -> Iterator[Definition]:
        """The partitions of a table, or the tables that inherit from it, at all levels."""
        for child in self._children.get(oid, ()):
            yield child
            yield from self.descendants(child.oid)

    def partitions(self, oid: int) -> list[Definition]:
        return [each for each in self.descendants(oid) if each.is_partition]

    def sees(self, xid: int) -> bool:
        """Whether committed transaction `xid` was visible when this catalogue was read.

        The replication stream can deliver a transaction before queries see it.
        """
        _, end, running = self.snapshot.split(":")
        is_earlier = 0 < (int(end) - xid) % _XIDS < _XIDS // 2
        return is_earlier and all(int(each) % _XIDS != xid for each in running.split(",") if each)

    def table(self, followed: Followed) -> Table:
        """Describe the columns and key of a followed table, whose OID must be in this catalogue."""
        found = self.tables[followed.oid]
        columns = tuple(
            Column(each.name, each.type_oid, each.modifier)
            for each in found.attributes
            if not each.is_generated and each.name not in followed.excluded
        )
        index = None if followed.is_insert_only else found.key
        key = index.columns if index else ()
        if followed.is_insert_only:  # Later columns must not change the keys.
            first = {
                each.name for each in found.attributes if followed.shape and each.number in followed.shape.key
            }
            key = tuple(each.name for each in columns if each.name in first) or tuple(
                each.name for each in columns
            )
        return Table(
            oid=found.oid,
            schema=found.schema,
            name=found.name,
            is_partitioned=found.kind == "p",
            identity=found.identity,
            key=key,
            is_key_deferrable=index is not None and not index.is_immediate,
            columns=columns,
            generated=frozenset(each.name for each in found.attributes if each.is_generated),
            excluded=frozenset(followed.excluded),
            derived_types=self.derived_types,
            encoding=self.encoding,
            type_map=followed.type_map,
            is_insert_only=followed.is_insert_only,
        )

    def shape(self, table: Table) -> Shape:
        """The table's `Shape`, which is saved to detect later schema changes."""
        found = self.tables[table.oid]
        attributes = {each.name: each for each in found.attributes}
        columns = {}
        for column, (field, _) in table.fields.items():
            each = attributes[column]
            type_hash = _hash_of((each.type_oid, each.modifier, each.type_version))
            columns[field] = ColumnShape(each.number, type_hash, each.version)
        versions, partitions = {table.oid: ""}, {}
        for partition in self.partitions(table.oid):
            ((parent, attached),) = partition.parents.items()
            versions[partition.oid] = version = _hash_of((versions[parent], attached))
            excluded = tuple(each.number for each in partition.attributes if each.name in table.excluded)
            partitions[partition.oid] = PartitionShape(excluded, partition.file, version)
        key_oid = found.key.oid if found.key and not table.is_insert_only else 0
        key = tuple(attributes[each].number for each in table.key)
        hidden = {each.number: each.version for each in found.attributes if each.name in table.excluded}
        return Shape(columns, partitions, key, key_oid, found.file, hidden)


_decode = msgspec.json.Decoder(tuple[str, bool, list[Definition], list[Publication]]).decode


def read_catalogue(connection: Connection, scope: Scope, known: Catalogue | None = None) -> Catalogue:
    """Read the tables in `scope`. The server omits the definitions if they equal `known`."""
    parameters = {name: each if isinstance(each, bool) else [*each] for name, each in scope._asdict().items()}
    with connection.cursor() as cursor:
        cursor.execute(_CATALOGUE, {**parameters, "known": known.digest if known else ""})
        ((snapshot, digest, body),) = cursor.fetchall()
    if known is not None and body is None:
        return replace(known, snapshot=snapshot)
    role, may_create, tables, publications = _decode(body)
    types = {Column("", each.type_oid, -1) for table in tables for each in table.attributes}
    return Catalogue(
        snapshot,
        digest,
        role,
        may_create,
        {each.oid: each for each in tables},
        {each.name: each for each in publications},
        derived_types(connection, [*types]),
        codec_of(connection),
        connection.server_version,
    )


def _hash_of(facts: object) -> str:
    return sha256(ascii(facts).encode()).hexdigest()[:8]
