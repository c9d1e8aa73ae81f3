"""Translate PostgreSQL's functions in system catalogue queries to DuckDB's SQL."""

from __future__ import annotations

from collections.abc import Sequence

from stele.gateway.catalogue.messages import CatalogueError
from stele.gateway.catalogue.privileges import PRIVILEGES, has_privilege
from stele.gateway.catalogue.rows import NO_MODIFIER, Rows
from stele.gateway.catalogue.system_types import (
    INTEGERS,
    RECORD,
    REFERENCES,
    STRINGS,
    VECTORS,
    element_of,
    stored_as,
)
from stele.gateway.catalogue.values import (
    UNKNOWN,
    Value,
    common_type,
    constant_text,
    converted,
    lookup,
    oid_named,
    quoted,
    unsupported,
    untyped,
)
from stele.query.postgres.names import is_qualified_name, name_parts
from stele.query.postgres.quoting import KEYWORDS, PLACE, PLAIN

_MODIFIER = f"CASE WHEN {{1}} IS NULL THEN {NO_MODIFIER} ELSE greatest({{1}}, -1) END"
_FORMAT_TYPE = (
    f"coalesce({lookup('format_type', '{0}', _MODIFIER)}, CASE WHEN {{0}} = 0 THEN '-' "
    f"WHEN {lookup('regtype', '{0}')} IS NOT NULL THEN error('no column has this type modifier') "
    "WHEN {0} IS NOT NULL THEN '???' END)"
)
_QUOTE_IDENT = (
    f"CASE WHEN regexp_full_match({{0}}, '{PLAIN}') AND NOT list_contains({sorted(KEYWORDS)}, {{0}}) "
    """THEN {0} ELSE '"' || replace({0}, '"', '""') || '"' END"""
)
_QUOTE_LITERAL = (
    r"if(contains({0}, '\'), 'E', '') || '''' || replace(replace({0}, '\', '\\'), '''', '''''') || ''''"
)
_SPECIFIERS = {
    "s": "{0}",
    "I": f"CASE WHEN {{0}} IS NULL THEN error('null is not an identifier') ELSE {_QUOTE_IDENT} END",
    "L": f"coalesce({_QUOTE_LITERAL}, 'NULL')",
}
_NO_SIZE = "error('sizes are not known')"
# As in PostgreSQL, an unknown OID has the size null. So has an index, which tools list along with its size.
_RELATION_SIZE = (
    f"CASE WHEN {lookup('regclass', '{0}')} IS NOT NULL AND {lookup('index', '{0}')} IS NULL "
    f"THEN {_NO_SIZE} END"
)
_OF_CLASS, _OF_CONSTRAINT = (lookup(f"{each} description", "{0}") for each in ("pg_class", "pg_constraint"))
_NOTHING = (
    # No shared object has a comment, no table has partitions, and there are no such objects as the others.
    "shobj_description(oid name) text",
    "pg_get_partkeydef(oid) text",
    "pg_get_function_arguments(oid) text",
    "pg_get_function_result(oid) text",
    "pg_get_functiondef(oid) text",
    "pg_get_statisticsobjdef_columns(oid) text",
    "pg_get_ruledef(oid) text",
    "pg_get_triggerdef(oid) text",
    "pg_get_triggerdef(oid bool) text",
    "pg_get_viewdef(oid) text",
    "pg_get_viewdef(oid bool) text",
)
_TEMPLATES = dict.fromkeys(_NOTHING, "NULL") | {
    "current_catalog() name": "{database}",
    "current_database() name": "{database}",
    "current_role() name": "{user}",
    "current_schema() name": "({schemas})[1]",
    "current_schemas(bool) _name": (
        "CASE {0} AND NOT list_contains({schemas}, 'pg_catalog') "
        "WHEN true THEN ['pg_catalog'] || {schemas} WHEN false THEN {schemas} END"
    ),
    "current_user() name": "{user}",
    "session_user() name": "{user}",
    "version() text": "{version}",
    "col_description(oid int4) text": lookup("pg_class description", "{0}", "{1}"),
    "obj_description(oid) text": f"coalesce({_OF_CLASS}, {_OF_CONSTRAINT})",
    "obj_description(oid name) text": (
        f"CASE {{1}} WHEN 'pg_class' THEN {_OF_CLASS} WHEN 'pg_constraint' THEN {_OF_CONSTRAINT} END"
    ),
    "format_type(oid int4) text": _FORMAT_TYPE,
    "pg_collation_is_visible(oid) bool": "true",
    "pg_database_size(name) int8": f"CASE WHEN {{0}} IS NOT NULL THEN {_NO_SIZE} END",
    "pg_encoding_to_char(int4) name": "CASE {0} WHEN 6 THEN 'UTF8' ELSE error('unknown encoding') END",
    "pg_function_is_visible(oid) bool": "true",
    "pg_get_constraintdef(oid) text": lookup("constraint", "{0}"),
    "pg_get_constraintdef(oid bool) text": (
        f"coalesce(if({{1}}, {lookup('pretty constraint', '{0}')}, NULL), {lookup('constraint', '{0}')})"
    ),
    "pg_get_expr(pg_node_tree oid) text": "{0}",
    "pg_get_expr(pg_node_tree oid bool) text": "{0}",
    "pg_get_indexdef(oid) text": lookup("index", "{0}"),
    "pg_get_indexdef(oid int4 bool) text": lookup("index", "{0}", "if({1} = 0 AND {2}, -1, {1})"),
    "pg_get_userbyid(oid) name": "CASE {0} WHEN 10 THEN {user} ELSE 'unknown (OID=' || {0} || ')' END",
    "pg_is_in_recovery() bool": "false",
    "pg_my_temp_schema() oid": "0",
    "pg_relation_is_publishable(regclass) bool": "false",
    "pg_relation_size(regclass) int8": _RELATION_SIZE,
    "pg_size_pretty(int8) text": f"CASE WHEN {{0}} IS NOT NULL THEN {_NO_SIZE} END",
    "pg_stat_get_numscans(oid) int8": "0 * {0}",  # As in PostgreSQL with track_counts off.
    "pg_table_is_visible(oid) bool": lookup("visible", "{0}"),
    "pg_table_size(regclass) int8": _RELATION_SIZE,
    "pg_tablespace_location(oid) text": "CASE WHEN {0} IS NOT NULL THEN '' END",
    "pg_total_relation_size(regclass) int8": _RELATION_SIZE,
    "pg_type_is_visible(oid) bool": "true",
    "btrim(text) text": "trim({0}, ' ')",
    "btrim(text text) text": "trim({0}, {1})",
    "ltrim(text) text": "ltrim({0}, ' ')",
    "ltrim(text text) text": "ltrim({0}, {1})",
    "rtrim(text) text": "rtrim({0}, ' ')",
    "rtrim(text text) text": "rtrim({0}, {1})",
    "left(text int4) text": "left({0}, {1})",
    "length(text) int4": "length({0})",
    "lower(text) text": "lower({0})",
    "upper(text) text": "array_to_string([IF(c = 'ß', c, upper(c)) FOR c IN string_split({0}, '')], '')",
    "quote_ident(text) text": _QUOTE_IDENT,
    "quote_literal(text) text": _QUOTE_LITERAL,
    "replace(text text text) text": "replace({0}, {1}, {2})",
    "split_part(text text int4) text": (
        "CASE WHEN {1} = '' OR {2} = 0 THEN error('split_part needs a delimiter and a position') "
        "WHEN {0} || {1} || {2} IS NOT NULL THEN split_part({0}, {1}, {2}) END"
    ),
    "strpos(text text) int4": "strpos({0}, {1})",
    "string_to_array(text text) _text": (
        "CASE WHEN {0} = '' THEN [] WHEN {1} = '' AND {0} IS NOT NULL THEN [{0}] "
        "ELSE string_split({0}, coalesce({1}, '')) END"
    ),
    "substring(text int4) text": "substring({0}, if({1} < 1, 1, {1}))",
    "substring(text int4 int4) text": (
        "substring({0}, if({1} < 1, 1, {1}), CASE WHEN {2} < 0 THEN error('negative substring length') "
        "WHEN {1} > 0 THEN {2} WHEN {1} + {2} < 1 THEN 0 ELSE {1} + {2} - 1 END)"
    ),
    "array_length(array int4) int4": "CASE WHEN {1} = 1 AND len({0}) > 0 THEN len({0}) END",
    "array_lower(array int4) int4": "CASE WHEN {1} = 1 AND len({0}) > 0 THEN {first} END",
    "array_upper(array int4) int4": "CASE WHEN {1} = 1 AND len({0}) > 0 THEN len({0}) + {first} - 1 END",
    "array_to_string(array text) text": (
        "CASE WHEN list_count({0}) = 0 THEN '' ELSE list_reduce(list_filter(CAST({0} AS VARCHAR[]), "
        "lambda x: x IS NOT NULL), lambda a, b: a || {1} || b) END"
    ),
    "cardinality(array) int4": "len({0})",
    # These return sets.
    "generate_series(int4 int4) int4": "unnest(generate_series({0}, {1}))",
    "generate_subscripts(array int4) int4": "unnest(range({first}, if({1} = 1, len({0}), 0) + {first}))",
    "pg_partition_ancestors(regclass) regclass": "unnest([]::BIGINT[])",
}
_ALIASES = {"substr": "substring", "char_length": "length"}
AGGREGATES = ("array_agg", "bool_and", "bool_or", "count", "max", "min", "string_agg", "sum")
SIZES = ("pg_database_size", "pg_relation_size", "pg_table_size", "pg_total_relation_size")
RANKS = ("row_number", "rank", "dense_rank")
SETS = ("generate_series", "generate_subscripts", "pg_partition_ancestors", "unnest")
"""The set-returning functions. Each is translated to `unnest(list)`."""


