"""Typed expressions in DuckDB's SQL: constants, casts and text forms."""

# ruff: noqa: S608 (the parts are translated expressions, in which `quoted` wrote every text)

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from stele.gateway.catalogue.messages import NOT_SUPPORTED, CatalogueError
from stele.gateway.catalogue.rows import SCHEMAS, Rows
from stele.gateway.catalogue.system_types import (
    INTEGERS,
    NUMBERS,
    REFERENCES,
    STRINGS,
    TYPES,
    VECTORS,
    element_of,
    format_type,
    stored_as,
)
from stele.query.errors import QueryError
from stele.query.postgres import arrays
from stele.query.postgres.columns import type_of
from stele.query.postgres.expression_parser import ExpressionParser
from stele.query.postgres.names import name_parts
from stele.query.postgres.sqlstates import Failed

UNKNOWN = "unknown"
_BOOLEANS = dict.fromkeys(("t", "true", "y", "yes", "on", "1"), "true")
_BOOLEANS |= dict.fromkeys(("f", "false", "n", "no", "off", "0"), "false")
TYPE_SPELLINGS = {name: name for name in TYPES} | {format_type(name): name for name in TYPES}
TYPE_SPELLINGS |= {f"{name}[]": f"_{name}" for name in TYPES if f"_{name}" in TYPES}
TYPE_SPELLINGS |= {
    "int": "int4",
    "int[]": "_int4",
    "decimal": "numeric",
    "char": "bpchar",
    "char[]": "_bpchar",
}
TYPE_SPELLINGS |= {f'"{name}"': name for name in TYPES}
TYPE_SPELLINGS |= {f'"{name}"[]': f"_{name}" for name in TYPES if f"_{name}" in TYPES}


class Value(NamedTuple):
    """An expression in DuckDB's SQL, with its PostgreSQL type.

    `text` is the value of a string constant. `settle` is a callback that records a parameter's inferred type.
    """

    sql: str
    type: str
    text: str | None = None
    settle: Callable[[str], None] | None = None

    @property
    def is_constant(self) -> bool:
        return self.text is not None or self.type == UNKNOWN


def unsupported(what: str) -> CatalogueError:
    return CatalogueError(NOT_SUPPORTED, f"{what} is not supported in a query of the system catalogue")


def quoted(text: str) -> str:
    if "\0" in text:
        raise CatalogueError("22021", "a text cannot contain the character 0x00")
    return "'" + text.replace("'", "''") + "'"


def untyped(text: str | None) -> Value:
    return Value("NULL" if text is None else quoted(text), UNKNOWN, text)


def lookup(function: str, oid: str, number: str = "0") -> str:
    """A SQL subquery for the precomputed result of a catalogue function on object `oid`; NULL if none."""
    return f"(SELECT text FROM texts WHERE function = '{function}' AND oid = {oid} AND number = {number})"


def type_named(text: str) -> str | None:
    text = re.sub(r'^((?i:pg_catalog)|"pg_catalog")\s*\.\s*', "", text.strip())
    return TYPE_SPELLINGS.get(text if '"' in text else text.lower())


def oid_named(rows: Rows, kind: str, text: str) -> int | None:
    """The OID of a relation, type, schema or role."""
    if kind == "regtype":
        found = type_named(re.sub(r"\([\d, ]+\)", "", text)) or _type_of_dialect(text)
        oids = {each: key[1] for key, each in rows.texts.items() if key[0] == "regtype spelling"}
        return oids.get(text if '"' in text else text.lower()) if found is None else TYPES[found].oid
    match kind, name_parts(text):
        case "regclass", (name,):
            places = [(schema, name) for schema in ("pg_catalog", *rows.contents.schemas)]
            return next((rows.relations[each] for each in places if each in rows.relations), None)
        case "regclass", (schema, name) | (rows.contents.database, schema, name):
            return rows.relations.get((schema, name))
        case "regnamespace", (name,):
            return SCHEMAS.get(name)
        case "regrole", (rows.contents.user,):
            return int(rows.of["pg_roles"][0]["oid"])
    return None


