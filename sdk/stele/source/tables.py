"""A table of PostgreSQL as its catalogue describes it, with its names and declaration in a ledger."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from hashlib import sha256

import msgspec
from psycopg2.extensions import connection as Connection

from stele.common.errors import InputError
from stele.format.errors import InvalidName
from stele.format.names import check_table_name
from stele.rules.declaration import FIELDS_MAX, ION, Declaration, Field, folded
from stele.rules.declaration import UNFIT as UNFIT
from stele.source.pgoutput import Column
from stele.source.values import TYPE_MAP, Derived, ValueType, value_type

_RESERVED_PREFIXES = ("_stele", "_index_roots", "_postgres", "_source")
_is_word = re.compile("[A-Za-z0-9]+(?:_[A-Za-z0-9]+)*").fullmatch

_DERIVED_TYPES = """
WITH RECURSIVE step (oid, base, modifier, is_array) AS NOT MATERIALIZED (
    SELECT t.oid, CASE t.typtype WHEN 'e' THEN 'anyenum'::regtype::oid WHEN 'c' THEN 'record'::regtype::oid
        ELSE coalesce(e.oid, t.typbasetype) END, t.typtypmod, e.oid IS NOT NULL
    FROM pg_type t
    LEFT JOIN pg_type e ON e.oid = t.typelem AND e.typarray = t.oid AND e.typdelim = ','
    WHERE t.typtype IN ('c', 'd', 'e') OR e.oid IS NOT NULL
), found AS (
    SELECT * FROM step WHERE oid = ANY (%s::oid[])
    UNION SELECT step.* FROM step JOIN found ON step.oid = found.base
) SELECT * FROM found
"""


class UnfitTable(InputError):
    """A table does not exist, or cannot be followed as it is."""

    code = "unfit-table"


@dataclass(frozen=True)
class Table:
    """An ordinary PostgreSQL table, or the root of a partitioned table.

    `columns` omits the `generated` and `excluded` ones. `key` has the columns of the replica identity index,
    or else of the primary key. `identity` is `relreplident`. `type_map` is the version of the mapping from
    PostgreSQL's types to stored values. If `is_insert_only`, the key consists of the table's original
    columns, without those added later, and several rows may share a key.
    """

    oid: int
    schema: str
    name: str
    is_partitioned: bool
    identity: str
    key: tuple[str, ...]
    is_key_deferrable: bool
    columns: tuple[Column, ...]
    generated: frozenset[str]
    excluded: frozenset[str]
    derived_types: Mapping[int, Derived]
    encoding: str
    type_map: int = TYPE_MAP
    is_insert_only: bool = False

    @property
    def sql_name(self) -> str:
        """The quoted name with its schema."""
        return f"{identifier(self.schema)}.{identifier(self.name)}"

    @cached_property
    def fields(self) -> dict[str, tuple[str, ValueType]]:
        """Map each column name to the (name, type) of the document field that stores the column."""
        taken, found = {ION, UNFIT}, {}
        for column in self.columns:
            name = column.name
            while folded(name) in taken:
                name += f"_{_short_hash(name)}"
            taken.add(folded(name))
            kind = value_type(column.type_oid, column.modifier, self.derived_types, self.type_map)
            found[column.name] = name, kind
        return found

    @cached_property
    def declaration(self) -> Declaration:
        """The ledger table's declaration: nullable fields up to FIELDS_MAX, and no primary key."""
        fields: list[Field] = []
        count = 0
        for name, kind in self.fields.values():
            count += 1 if kind.field.items is None else 2
            if count <= FIELDS_MAX:
                fields.append(msgspec.structs.replace(kind.field, name=name))
        return Declaration(tuple(fields))

    def check_key(self) -> None:
        """Raise UnfitTable unless the table has a non-deferrable key whose columns are all replicated."""
        shown = f"table {self.schema}.{self.name}"
        if not self.key:
            raise UnfitTable(f"{shown} has no primary key or replica identity index: add one")
        if self.is_key_deferrable:
            raise UnfitTable(f"the key of {shown} is deferrable, so two rows can share it: make it immediate")
        for name in self.key:
            if name in self.excluded:
                raise UnfitTable(f"column {name} is in the key of {shown}, and cannot be excluded")
            if name not in self.fields:
                raise UnfitTable(f"column {name} in the key of {shown} is generated or new: use another key")

    def with_columns(self, connection: Connection, columns: Sequence[Column]) -> Table:
        """A copy with the columns of a Relation message, which may describe a partition or an older state."""
        places = {each.name: place for place, each in enumerate(self.columns)}
        kept = [
            each for each in columns if each.name not in self.generated and each.name not in self.excluded
        ]
        if all(each.name in places for each in kept):
            kept.sort(key=lambda each: places[each.name])
        return replace(self, columns=tuple(kept), derived_types=derived_types(connection, kept))


def derived_types(connection: Connection, columns: Sequence[Column]) -> dict[int, Derived]:
    """Look up the domains, arrays, enums and composite types that `columns` use, by OID."""
    with connection.cursor() as cursor:
        cursor.execute(_DERIVED_TYPES, ([each.type_oid for each in columns],))
        return {oid: Derived(*rest) for oid, *rest in cursor.fetchall()}


def stele_name(schema: str, name: str) -> str:
    """The name of the ledger table for a PostgreSQL table.

    `public.cars` becomes `cars`, and `shop.cars` becomes `shop__cars`. A name that fits neither form is
    reduced to letters, digits and underscores, and gets a hash as a suffix.
    """
    if schema == "public" and not folded(name).startswith(_RESERVED_PREFIXES):
        try:
            return check_table_name(name)
        except InvalidName:
            pass
    if _is_word(schema) and _is_word(name):
        return f"{schema}__{name}"
    readable = re.sub("[^A-Za-z0-9]+", "_", name if schema == "public" else f"{schema}_{name}").strip("_")
    return f"{readable[:100] or 'table'}_{_short_hash(f'{identifier(schema)}.{identifier(name)}')}"


def identifier(name: str) -> str:
    """A quoted name, for PostgreSQL and for Stele."""
    return '"' + name.replace('"', '""') + '"'


def _short_hash(name: str) -> str:
    return sha256(name.encode(errors="surrogateescape")).hexdigest()[:8]