def _signatures() -> dict[tuple[str, int], tuple[list[str], str, str]]:
    found = {}
    for signature, template in _TEMPLATES.items():
        name, *parameters, result = signature.replace("(", " ").replace(")", " ").split()
        found[name, len(parameters)] = parameters, result, template
    return found


_SIGNATURES = _signatures()


def call(rows: Rows, name: str, arguments: Sequence[Value]) -> Value:
    """Translate a call of a non-aggregate PostgreSQL function to DuckDB's SQL. Raises CatalogueError."""
    match name, arguments:
        case "coalesce", [_, *_]:
            kind = common_type(arguments)
            return Value(
                f"coalesce({', '.join(converted(rows, each, kind).sql for each in arguments)})", kind
            )
        case "nullif", [first, second]:
            kind = common_type(arguments)
            result = kind if first.type == UNKNOWN else "text" if first.type == "varchar" else first.type
            return Value(
                f"nullif({converted(rows, first, kind).sql}, {converted(rows, second, kind).sql})", result
            )
        case "concat", [_, *_]:
            return Value(f"concat({', '.join(_output(rows, each) for each in arguments)})", "text")
        case "format", [pattern, *values]:
            return _formatted(rows, constant_text(rows, name, pattern), values)
        case _, [_, _] | [_, _, _] if name in PRIVILEGES:
            return has_privilege(rows, name, arguments)
        case "pg_get_serial_sequence", [table, column]:
            return _serial_sequence(rows, converted(rows, table, "text"), converted(rows, column, "text").sql)
        case "json_build_object", _ if arguments and len(arguments) % 2 == 0:
            return _json_object(rows, arguments)
        case "to_regclass" | "to_regtype" | "to_regnamespace", [text] if text.type in (UNKNOWN, *STRINGS):
            given = constant_text(rows, name, text)
            return Value(f"{oid_named(rows, name[3:], given or '') or 'NULL'}::BIGINT", name[3:])
        case "current_setting", [text, *rest] if [each.sql for each in rest] in ([], ["true"], ["false"]):
            return _setting(rows, constant_text(rows, name, text), [each.sql for each in rest] == ["true"])
        case "parse_ident", [text]:
            return _parsed_name(constant_text(rows, name, text))
        case "array_position", [array, item] if element := element_of(array.type):
            wanted = converted(rows, item, common_type([item, Value("", element)])).sql
            return Value(f"(list_position({array.sql}, {wanted}) - {int(array.type in VECTORS)})", "int4")
        case "unnest", [array] if element := element_of(array.type):
            return Value(f"unnest({array.sql})", element)
        case "_pg_expandarray", [array] if element := element_of(array.type):
            pair = f"{{'x': unnest({array.sql}), 'n': unnest(range(1, len({array.sql}) + 1))}}"
            return Value(pair, RECORD + element)
    if (signature := _SIGNATURES.get((_ALIASES.get(name, name), len(arguments)))) is None:
        raise unsupported(f"the function {name} with {len(arguments)} arguments")
    parameters, result, template = signature
    texts = [_argument(rows, each, kind) for each, kind in zip(arguments, parameters, strict=True)]
    contents = rows.contents
    sql = template.format(
        *texts,
        first=int(not arguments or arguments[0].type not in VECTORS),
        database=quoted(contents.database),
        schemas=f"{list(contents.schemas)}::VARCHAR[]",
        user=quoted(contents.user),
        version=quoted(f"PostgreSQL {contents.settings.get('server_version', '15.0')}"),
    )
    return Value(sql if name in SETS else f"CAST({sql} AS {stored_as(result)})", result)