def _type_of_dialect(text: str) -> str | None:
    """The type for another spelling that statements take, such as `float(24)` or `decimal[]`."""
    try:
        parser = ExpressionParser(text)
        found = type_of(parser.type_name()).name
    except QueryError:
        return None
    return found if parser.token.kind == "end" and found in TYPES else None


def _function_named(rows: Rows, kind: str, text: str) -> int:
    """The OID of a regproc or a regprocedure. Raises CatalogueError."""
    name, opening, rest = text.strip().lower().removeprefix("pg_catalog.").partition("(")
    types = [format_type(type_named(each) or UNKNOWN) for each in rest.removesuffix(")").split(",")]
    wanted = f"{name.strip()}({','.join(types)})" if opening else name
    for each in rows.of["pg_proc"]:
        if rows.texts[kind, each["oid"], 0] == wanted:
            return int(each["oid"])
    raise unsupported(f"the {kind} {text}")


def common_type(values: Sequence[Value]) -> str:
    """The type to which all values are converted, as in a comparison, CASE or UNION."""
    kinds = list(dict.fromkeys(each.type for each in values if each.type != UNKNOWN))
    if len(kinds) < 2:
        return kinds[0] if kinds else "text"
    if all(each in NUMBERS for each in kinds):
        return max(kinds, key=NUMBERS.index)
    if set(kinds) == {"char", "bpchar"}:
        return "text"
    if all(each in STRINGS for each in kinds):
        return next((each for each in kinds if TYPES[each].category == "S"), "text")
    raise CatalogueError("42804", f"the types {' and '.join(kinds)} cannot be matched")


def as_character(text: str) -> Value:
    """A text as `character`. Without padding, that type behaves like `text`."""
    refusal = "error('a value of the type character cannot be blank or padded')"
    return Value(f"CASE WHEN {text} = '' OR suffix({text}, ' ') THEN {refusal} ELSE {text} END", "bpchar")


def converted(rows: Rows, value: Value, kind: str, *, explicit: bool = False) -> Value:
    """The value as another type. Raises CatalogueError."""
    source, sql, stored = value.type, value.sql, stored_as(kind)
    if source == kind:
        return value
    if stored is None:
        raise unsupported(f"the type {kind}")
    if kind == "bpchar":
        text = converted(rows, value._replace(settle=None), "text", explicit=explicit)
        if value.settle is not None:
            value.settle(kind)
        return as_character(text.sql)
    if source == UNKNOWN or (explicit and value.text is not None):
        if value.settle is not None:
            value.settle(kind)
        sql = "NULL" if value.text is None else _constant(rows, value.text, kind)
        return Value(f"CAST({sql} AS {stored})", kind, value.text if kind in STRINGS[-3:] else None)
    if source in STRINGS and kind in STRINGS:
        return Value(f"left({sql}, 1)", kind) if explicit and kind == "char" else Value(sql, kind, value.text)
    if explicit and source in REFERENCES and kind in ("name", "varchar", "text"):
        return Value(
            f"coalesce({lookup(source, sql)}, CASE {sql} WHEN 0 THEN '-' ELSE {sql}::VARCHAR END)", kind
        )
    if explicit and source in STRINGS and kind in REFERENCES:
        names = f"'{kind}', '{kind} spelling'"
        # Names without quotes are folded, and a type's modifier does not change its OID.
        plain = """trim(CASE WHEN regexp_matches(x, '"|[^ -~]') THEN x ELSE lower(x) END)"""
        plain = f"regexp_replace({plain}, '[(][0-9, ]+[)]', '')" if kind == "regtype" else plain
        plain = f"list_transform([{sql}], lambda x: {plain})[1]"  # Each copy of a subquery costs memory.
        known = f"SELECT text, min(oid) AS oid FROM texts WHERE function IN ({names}) GROUP BY text"
        # Nested correlated subqueries would exceed the memory limit.
        found = f"(SELECT map(list(text), list(oid)) FROM ({known}))[{plain}]"
        return Value(f"coalesce({found}, CASE WHEN {sql} IS NOT NULL THEN error('unknown {kind}') END)", kind)
    is_plain = (source in INTEGERS and kind in NUMBERS) or (source, kind) == ("float4", "float8")
    is_plain |= explicit and source in INTEGERS and kind in ("name", "varchar", "text")
    is_plain |= explicit and source == "bool" and kind in ("int4", "varchar", "text")
    is_plain |= explicit and (source, kind) == ("float4", "int8")
    if is_plain:
        return Value(f"CAST({sql} AS {stored})", kind)
    if explicit and source in STRINGS[-3:] and kind in INTEGERS:  # DuckDB would round a fraction.
        is_other = f"NOT regexp_full_match({sql}, ' *[+-]?[0-9]+ *')"
        return Value(f"CAST(if({is_other}, error('a text is not an integer'), {sql}) AS {stored})", kind)
    if explicit and source in VECTORS and kind in ("varchar", "text"):
        return Value(f"array_to_string({sql}, ' ')", kind)
    if explicit and source in VECTORS and kind == f"_{VECTORS[source]}":
        return value  # Its subscripts still start at 0.
    if explicit and (source, kind) == ("oidvector", "_regtype"):
        refusal = "error('an array of types cannot start at the subscript 0')"
        return Value(f"CASE WHEN len({sql}) > 0 THEN {refusal} ELSE {sql} END", kind)
    if explicit and source in ("_oid", "_regtype") and kind == "oidvector":
        return Value(sql, kind)
    if explicit and (source, kind) == ("_regtype", "_text"):
        names = ", ".join(f"{each.oid}: {quoted(format_type(name))}" for name, each in TYPES.items())
        name = f"coalesce(MAP {{0: '-', {names}}}[x], x::VARCHAR)"
        return Value(f"list_transform({sql}, lambda x: {name})", kind)
    if (
        explicit
        and source[0] == kind[0] == "_"
        and stored_as(source) == stored
        and source[1:] not in REFERENCES
    ):
        return Value(sql, kind)
    raise unsupported(f"a conversion from {source} to {kind}")


