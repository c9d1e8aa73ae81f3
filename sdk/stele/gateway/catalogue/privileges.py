"""The functions that tell the privileges of the connection's principal."""

from __future__ import annotations

from collections.abc import Sequence

from stele.gateway.catalogue.messages import CatalogueError
from stele.gateway.catalogue.rows import SCHEMAS, Rows
from stele.gateway.catalogue.system_types import INTEGERS
from stele.gateway.catalogue.values import Value, constant_text, converted, quoted, unsupported

_OF_COLUMN = ("select", "insert", "update", "references")
PRIVILEGES = {
    "has_any_column_privilege": _OF_COLUMN,
    "has_table_privilege": (*_OF_COLUMN, "delete", "truncate", "trigger"),
    "has_schema_privilege": ("usage", "create"),
    "has_database_privilege": ("connect", "create", "temporary", "temp"),
}
"""The privilege names that each function accepts."""


def has_privilege(rows: Rows, function: str, arguments: Sequence[Value]) -> Value:
    """Translate `has_*_privilege([role,] object, privileges)`: true if any listed privilege is held."""
    *role, subject, listed = arguments
    if (text := constant_text(rows, function, listed)) is None:
        return Value("NULL::BOOLEAN", "bool")
    wanted = {each.strip().lower() for each in text.split(",")}
    if other := wanted.difference(PRIVILEGES[function]):
        if min(other).endswith(" with grant option"):
            raise unsupported("WITH GRANT OPTION")
        raise CatalogueError("22023", f'unrecognized privilege type: "{min(other)}"')
    if function == "has_database_privilege":
        sql = _if_own(rows, subject, "pg_database", "datname", str("connect" in wanted))
    else:
        kind = "regnamespace" if function == "has_schema_privilege" else "regclass"
        granted = _of_schemas(rows, wanted) if kind == "regnamespace" else _of_relations(rows, wanted)
        if kind == "regnamespace" and subject.type not in INTEGERS:  # This name is not parsed.
            subject = Value(converted(rows, subject, "text").sql, "text")
        elif subject.settle is not None:
            subject = converted(rows, subject, "text")
        oid = converted(rows, subject, kind, explicit=True).sql
        pairs = ", ".join(f"{each}: {is_granted}" for each, is_granted in granted.items())
        sql = f"MAP {{{pairs}}}[{oid}]"
    return Value(_if_own(rows, role[0], "pg_roles", "rolname", sql) if role else sql, "bool")


def _of_schemas(rows: Rows, wanted: set[str]) -> dict[int, bool]:
    may_create = "create" in wanted and rows.contents.may_define
    return {oid: "usage" in wanted or (may_create and name == "public") for name, oid in SCHEMAS.items()}


def _of_relations(rows: Rows, wanted: set[str]) -> dict[int, bool]:
    """Whether the principal has any `wanted` privilege, by relation OID.

    The catalogue lists only what the principal may read. No role has TRUNCATE or TRIGGER.
    """
    contents, found = rows.contents, {}
    for each in rows.of["pg_class"]:
        held = {"select"} if each["relkind"] in ("r", "v") else set()
        if each["relnamespace"] == SCHEMAS["public"] and each["relkind"] == "r":
            held |= {"insert", "update", "delete"} if each["relname"] in contents.writable else set()
            held |= {"references"} if contents.may_define else set()
        found[each["oid"]] = bool(held & wanted)
    return found


def _if_own(rows: Rows, given: Value, relation: str, name_column: str, result: str) -> str:
    """SQL that gives `result` if `given` is the connection's role or database, and fails for another."""
    [own] = rows.of[relation]
    name_type = "name" if relation == "pg_roles" else "text"
    kind, expected = ("oid", own["oid"]) if given.type in INTEGERS else (name_type, quoted(own[name_column]))
    sql = converted(rows, given, kind).sql
    refusal = "error('privileges are known only for the role and the database of the connection')"
    return f"CASE WHEN {sql} = {expected} THEN {result} WHEN {sql} IS NOT NULL THEN {refusal} END"
