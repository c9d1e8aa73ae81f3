"""The types in pg_type, and how DuckDB holds the values of the catalogue."""

from __future__ import annotations

from typing import NamedTuple

from stele.query.postgres.enums import oid_of
from stele.query.postgres.types import LISTED, Type
from stele.query.values.names import words


class SystemType(NamedTuple):
    oid: int
    array_oid: int
    category: str
    length: int = -1


_OF_CATALOGUE = {
    "char": SystemType(18, 1002, "Z", 1),
    "name": SystemType(19, 1003, "S", 64),
    "int2vector": SystemType(22, 1006, "A"),
    "regproc": SystemType(24, 1008, "N", 4),
    "oid": SystemType(26, 1028, "N", 4),
    "xid": SystemType(28, 1011, "U", 4),
    "oidvector": SystemType(30, 1013, "A"),
    "pg_node_tree": SystemType(194, 0, "Z"),
    "aclitem": SystemType(1033, 1034, "U", 12),
    "regprocedure": SystemType(2202, 2207, "N", 4),
    "regclass": SystemType(2205, 2210, "N", 4),
    "regtype": SystemType(2206, 2211, "N", 4),
    "cstring": SystemType(2275, 0, "P", -2),
    "anyarray": SystemType(2277, 0, "P"),
    "void": SystemType(2278, 0, "P", 4),
    "trigger": SystemType(2279, 0, "P", 4),
    "internal": SystemType(2281, 0, "P", 8),
    "anyenum": SystemType(3500, 0, "P", 4),
    "regnamespace": SystemType(4089, 4090, "N", 4),
    "regrole": SystemType(4096, 4097, "N", 4),
}
TYPES = _OF_CATALOGUE | {
    name: SystemType(oid, array_oid, category, length)
    for name, (oid, array_oid, _, category, length) in LISTED.items()
}
TYPES |= {f"_{name}": SystemType(each.array_oid, 0, "A") for name, each in TYPES.items() if each.array_oid}

REFERENCES = ("regclass", "regtype", "regnamespace", "regrole", "regproc", "regprocedure")
"""OIDs that are written as names."""
INTEGERS = ("int2", "int4", "int8", "xid", "oid", *REFERENCES)
"""The integer types. The common type of any two is the later one in this tuple."""
NUMBERS = (*INTEGERS, "float4", "float8")
STRINGS = ("char", "pg_node_tree", "aclitem", "bpchar", "name", "varchar", "text")
VECTORS = {"int2vector": "int2", "oidvector": "oid"}
"""Arrays whose subscripts start at 0."""
RECORD = "record of "
"""Prefix of type names like "record of int2", for the (element, index) rows of `_pg_expandarray`."""

_WITH_UNDERSCORE = words(
    "cidr date inet interval json jsonb numeric pg_node_tree time timestamp timestamptz uuid"
)
_STORED = (
    {"bool": "BOOLEAN", "int2": "SMALLINT", "int4": "INTEGER", "float4": "FLOAT", "float8": "DOUBLE"}
    | dict.fromkeys(INTEGERS[2:], "BIGINT")
    | dict.fromkeys((*STRINGS, "anyarray", "bytea", "json", "timestamptz", "unknown"), "VARCHAR")
)


def system_type(kind: str) -> SystemType:
    """A built-in type, an enum, or an array of either."""
    if (oid := oid_of(kind)) is None:
        return TYPES[kind]
    return SystemType(oid, 0, "A") if kind[0] == "_" else SystemType(oid, oid + 1, "E", 4)


def element_of(kind: str) -> str | None:
    """The type of an array's elements."""
    return kind[1:] if kind[0] == "_" else VECTORS.get(kind)


def input_and_output(kind: str) -> dict[str, str]:
    """The columns of pg_type that say how values are read and written."""
    is_pseudo = kind in TYPES and TYPES[kind].category == "P"
    prefix = "array_" if kind[0] == "_" else kind + "_" * (is_pseudo or kind in _WITH_UNDERSCORE)
    found = {"typinput": f"{prefix}in", "typoutput": f"{prefix}out"}
    if kind not in ("aclitem", "anyenum", "internal", "trigger"):
        found |= {"typreceive": f"{prefix}recv", "typsend": f"{prefix}send"}
    return found | {"typtype": "p" if is_pseudo or kind == "unknown" else "b"}


def stored_as(kind: str) -> str | None:
    """The DuckDB type for PostgreSQL type `kind`; None if catalogue queries do not support it."""
    if (element := element_of(kind)) is not None:
        return f"{_STORED[element]}[]" if element in _STORED else None
    return _STORED.get(kind)


def format_type(kind: str, modifier: int | None = None) -> str:
    if kind[0] == "_":
        return f"{format_type(kind[1:], modifier)}[]"
    if kind in _OF_CATALOGUE or (kind, modifier) == ("bpchar", -1):
        return '"char"' if kind == "char" else kind
    return str(Type(kind, -1 if modifier is None else modifier))
