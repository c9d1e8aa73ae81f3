"""The types that the binder infers for expressions, before any document is read."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final

import msgspec

from stele.format.errors import InvalidTime
from stele.format.times import format_time
from stele.query.values.decimals import DeclaredDecimal, as_number, digits_of
from stele.query.values.model import Value, as_text, as_time, is_known, is_number
from stele.query.values.timestamps import EPOCH_NS, Timestamp
from stele.rules.declaration import PRECISION_MAX, Declaration, Field
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.initial_values import Unseen

NUMBERS = frozenset(("INT", "FLOAT", "DECIMAL"))
TIMES = frozenset(("DATE", "TIMESTAMP"))

_KINDS: dict[type, str] = {str: "STRING", bool: "BOOL", int: "INT", dict: "OBJECT"}


class Type(msgspec.Struct, frozen=True):
    """The static type of an expression. Every type includes null and missing.

    `kind` is a declared type, NULL, or ANY if it is known only at run time. DECIMAL is a declared decimal.
    FLOAT is any other number that may have a fraction.
    """

    kind: str = "ANY"
    is_declared: bool = False
    """The value is that of a declared field, or is computed from one."""

    name: str = ""
    """The name of the declared field, for messages."""

    precision: int = PRECISION_MAX
    scale: int = 0
    is_approximate: bool = False
    """The value is a declared FLOAT, or is computed from one, or with `*` or `/`."""

    is_cast: bool = False
    """The number comes from a CAST to DECIMAL: it is exact, and is formatted with `scale` decimals."""

    is_uuid: bool = False
    """The text is that of a `uuid` column, so it is in lower case with hyphens."""

    fields: Mapping[str, Type] = {}
    is_closed: bool = False
    """The object has no further fields."""

    unseen: Unseen = frozenset()
    """These fields must be present if they are read by name."""

    items: Type | None = None
    text: str | None = None
    """The value of a quoted constant."""

    parameter: int | None = None
    """The index of the `?` parameter that supplies the value."""

    @property
    def takes_texts(self) -> bool:
        """Whether this is a decimal or time type, to which string operands are coerced."""
        return self.kind == "DECIMAL" or self.kind in TIMES

    @property
    def knows_fields(self) -> bool:
        """Whether this type lists its fields, so that field names can be resolved at planning time."""
        return self.is_closed or (self.is_declared and bool(self.fields))


ANY: Final = Type()
NULL: Final = Type("NULL")
BOOL: Final = Type("BOOL")
INT: Final = Type("INT")
STRING: Final = Type("STRING")

CHANGE: Final = Type(
    "OBJECT",
    fields={
        "block": INT,
        "ordinal": INT,
        "tx": STRING,
        "time": Type("TIMESTAMP"),
        "time_from": STRING,
        "recorded": Type("TIMESTAMP"),
        "principal": STRING,
        "claimed_user": STRING,
        "context": ANY,
        "table_name": STRING,
        "key": STRING,
        "version": INT,
        "operation": STRING,
        "before": ANY,
        "after": ANY,
        "changed": Type("ARRAY", items=STRING),
        "erased": STRING,
    },
    is_closed=True,
)
"""A row of `changes()`."""


@lru_cache(DECLARATIONS_CACHED)
def of_declaration(declaration: Declaration) -> Type:
    """The type of a table's documents."""
    found = _of_field(Field("OBJECT", fields=declaration.fields), "", is_closed=declaration.closed)
    return msgspec.structs.replace(found, is_closed=declaration.closed)


def _of_field(field: Field, name: str, *, is_closed: bool) -> Type:
    if field.subtype == "jsonb":
        return ANY
    return Type(
        "INT" if field.subtype == "int8" else field.type,
        is_declared=True,
        name=name,
        precision=field.precision,
        scale=field.scale,
        is_approximate=field.type == "FLOAT",
        is_uuid="uuid" in (field.subtype, field.mirrors),
        fields={each.name: _of_field(each, each.name, is_closed=is_closed) for each in field.fields},
        is_closed=is_closed and bool(field.fields),
        items=None if field.items is None else _of_field(field.items, "", is_closed=is_closed),
    )


def of_value(value: Value) -> Type:
    """The type of a constant."""
    if type(value) is str:
        return Type("STRING", text=value)
    if type(value) is Timestamp:
        return Type("DATE" if value.precision == "day" else "TIMESTAMP")
    if isinstance(value, float | Decimal):
        return Type("FLOAT", scale=max(0, -int(digits_of(value).as_tuple().exponent)))
    if isinstance(value, list):
        return Type("ARRAY")
    return Type(_KINDS.get(type(value), "ANY")) if is_known(value) else NULL


def as_field(type_: Type, name: str = "") -> Field | None:
    """Convert a static type to a field declaration; None for ANY and NULL."""
    if type_.kind in ("ANY", "NULL"):
        return None
    kind: Any = type_.kind
    if kind == "DECIMAL":
        return Field(kind, name, precision=type_.precision, scale=min(type_.scale, type_.precision))
    members = [as_field(each, member) for member, each in type_.fields.items()]
    items = None if type_.items is None else as_field(type_.items)
    return Field(kind, name, fields=tuple(filter(None, members)), items=items)


def coercion(type_: Type) -> Callable[[Value], Value] | None:
    """A function that coerces values to a decimal or time type; None if none is needed.

    For a row type, it coerces each such column. Values that cannot be converted are unchanged.
    """
    if type_.kind == "DECIMAL":
        return _as_decimal
    if type_.kind in TIMES:
        return as_time if not type_.is_declared else _as_date if type_.kind == "DATE" else _as_timestamp
    found = {name: coercion(each) for name, each in type_.fields.items()}
    columns = {name: convert for name, convert in found.items() if convert is not None}

    def of_row(row: Value) -> Value:
        if type(row) is not dict:
            return row
        return row | {name: convert(row[name]) for name, convert in columns.items() if name in row}

    return of_row if columns else None


def with_scale(scale: int, value: Value) -> Value:
    """Format a number with at least `scale` decimals. Other values are unchanged."""
    if not is_number(value):
        return value
    whole, _, fraction = as_text(Decimal(digits_of(value))).partition(".")
    return f"{whole}.{fraction.rstrip('0').ljust(scale, '0')}"


def _as_decimal(value: Value) -> Value:
    return DeclaredDecimal(digits_of(value)) if is_number(value) else as_number(value)


def _as_date(value: Value) -> Value:
    found = as_time(value)
    if type(found) is not Timestamp or found.precision != "day" or found.is_declared:
        return found
    return Timestamp.declared(f"{found.year:04}-{found.month:02}-{found.day:02}")


def _as_timestamp(value: Value) -> Value:
    found = as_time(value)
    if type(found) is not Timestamp or found.declared_type == "timestamp":
        return found
    at_us, rest_ns = divmod(found.instant_ns - EPOCH_NS, 1000)
    try:
        widened = found if rest_ns else Timestamp.declared(format_time(at_us))
    except InvalidTime:  # In UTC, the time is outside the years 1 to 9999.
        return found
    if found.precision == "day":
        widened.as_date = found
    return widened
