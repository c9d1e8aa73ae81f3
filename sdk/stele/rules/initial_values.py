"""Initial values: what a column of PostgreSQL's dialect holds in a document that lacks its member.

`ADD COLUMN … DEFAULT` stores the value in the table's entry, and rewrites no row. The dialect, indexes and
constraints see filled documents. PartiQL, HTTP and proofs see stored ones, and PartiQL refuses to read such a
column by name in a document that lacks it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from stele.rules.declaration import Declaration, folded, quoted
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.errors import RuleBroken
from stele.rules.sql import Sql
from stele.rules.sql_fields import split_sql_types, with_sql_types

STORE_INITIAL = "store that value first, with UPDATE table SET column = column in PostgreSQL's dialect"


@lru_cache(DECLARATIONS_CACHED)
def initial_values(sql: Sql | None) -> Mapping[str, Any]:
    """The initial values in their stored form, by the columns' stored names. Raises RuleBroken."""
    columns = [] if sql is None else [each for each in sql.columns if each.initial]
    try:
        return {each.name: msgspec.json.decode(each.initial) for each in columns}
    except (msgspec.DecodeError, RecursionError):
        raise RuleBroken("malformed", "an initial value is not JSON") from None


Unseen = frozenset[tuple[str, str]]
"""Names under which PartiQL may miss a column's value, each with the column's stored name."""


class WithUnseen(Declaration, frozen=True):
    """A declaration for PartiQL's plans. It is never stored."""

    unseen: Unseen = frozenset()


def with_unseen(declaration: Declaration | None, sql: Sql | None) -> Declaration | None:
    """Add the columns with initial values, and the labels that name no declared field."""
    if declaration is None or sql is None:
        return declaration
    stored = {folded(each.name) for each in declaration.fields}
    unseen = {
        (each.label, each.name) for each in sql.columns if each.label and folded(each.label) not in stored
    }
    unseen |= {(each, each) for each in initial_values(sql)}
    return WithUnseen(**asdict(declaration), unseen=frozenset(unseen)) if unseen else declaration


def filled(sql: Sql | None, payload: bytes) -> bytes:
    """A stored document with the initial values of the columns that it lacks, for decoding only.

    The values come first, and decoders keep the last of two members with one name.
    """
    if sql is None or not (start := _start(sql)):
        return payload
    return start + (b"}" if payload == b"{}" else b"," + payload[1:])


@lru_cache(DECLARATIONS_CACHED)
def _start(sql: Sql) -> bytes:
    return msgspec.json.encode(values)[:-1] if (values := initial_values(sql)) else b""


def initials_among(sql: Sql | None, names: Iterable[str]) -> dict[str, Any]:
    """The initial values of the columns with these names, in any case."""
    if not (values := initial_values(sql)):
        return {}
    wanted = {*map(folded, names)}
    return {name: value for name, value in values.items() if folded(name) in wanted}


@lru_cache(DECLARATIONS_CACHED)
def with_not_nulls(declaration: Declaration, sql: Sql | None) -> Declaration:
    """The declaration that filled documents obey, with the types in `sql`. It is never stored.

    Planners of all releases take a declared NOT NULL to mean that each document has the member.
    """
    declaration = with_sql_types(declaration, sql)
    names = set() if sql is None else {each.name for each in sql.columns if each.not_null}
    fields = [replace(each, not_null=True) if each.name in names else each for each in declaration.fields]
    return replace(declaration, fields=tuple(fields)) if names else declaration


def split_not_nulls(declaration: Declaration, sql: Sql) -> tuple[Declaration, Sql]:
    """The inverse of `with_not_nulls`: move types, and NOT NULL beside initial values, to `sql`."""
    declaration, sql = split_sql_types(declaration, sql)
    names = initial_values(sql)
    for each in declaration.fields:
        if each.name in names:
            sql = sql.with_column(each.name, not_null=each.not_null)
    fields = [replace(each, not_null=False) if each.name in names else each for each in declaration.fields]
    return replace(declaration, fields=tuple(fields)), sql


def check_initials(declaration: Declaration | None, sql: Sql | None) -> None:
    """Raise RuleBroken unless each initial value belongs to a declared field that documents may lack."""
    fields, values = {each.name: each for each in (declaration or Declaration()).fields}, initial_values(sql)
    for each in () if sql is None else sql.columns:
        if not (each.initial or each.not_null):
            continue
        if values.get(each.name) is None or each.name not in fields:
            raise RuleBroken("malformed", f"column {quoted(each.name)} lacks its field or its initial value")
        if fields[each.name].not_null:
            fact = f"documents may lack field {quoted(each.name)}, because it has an initial value"
            advice = "use SET NOT NULL in PostgreSQL's dialect, and a unique index instead of a primary key"
            raise RuleBroken("rule-refused", fact, advice)
