"""PostgreSQL's types: their names, OIDs and modifiers, and their declared and mirrored fields.

In the engine, integers are int, floats are float, numeric is DeclaredDecimal, and dates and times are
Timestamp. A bpchar is a str without its padding, json is its text, and an array is a list. The module `jsonb`
describes jsonb.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, cast

from msgspec.structs import replace

from stele.query.postgres import enums
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Invalid, unsupported
from stele.query.syntax.tree import Node
from stele.rules.declaration import PRECISION_MAX, Enum, Field, Subtype
from stele.rules.sql_fields import sql_field
from stele.rules.subtypes import LENGTH_MAX, SUBTYPES

LISTED: Final = {
    # name: OID, OID of its array, name in SQL, category and length as in pg_type
    "bool": (16, 1000, "boolean", "B", 1),
    "int2": (21, 1005, "smallint", "N", 2),
    "int4": (23, 1007, "integer", "N", 4),
    "int8": (20, 1016, "bigint", "N", 8),
    "numeric": (1700, 1231, "numeric", "N", -1),
    "float4": (700, 1021, "real", "N", 4),
    "float8": (701, 1022, "double precision", "N", 8),
    "text": (25, 1009, "text", "S", -1),
    "varchar": (1043, 1015, "character varying", "S", -1),
    "bpchar": (1042, 1014, "character", "S", -1),
    "date": (1082, 1182, "date", "D", 4),
    "timestamp": (1114, 1115, "timestamp without time zone", "D", 8),
    "timestamptz": (1184, 1185, "timestamp with time zone", "D", 8),
    "time": (1083, 1183, "time without time zone", "D", 8),
    "interval": (1186, 1187, "interval", "T", 16),
    "json": (114, 199, "json", "U", -1),
    "jsonb": (3802, 3807, "jsonb", "U", -1),
    "uuid": (2950, 2951, "uuid", "U", 16),
    "bytea": (17, 1001, "bytea", "U", -1),
    "inet": (869, 1041, "inet", "I", -1),
    "cidr": (650, 651, "cidr", "I", -1),
    "unknown": (705, 0, "unknown", "X", -2),
}
OIDS: Final = {name: each[0] for name, each in LISTED.items()} | {
    f"_{name}": each[1] for name, each in LISTED.items() if each[1]
}
"""Type OIDs by their names in pg_type, including array types."""

_ONLY_SCALAR = {
    "cidr": 650, "macaddr": 829, "time": 1083, "timetz": 1266, "varbit": 1562, "int4range": 3904,
    "daterange": 3912, "int8range": 3926,
}  # fmt: skip
"""The OIDs of PostgreSQL types whose replicated arrays have no type of their own in Stele.

