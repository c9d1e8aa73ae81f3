"""Subtypes: PostgreSQL column types that refine a field's Stele type. Journals depend on these rules.

A bigint is a DECIMAL(19, 0), because JSON numbers lack its range. A numeric without precision keeps the scale
of each value. A bpchar is stored without its padding, and a timestamp without time zone as if it were in UTC.
A jsonb is an OBJECT that may be any JSON value.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from stele.rules import column_types
from stele.rules.declaration import PRECISION_MAX, Field, Subtype

LENGTH_MAX = 10_485_760
"""The greatest length of a varchar or bpchar, as in PostgreSQL."""

SUBTYPES: dict[Subtype, Field] = {
    each.subtype: each
    for each in (
        Field("INT", subtype="int2"),
        Field("INT", subtype="int4"),
        Field("DECIMAL", precision=19, subtype="int8"),
        Field("DECIMAL", precision=PRECISION_MAX, scale=20, subtype="numeric"),
        Field("FLOAT", subtype="float4"),
        Field("STRING", subtype="varchar"),
        Field("STRING", subtype="bpchar"),
        Field("STRING", subtype="uuid"),
        Field("STRING", subtype="bytea"),
        Field("TIMESTAMP", subtype="timestamp"),
        Field("TIMESTAMP", subtype="timestamptz"),
        Field("OBJECT", subtype="jsonb"),
    )
}

_SECOND_DIGITS = 6
_BITS = {"int2": 16, "int4": 32, "int8": 64}
_FLOAT4 = struct.Struct("<f")
_FLOAT4_MAX = (2 - 2**-23) * 2**127
_is_bytea = re.compile(r"\\x(?:[0-9a-f]{2})*+").fullmatch
_is_uuid = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}").fullmatch


def is_well_formed(field: Field) -> bool:
    """Whether a field's PostgreSQL subtype matches its base type, and allows its `length` and `digits`."""
    if not field.subtype:
        return not field.length and field.digits is None
    length_max = LENGTH_MAX if field.subtype in ("varchar", "bpchar") else 0
    bare = replace(field, name="", not_null=False, length=0, digits=None, default="")
    digits = range(_SECOND_DIGITS + 1 if field.type == "TIMESTAMP" else 0)
    return (
        field.digits in (None, *digits)
        and bare == SUBTYPES[field.subtype]
        and 0 <= field.length <= length_max
    )


def restriction(field: Field) -> tuple[Callable[[Any], object], str] | None:
    """The (validity test, error phrase) that a PostgreSQL type such as int2 adds to a field, or None."""
    length = field.length or LENGTH_MAX
    match field.subtype:
        case "int2" | "int4" | "int8":
            end = 1 << (_BITS[field.subtype] - 1)
            return lambda value: -end <= int(value) < end, f"is not from {-end} to {end - 1}"
        case "float4":
            return _is_float4, "is not exactly a 32-bit float"
        case "varchar":
            return lambda value: len(value) <= length, f"has more than {length} characters"
        case "bpchar":
            fact = f"has more than {length} characters, or ends with a space"
            return lambda value: len(value) <= length and not value.endswith(" "), fact
        case "timestamp" | "timestamptz" if field.digits is not None:
            zeros = "0" * (_SECOND_DIGITS - field.digits) + "Z"
            return lambda value: value.endswith(zeros), f"has more than {field.digits} decimals of a second"
        case "bytea":
            return _is_bytea, "is not \\x and pairs of hexadecimal digits in lower case"
        case "uuid":
            return _is_uuid, "is not a UUID in lower case with hyphens"
    return column_types.restriction(field) if field.sql_type else None


def _is_float4(value: float) -> bool:
    return abs(value) <= _FLOAT4_MAX and _FLOAT4.unpack(_FLOAT4.pack(value)) == (value,)