def constant_text(rows: Rows, function: str, value: Value) -> str | None:
    """The text of an argument that must be a constant or a parameter. Raises CatalogueError."""
    if not value.is_constant and not value.sql.startswith("CAST(NULL "):
        raise unsupported(f"{function} of anything but a constant")
    return converted(rows, value, "text").text


def _constant(rows: Rows, text: str, kind: str) -> str:
    element, bare = element_of(kind), text.strip()
    if kind in STRINGS:
        return quoted(text[:1] if kind == "char" else text)
    if kind in INTEGERS and re.fullmatch(r"[+-]?[0-9]{1,19}", bare):
        return bare
    if kind in ("regproc", "regprocedure"):
        return "0" if bare == "-" else str(_function_named(rows, kind, text))
    if kind in REFERENCES:
        if (oid := oid_named(rows, kind, text)) is not None:
            return str(oid)
        if kind == "regclass":
            raise CatalogueError("42P01", f'relation "{text}" does not exist')
        raise CatalogueError("42704", f'{kind[3:]} "{text}" does not exist')
    if kind == "bool" and bare.lower() in _BOOLEANS:
        return _BOOLEANS[bare.lower()]
    if kind in VECTORS:
        return f"[{', '.join(_constant(rows, each, VECTORS[kind]) for each in text.split())}]"
    if element is not None:
        try:
            items = [
                "NULL" if each is None else _constant(rows, each, element) for each in arrays.elements(text)
            ]
        except Failed as error:
            raise CatalogueError(error.sqlstate, str(error)) from None
        return f"[{', '.join(items)}]"
    if kind not in (*INTEGERS, "bool"):
        raise unsupported(f"a constant of type {kind}")
    raise CatalogueError("22P02", f'invalid input syntax for type {format_type(kind)}: "{text}"')


def text_form(rows: Rows, value: Any, kind: str) -> str:
    """PostgreSQL's output for a result of DuckDB that is not null."""
    if kind in VECTORS:
        return " ".join(map(str, value))
    if kind[0] == "_":
        return arrays.literal(None if each is None else text_form(rows, each, kind[1:]) for each in value)
    if kind in REFERENCES:
        return rows.texts.get((kind, value, 0), str(value or "-"))
    if kind == "bool":
        return "t" if value else "f"
    return f"{value:g}" if isinstance(value, float) else str(value)
