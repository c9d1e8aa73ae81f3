"""CREATE, ALTER and DROP TYPE, for enums. The functions raise Invalid.

A ledger's types are in the entry of one empty table, so transactions, exports and backups treat them as any
definition. Each column has a copy of its type, which changes in the same transaction.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from zlib import crc32

from msgspec.structs import replace

from stele.query.postgres.enums import ENUM_OIDS, enums_in, known, oid_of
from stele.query.postgres.identity_parser import SERIALS
from stele.query.postgres.long_names import NAME_SIZE_BYTES_MAX
from stele.query.postgres.relations import Tables
from stele.query.postgres.schema_steps import ChangeTypes, Redeclare, Step
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, LIMIT_EXCEEDED, NOT_SUPPORTED, Invalid
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.token_reader import TokenReader
from stele.query.postgres.types import OIDS
from stele.query.syntax.schema import CreateTable, DropTable, Table
from stele.rules.declaration import Enum
from stele.rules.labels import table_labelled
from stele.rules.sql import TYPES_TABLE, Sql

LABELS_MAX = 10_000
"""The limit for all types of a ledger together, in which each type counts as one more label."""

_REPLACING = (
    "rename the type, create a new one, convert each column with ALTER COLUMN … TYPE … USING, "
    "and drop the old type"
)


def create_type(reader: TokenReader, tables: Tables) -> list[Step]:
    name = reader.table_name()
    if not reader.take_all("AS", "ENUM"):
        raise reader.unsupported("a type other than an enum")
    labels = () if reader.take_all("(", ")") else reader.enclosed(lambda: _label(reader))
    reader.finish()
    _check_free(tables, name)
    if len({*labels}) < len(labels):
        raise Invalid("23505", f'enum "{name.text}" has a label twice', name.at)
    # A hash gives a type the same OID in each ledger that the same migrations have built.
    taken, places = _enums(tables), count(crc32("\0".join([name.text, *labels]).encode()))
    oid = next(oid for place in places if (oid := ENUM_OIDS[place % len(ENUM_OIDS)]) not in taken)
    return _steps(tables, {oid: Enum(oid, name.text, labels)})


def alter_type(reader: TokenReader, tables: Tables) -> list[Step]:
    old = _named(reader.table_name())
    if reader.take_all("RENAME", "TO"):
        _check_free(tables, name := reader.name())
        return _steps(tables, {old.oid: replace(old, name=name.text)})
    if reader.take_all("RENAME", "VALUE"):
        raise reader.unsupported("RENAME VALUE", 0, _REPLACING)
    if not reader.take_all("ADD", "VALUE"):
        raise reader.unsupported("this change of a type")
    is_optional, label = reader.take_all("IF", "NOT", "EXISTS"), _label(reader)
    side = reader.take("BEFORE", "AFTER")
    neighbour = _label(reader) if side else ""
    if label in old.labels:
        if is_optional:
            return []
        raise Invalid("42710", f'enum label "{label}" already exists')
    if side and neighbour not in old.labels:
        raise Invalid(INVALID_ARGUMENT, f'"{neighbour}" is not an existing enum label')
    place = old.labels.index(neighbour) + (side.word == "AFTER") if side else len(old.labels)
    return _steps(tables, {old.oid: replace(old, labels=(*old.labels[:place], label, *old.labels[place:]))})


def drop_types(reader: TokenReader, tables: Tables) -> list[Step]:
    is_optional, names = reader.take_all("IF", "EXISTS"), reader.listed(reader.table_name)
    cascades = not reader.take("RESTRICT") and reader.take("CASCADE")
    dropped = dict.fromkeys([_named(each).oid for each in names if known(each.text) or not is_optional])
    for table in tables.values():
        for each in table.sql.columns:
            if isinstance(each.type, Enum) and each.type.oid in dropped:
                user = f"column {each.label or each.name} of table {table.label}"
                message = f"cannot drop type {each.type} because {user} depends on it: drop the column first"
                raise Invalid(NOT_SUPPORTED if cascades else "2BP01", message)
    return _steps(tables, dropped) if dropped else []


def _label(reader: TokenReader) -> str:
    if reader.token.kind != "text":
        raise reader.wrong()
    if len(reader.token.value.encode()) > NAME_SIZE_BYTES_MAX:
        raise reader.error("42602", f"the label of an enum has at most {NAME_SIZE_BYTES_MAX} bytes")
    return reader.advance().value


def _enums(tables: Tables) -> dict[int, Enum]:
    return {each.oid: each for each in enums_in([table.sql for table in tables.values()])}


def _named(name: Identifier) -> Enum:
    if (found := known(name.text)) is None:
        raise Invalid("42704", f'type "{name.text}" does not exist', name.at)
    return found


def _check_free(tables: Tables, name: Identifier) -> None:
    if name.text in OIDS or name.text in SERIALS or oid_of(name.text):
        raise Invalid(NOT_SUPPORTED, f'the name "{name.text}" is reserved for types: choose another', name.at)
    if known(name.text) or table_labelled(tables.values(), name.text):
        raise Invalid("42710", f'type "{name.text}" already exists', name.at)


def _steps(tables: Tables, changes: Mapping[int, Enum | None]) -> list[Step]:
    """The steps that put types in place of those with their OIDs. None drops a type."""
    steps = [ChangeTypes(), _listing(tables, [*filter(None, {**_enums(tables), **changes}.values())])]
    for table in tables.values():
        sql = table.sql
        for each in sql.columns:
            if isinstance(each.type, Enum) and each.type.oid in changes:
                sql = sql.with_column(each.name, type=changes[each.type.oid])
        if sql != table.sql:
            steps.append(_with_sql(table, sql))
    return steps


def _listing(tables: Tables, enums: Sequence[Enum]) -> Step:
    """The step that stores the list of all types. The table exists only while there is a type."""
    if sum(1 + len(each.labels) for each in enums) > LABELS_MAX:
        raise Invalid(LIMIT_EXCEEDED, f"a ledger has at most {LABELS_MAX} enums and labels: use a table")
    table = tables.get(TYPES_TABLE)
    if table is None or not table.sql.enums:
        return CreateTable(TYPES_TABLE, sql=Sql(enums=tuple(enums)))
    return _with_sql(table, replace(table.sql, enums=tuple(enums))) if enums else DropTable(TYPES_TABLE)


def _with_sql(table: Table, sql: Sql) -> Step:
    declared = table.declaration
    return Redeclare(table.name, declared, declared, None, sql=sql, replaced_sql=table.entry.sql, widens=True)