Their arrays get the catch-all array type `_other`, which is the name that stored declarations have.
"""
_ONLY_MIRRORED = {name: oid for name, oid in _ONLY_SCALAR.items() if name not in LISTED} | {
    "oid": 26, "xml": 142, "money": 790, "record": 2249, "anyenum": 3500, "other": 0
}  # fmt: skip
"""The OIDs of types that replicated columns can have but statements cannot name. `other` is a catch-all."""
_NAMES = {oid: name for name, oid in (OIDS | _ONLY_MIRRORED).items() if name[0] != "_"}
_NAMES |= {19: "text", 1560: "varbit"}  # name and bit

MIRRORED_ORDERED: Final = ("money", "oid", "macaddr", "varbit")
MIRRORED_UNORDERED: Final = ("anyenum", "timetz", "int4range", "int8range", "daterange")
"""Mirrored types whose stored forms can be tested for equality, but sort differently than the values."""
HELD_AS_PRINTED: Final = ("time", "inet", "cidr")
"""The types whose values are their canonical texts, in the engine and in documents."""

_ALIASES = {each[2]: name for name, each in LISTED.items()} | {
    "int": "int4",
    "decimal": "numeric",
    "dec": "numeric",
    "float": "float8",
    "char": "bpchar",
    "char varying": "varchar",
}
_HEADER = 4
"""PostgreSQL adds this to the modifiers of numeric, varchar and bpchar."""

_PRECISION_MAX = 1000
_FLOAT4_BITS, _FLOAT8_BITS = 24, 53
SECOND_DIGITS = 6


class Type(NamedTuple):
    """A PostgreSQL type.

    `name` is as in pg_type, and `modifier` as in pg_attribute. An array has its elements' modifier and enum.
    """

    name: str
    modifier: int = -1
    enum: Enum | None = None

    @classmethod
    def of_enum(cls, enum: Enum) -> Type:
        return cls(f"enum_{enum.oid}", enum=enum)

    @property
    def oid(self) -> int:
        return enums.oid_of(self.name) or OIDS[self.name]

    @property
    def is_array(self) -> bool:
        return self.name[0] == "_"

    @property
    def element(self) -> Type:
        return Type(self.name.removeprefix("_"), self.modifier, self.enum)

    @property
    def array(self) -> Type:
        """The array type with this element type. Raises Invalid if this is already an array."""
        if self.is_array:
            raise unsupported("an array with several dimensions")
        return Type("_text" if self.name == "unknown" else f"_{self.name}", self.modifier, self.enum)

    @property
    def bare(self) -> Type:
        """The type without its modifier: varchar for varchar(10)."""
        return Type(self.name, enum=self.enum)

    @property
    def category(self) -> str:
        if self.enum and not self.is_array:
            return "E"
        return "A" if self.is_array else LISTED[self.name][3] if self.name in LISTED else "U"

    @property
    def is_opaque(self) -> bool:
        """Whether values of this type, such as xml, can be shown as text but not compared."""
        return self.element.name in ("xml", "record", "other")

    @property
    def described(self) -> Type:
        """The type reported to clients: text or text[] if gateways have no binary format for this type."""
        if self.name in OIDS or self.element.name == "oid" or enums.oid_of(self.name):
            return self
        return TEXT.array if self.is_array else TEXT

    @property
    def described_in_mirror(self) -> Type:
        """As `described`, for mirrored tables. Their clients expect texts for times and addresses."""
        if self.element.name in HELD_AS_PRINTED:
            return TEXT.array if self.is_array else TEXT
        return self.described

    @property
    def arguments(self) -> tuple[int, ...]:
        """The numbers in parentheses: a length, a precision, or a precision and a scale."""
        if self.modifier < 0:
            return ()
        if self.element.name == "numeric":
            return divmod(self.modifier - _HEADER, 1 << 16)
        return (self.modifier - _HEADER if self.element.category == "S" else self.modifier,)

    def __str__(self) -> str:
        """The type's SQL name, as PostgreSQL's `format_type` writes it."""
        if self.is_array:
            return f"{self.element}[]"
        if self.name not in LISTED:
            return quote_ident(self.enum.name) if self.enum else self.name
        name, zone, rest = LISTED[self.name][2].partition(" with")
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
JSON: Final = Type("json")
JSONB: Final = Type("jsonb")
UUID: Final = Type("uuid")
BYTEA: Final = Type("bytea")
UNKNOWN: Final = Type("unknown")
OTHER: Final = Type("other")

INTEGERS: Final = ("int2", "int4", "int8")
FLOATS: Final = ("float4", "float8")


class Typed(NamedTuple):
    """An expression of the engine, with its type in PostgreSQL.

    Only string and null literals and parameters have the type UNKNOWN. When such a parameter is coerced,
    `settle` is called with the target type. The parameter's text is converted before the statement runs.
    """

    node: Node
    type: Type
    settle: Callable[[Type], None] | None = None


def type_named(name: str, arguments: Sequence[int] = (), at: int = 0) -> Type:
    """The type with a name in lower case, such as `int4`, `_text` or `double precision`. Raises Invalid."""
    if name.startswith("_") and (name in OIDS or enums.oid_of(name)):
        return type_named(name[1:], arguments, at).array
    found = _ALIASES.get(name, name)
    if enum := enums.known(name):
        if arguments:
            raise Invalid("42601", f'type modifier is not allowed for type "{name}"', at)
        return Type.of_enum(enum)
    if found not in LISTED:
        raise unsupported(f'type "{name}"', at)
    match found, arguments:
        case "bpchar", () if name != "bpchar":
            return Type(found, 1 + _HEADER)
        case _, ():
            return Type(found)
        case "float8", (bits,) if name == "float" and 1 <= bits <= _FLOAT8_BITS:
            return FLOAT4 if bits <= _FLOAT4_BITS else FLOAT8
        case "varchar" | "bpchar", (length,) if 1 <= length <= LENGTH_MAX:
            return Type(found, length + _HEADER)
        case "numeric", (precision, *rest) if len(rest) <= 1 and 1 <= precision <= _PRECISION_MAX:
            scale = rest[0] if rest else 0
            if not 0 <= scale <= precision:
                raise unsupported("a scale that is negative or exceeds the precision", at)
            return Type(found, (precision << 16 | scale) + _HEADER)
        case "time" | "timestamp" | "timestamptz", (digits,) if digits >= 0:
            return Type(found, min(digits, SECOND_DIGITS))
        case "interval", _:
            raise unsupported("a precision of an interval", at)
    raise Invalid(INVALID_ARGUMENT, f'invalid type modifier for type "{name}"', at)


_PLAIN_FIELDS = {  # Released verifiers know these.
    "text": Field("STRING"),
    "bool": Field("BOOL"),
    "float8": Field("FLOAT"),
    "date": Field("DATE"),
    "timestamptz": Field("TIMESTAMP"),
}
_FIELDS = {str(name): each for name, each in SUBTYPES.items()} | _PLAIN_FIELDS
_OF_FIELDS = {each.type: Type(name) for name, each in _PLAIN_FIELDS.items()} | {"INT": INT8}
_MIRRORING_FIELDS = {name: each.released_form for name, each in _FIELDS.items()} | {
    # Journals depend on these. A text keeps every digit.
    **dict.fromkeys(("numeric", "jsonb"), Field("STRING")),
    "oid": Field("INT"),
    "money": Field("DECIMAL", precision=19, scale=2),
}


def of_field(field: Field) -> Type:
    """The type of a declared field. Objects are jsonb, as are arrays of anything but declared scalars."""
    if isinstance(field.sql_type, Enum):
        return Type.of_enum(field.sql_type)
    if field.sql_type:
        return _spelled(field.sql_type)
    if field.digits is not None:
        return Type(field.subtype, field.digits)
    if field.subtype:
        return Type(field.subtype, field.length + _HEADER if field.length else -1)
    if field.type == "DECIMAL":
        return type_named("numeric", (field.precision, field.scale))
    if field.items is not None and field.items.type not in ("OBJECT", "ARRAY"):
        return of_field(field.items).array
    if field.type == "STRING" and field.notes.type == JSON.name:
        return JSON
    return _OF_FIELDS.get(field.type, JSONB)


def field_of(type_: Type, at: int) -> Field:
    """The field definition that stores a column of PostgreSQL type `type_`. Raises Invalid if none can."""
    found = _FIELDS.get(type_.name)
    match type_.name, type_.arguments:
        case "json", _:
            return Field("STRING").with_note("type", JSON.name)
        case _ if type_.is_array and type_.element not in (JSON, JSONB):
            return Field("ARRAY", items=field_of(type_.element, at))
        case "numeric", (precision, scale) if precision <= PRECISION_MAX:
            return Field("DECIMAL", precision=precision, scale=scale)
        case ("numeric", (_, _)) | ("time" | "interval" | "inet" | "cidr", _):
            return sql_field(_spelling(type_))
        case _ if type_.enum:
            return sql_field(type_.enum)
        case _ if found is None:
            pass
        case "varchar" | "bpchar", (length,):
            return replace(found, length=length)
        case "timestamp" | "timestamptz", (digits,):
            return replace(SUBTYPES[cast("Subtype", type_.name)], digits=digits)
        case name, () if name != "bpchar":
            return found
    raise unsupported(f"a column of type {type_}", at)


def with_oid(oid: int, modifier: int) -> Type:
    """The type of a mirrored column that is neither a domain nor an array."""
    name = _NAMES.get(oid, OTHER.name)
    return Type(name, modifier if name in LISTED and name not in ("time", "interval") else -1)


def mirroring_field(type_: Type) -> Field:
    """The field type that stores a replicated PostgreSQL column of type `type_`.

    `Field.subtype` stays unset: it turns on stricter validation, which would refuse some replicated values.
    """
    if type_.is_array:
        return Field("ARRAY", items=mirroring_field(type_.element))
    if type_.name == "numeric" and type_.arguments:
        digits, bits = type_.arguments
        scale = (bits & 0x7FF ^ 0x400) - 0x400  # It has 11 bits and a sign, and may exceed the precision.
        if (precision := max(digits, scale, digits - scale)) <= PRECISION_MAX:
            return Field("DECIMAL", precision=precision, scale=max(scale, 0))
    return _MIRRORING_FIELDS.get(type_.name, Field("STRING"))


def mirrors_text(type_: Type) -> str:
    """Format a type for `Field.mirrors`, such as `numeric(10,2)`."""
    if type_.is_array and type_.element.name in _ONLY_SCALAR:
        return OTHER.array.name
    return _spelling(type_)


def _spelling(type_: Type) -> str:
    return f"{type_.name}({','.join(map(str, type_.arguments))})" if type_.arguments else type_.name


def _spelled(text: str) -> Type:
    name, *arguments = text.rstrip(")").replace("(", ",").split(",")
    return type_named(name, [*map(int, arguments)])


def of_column(field: Field) -> Type:
    """A field's PostgreSQL type in queries. A replicated field has its source column's type."""
    if not field.mirrors:
        return of_field(field)
    name = field.mirrors.partition("(")[0]
    if name == UNKNOWN.name:
        return OTHER
    with suppress(Invalid):  # The dialect lacks some types and modifiers.
        return _spelled(field.mirrors)
    return Type(name) if name in OIDS or name.removeprefix("_") in _ONLY_MIRRORED else OTHER
