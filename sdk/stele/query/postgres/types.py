"""PostgreSQL's types: their names, OIDs and modifiers, and the types of declared fields.

In the engine, integers are int, floats are float, numeric is DeclaredDecimal, and dates and times are
Timestamp. A bpchar is a str without its padding, an array is a list, and jsonb is described in `jsonb`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Invalid, unsupported
from stele.query.syntax.tree import Node
from stele.rules.declaration import Field

_LISTED = {
    # name: OID, OID of its array, name in SQL, category as in pg_type
    "bool": (16, 1000, "boolean", "B"),
    "int2": (21, 1005, "smallint", "N"),
    "int4": (23, 1007, "integer", "N"),
    "int8": (20, 1016, "bigint", "N"),
    "numeric": (1700, 1231, "numeric", "N"),
    "float4": (700, 1021, "real", "N"),
    "float8": (701, 1022, "double precision", "N"),
    "text": (25, 1009, "text", "S"),
    "varchar": (1043, 1015, "character varying", "S"),
    "bpchar": (1042, 1014, "character", "S"),
    "date": (1082, 1182, "date", "D"),
    "timestamp": (1114, 1115, "timestamp without time zone", "D"),
    "timestamptz": (1184, 1185, "timestamp with time zone", "D"),
    "interval": (1186, 1187, "interval", "T"),
    "jsonb": (3802, 3807, "jsonb", "U"),
    "uuid": (2950, 2951, "uuid", "U"),
    "bytea": (17, 1001, "bytea", "U"),
    "unknown": (705, 0, "unknown", "X"),
}
OIDS: Final = {name: each[0] for name, each in _LISTED.items()} | {
    f"_{name}": each[1] for name, each in _LISTED.items() if each[1]
}
"""By the name in pg_type."""

_ALIASES = {each[2]: name for name, each in _LISTED.items()} | {
    "int": "int4",
    "decimal": "numeric",
    "dec": "numeric",
    "float": "float8",
    "char": "bpchar",
    "char varying": "varchar",
}
_HEADER = 4
"""PostgreSQL adds this to the modifiers of numeric, varchar and bpchar."""

_LENGTH_MAX = 10 << 20
_PRECISION_MAX = 1000
_FLOAT4_BITS, _FLOAT8_BITS = 24, 53
SECOND_DIGITS = 6


class Type(NamedTuple):
    """`name` is as in pg_type, and `modifier` as in pg_attribute. An array has its elements' modifier."""

    name: str
    modifier: int = -1

    @property
    def oid(self) -> int:
        return OIDS[self.name]

    @property
    def is_array(self) -> bool:
        return self.name[0] == "_"

    @property
    def element(self) -> Type:
        return Type(self.name.removeprefix("_"), self.modifier)

    @property
    def array(self) -> Type:
        """Raises Invalid for an array."""
        if self.is_array:
            raise unsupported("an array with several dimensions")
        return Type("_text" if self.name == "unknown" else f"_{self.name}", self.modifier)

    @property
    def bare(self) -> Type:
        """Without the modifier."""
        return Type(self.name)

    @property
    def category(self) -> str:
        return "A" if self.is_array else _LISTED[self.name][3]

    @property
    def arguments(self) -> tuple[int, ...]:
        """The numbers in parentheses: a length, a precision, or a precision and a scale."""
        if self.modifier < 0:
            return ()
        if self.element.name == "numeric":
            return divmod(self.modifier - _HEADER, 1 << 16)
        return (self.modifier - _HEADER if self.element.category == "S" else self.modifier,)

    def __str__(self) -> str:
        """As `format_type` writes it."""
        if self.is_array:
            return f"{self.element}[]"
        name, zone, rest = _LISTED[self.name][2].partition(" with")
        arguments = f"({','.join(map(str, self.arguments))})" if self.arguments else ""
        return f"{name}{arguments}{zone}{rest}"


BOOL: Final = Type("bool")
INT2: Final = Type("int2")
INT4: Final = Type("int4")
INT8: Final = Type("int8")
NUMERIC: Final = Type("numeric")
FLOAT4: Final = Type("float4")
FLOAT8: Final = Type("float8")
TEXT: Final = Type("text")
VARCHAR: Final = Type("varchar")
BPCHAR: Final = Type("bpchar")
DATE: Final = Type("date")
TIMESTAMP: Final = Type("timestamp")
TIMESTAMPTZ: Final = Type("timestamptz")
INTERVAL: Final = Type("interval")
JSONB: Final = Type("jsonb")
UUID: Final = Type("uuid")
BYTEA: Final = Type("bytea")
UNKNOWN: Final = Type("unknown")

INTEGERS: Final = ("int2", "int4", "int8")
FLOATS: Final = ("float4", "float8")


class Typed(NamedTuple):
    """An expression of the engine, with its type in PostgreSQL.

    One of type UNKNOWN is a Literal_ with a text or None, or a parameter. `settle` gets the type to which
    such a parameter is coerced; its text is converted to that type before the statement runs.
    """

    node: Node
    type: Type
    settle: Callable[[Type], None] | None = None


def type_named(name: str, arguments: Sequence[int] = (), at: int = 0) -> Type:
    """The type with a name in lower case, such as `int4`, `_text` or `double precision`. Raises Invalid."""
    if name.startswith("_") and name in OIDS:
        return type_named(name[1:], arguments, at).array
    found = _ALIASES.get(name, name)
    if found not in _LISTED:
        raise unsupported(f'type "{name}"', at)
    match found, arguments:
        case "bpchar", () if name != "bpchar":
            return Type(found, 1 + _HEADER)
        case _, ():
            return Type(found)
        case "float8", (bits,) if name == "float" and 1 <= bits <= _FLOAT8_BITS:
            return FLOAT4 if bits <= _FLOAT4_BITS else FLOAT8
        case "varchar" | "bpchar", (length,) if 1 <= length <= _LENGTH_MAX:
            return Type(found, length + _HEADER)
        case "numeric", (precision, *rest) if len(rest) <= 1 and 1 <= precision <= _PRECISION_MAX:
            scale = rest[0] if rest else 0
            if not 0 <= scale <= precision:
                raise unsupported("a scale that is negative or exceeds the precision", at)
            return Type(found, (precision << 16 | scale) + _HEADER)
        case "timestamp" | "timestamptz", (digits,) if digits >= 0:
            return Type(found, min(digits, SECOND_DIGITS))
        case "interval", _:
            raise unsupported("a precision of an interval", at)
    raise Invalid(INVALID_ARGUMENT, f'invalid type modifier for type "{name}"', at)


_OF_FIELDS = {
    "STRING": TEXT,
    "INT": INT8,
    "FLOAT": FLOAT8,
    "BOOL": BOOL,
    "DATE": DATE,
    "TIMESTAMP": TIMESTAMPTZ,
}


def of_field(field: Field) -> Type:
    """The type of a declared field. Objects are jsonb, as are arrays of anything but declared scalars."""
    if field.digits is not None:
        return Type(field.subtype, field.digits)
    if field.subtype:
        return Type(field.subtype, field.length + _HEADER if field.length else -1)
    if field.type == "DECIMAL":
        return type_named("numeric", (field.precision, field.scale))
    if field.items is not None and field.items.type not in ("OBJECT", "ARRAY"):
        return of_field(field.items).array
    return _OF_FIELDS.get(field.type, JSONB)