def aggregate(rows: Rows, name: str, arguments: Sequence[Value], distinct: str, order: str) -> Value:
    """Translate an aggregate or ranking call. FILTER and OVER can be appended. Raises CatalogueError."""
    given = [converted(rows, each, "text") if each.type == UNKNOWN else each for each in arguments]
    match name, [each.type for each in given]:
        case "row_number" | "rank" | "dense_rank" | "count", []:
            result = "int8"
        case ("count", [_]) | ("sum", ["int2" | "int4"]):
            result = "int8"
        case "bool_and" | "bool_or", ["bool"]:
            result = "bool"
        case "min" | "max", ["bpchar"]:
            result = "bpchar"
        case "min" | "max", [kind] if kind in (*INTEGERS, *STRINGS):
            result = "text" if kind in STRINGS else "oid" if kind in REFERENCES else kind
        case "array_agg", [kind] if stored_as(f"_{kind}"):
            result = f"_{kind}"
        case "string_agg", [kind, _] if kind in STRINGS:
            result = "text"
        case _:
            raise unsupported(f"{name}({', '.join(each.type for each in given)})")
    return Value(f"{name}({distinct}{', '.join(each.sql for each in given)}{order})", result)


def _argument(rows: Rows, value: Value, kind: str) -> str:
    if kind != "array":
        return converted(rows, value, kind).sql
    if element_of(value.type) in (None, "bool", *REFERENCES):
        raise unsupported(f"an array function of the type {value.type}")
    return value.sql


