"""Declared fields joined with the rules that `sql` keeps for them. Such a declaration is never stored."""

from __future__ import annotations

from functools import lru_cache

from msgspec.structs import asdict, replace

from stele.rules.column_types import plain_field
from stele.rules.declaration import Declaration, Enum, Field, quoted, type_text
from stele.rules.documents import DECLARATIONS_CACHED, rules_of
from stele.rules.errors import RuleBroken
from stele.rules.sql import NO_SQL, Sql


class SqlField(Field, frozen=True):
    """A field, or the elements of an array, with a type of `stele.rules.column_types`."""

    sql_type: str | Enum = ""  # type: ignore[misc]


def sql_field(sql_type: str | Enum) -> Field:
    """The unnamed field of a type that a declaration cannot name."""
    return _typed(plain_field(sql_type), sql_type)


def _typed(field: Field, sql_type: str | Enum) -> Field:
    """Copy a field with another `sql_type`, or without one."""
    if field.items is not None:
        return replace(field, items=_typed(field.items, sql_type))
    members = {name: value for name, value in asdict(field).items() if name in Field.__struct_fields__}
    return SqlField(**members, sql_type=sql_type) if sql_type else Field(**members)


@lru_cache(DECLARATIONS_CACHED)
def with_sql_types(declaration: Declaration, sql: Sql | None) -> Declaration:
    """The declaration that stored documents obey."""
    types = {each.name: each.type for each in (sql or NO_SQL).columns if each.type}
    fields = [_typed(each, types[each.name]) if each.name in types else each for each in declaration.fields]
    return replace(declaration, fields=tuple(fields)) if types else declaration


def split_sql_types(declaration: Declaration, sql: Sql) -> tuple[Declaration, Sql]:
    """The inverse of `with_sql_types`."""
    for each in declaration.fields:
        if (sql_type := (each.items or each).sql_type) != sql.column(each.name).type:
            sql = sql.with_column(each.name, type=sql_type)
    return replace(declaration, fields=tuple([_typed(each, "") for each in declaration.fields])), sql


def check_sql_types(declaration: Declaration | None, sql: Sql | None) -> None:
    """Raise RuleBroken unless each type in `sql` belongs to a declared field that holds its values."""
    fields = {each.name: each.items or each for each in (declaration or Declaration()).fields}
    for each in (sql or NO_SQL).columns:
        if not each.type:
            continue
        wanted, found = plain_field(each.type), fields.get(each.name)
        if found is None or found.mirrors or replace(found, name="", not_null=False, default="") != wanted:
            fact = f"column {quoted(each.name)} has the type {each.type}, so it must stay {type_text(wanted)}"
            raise RuleBroken("rule-refused", fact, "change its type in PostgreSQL's dialect")
        rules_of(with_sql_types(declaration or Declaration(), sql))