def _output(rows: Rows, value: Value) -> str:
    """SQL for the value's output text. Unlike a cast to text, it gives `t` or `f` for a boolean."""
    if value.type == "bool":
        return f"CASE {value.sql} WHEN true THEN 't' WHEN false THEN 'f' END"
    return converted(rows, value, "text", explicit=True).sql


def _formatted(rows: Rows, pattern: str | None, values: Sequence[Value]) -> Value:
    if pattern is None:
        return converted(rows, untyped(None), "text")
    texts = [_output(rows, each) for each in values]
    parts, end, number = [], 0, 0
    for place in PLACE.finditer(pattern):
        parts.append(quoted(pattern[end : place.start()]))
        end = place.end()
        if place[0] == "%%":
            parts.append("'%'")
            continue
        if place[2] is None:
            raise unsupported("a specifier of format() other than %s, %I and %L, or with a width,")
        number = int(place[1][:-1]) if place[1] else number + 1
        if number > len(texts):
            raise CatalogueError("22023", "too few arguments for format()")
        parts.append(_SPECIFIERS[place[2]].format(texts[number - 1]))
    return Value(f"concat({', '.join([*parts, quoted(pattern[end:])])})", "text")


def _serial_sequence(rows: Rows, table: Value, column: str) -> Value:
    oid = converted(rows, table, "regclass", explicit=True).sql
    found = f"(SELECT text FROM texts WHERE function = 'sequence of ' || {column} AND oid = {oid})"  # noqa: S608
    refusal = f"CASE WHEN {table.sql} || {column} IS NOT NULL THEN error('the table has no such column') END"
    return Value(f"nullif(coalesce({found}, {refusal}), '')", "text")


def _setting(rows: Rows, name: str | None, may_lack: bool) -> Value:
    settings = {each["name"].lower(): each["setting"] for each in rows.of["pg_settings"]}
    if name is not None and name.lower() not in settings and not may_lack:
        raise CatalogueError("42704", f'unrecognized configuration parameter "{name}"')
    return converted(rows, untyped(settings.get((name or "").lower())), "text")


def _parsed_name(text: str | None) -> Value:
    if text is not None and not is_qualified_name(text):
        raise CatalogueError("22023", f'string is not a valid identifier: "{text}"')
    parts = "NULL" if text is None else f"[{', '.join(map(quoted, name_parts(text)))}]"
    return Value(f"CAST({parts} AS VARCHAR[])", "_text")


def _json_object(rows: Rows, arguments: Sequence[Value]) -> Value:
    if other := {each.type for each in arguments} - {UNKNOWN, "bool", *INTEGERS[:3], *STRINGS}:
        raise unsupported(f"JSON of the type {min(other)}")
    given = [converted(rows, each, "text") if each.type == UNKNOWN else each for each in arguments]
    if any(each.type not in STRINGS for each in given[::2]):
        raise unsupported("a key of JSON that is not a text")
    texts = [f"coalesce(to_json({each.sql})::VARCHAR, 'null')" for each in given]
    members = " || ', ' || ".join(
        f"{a} || ' : ' || {b}" for a, b in zip(texts[::2], texts[1::2], strict=True)
    )
    return Value(f"('{{' || {members} || '}}')", "json")
