"""The declaration of a table: the types of its fields, and its checks.

Declarations are stored in the catalogue, so the serialized form of these classes must never change.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import ClassVar, Literal

import msgspec
from msgspec.structs import replace

from stele.rules.field_notes import Identity, NoteName, Notes, join_notes, read_notes, split_notes

PRECISION_MAX = 38
FIELDS_MAX = 500
"""The most fields of a table, including nested fields."""
FIELD_DEPTH_MAX = 8
NAME_LENGTH_MAX = 128
CHECKS_MAX = 32
CONDITION_DEPTH_MAX = 16
CONDITION_TERMS_MAX = 1_000
"""Operators, fields and literals in all checks of a table."""
CONDITION_SUMS_MAX = 8
"""The most SUM() calls in all of a table's CHECK constraints. Each call scans an array of the document."""
CONDITION_FACTORS_MAX = 8
"""The most factors in one multiplication in a CHECK constraint. This bounds the digits of the result."""
KEY_FIELDS_MAX = 8
REFERENCES_MAX = 32
DEFAULT_LENGTH_MAX = 1_000
DEFAULTS_CACHED = 4_096

ION = "$ion"
"""The member in which documents of QLDB's drivers keep their types. Every table accepts it."""
UNFIT = "_postgres"
"""The document member that keeps replicated PostgreSQL values, such as NaN, that do not fit their fields."""

Type = Literal["STRING", "INT", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP", "OBJECT", "ARRAY"]
Subtype = Literal[
    "", "int2", "int4", "int8", "numeric", "float4", "varchar", "bpchar", "uuid",
    "timestamp", "timestamptz", "jsonb", "bytea",
]  # fmt: skip
"""A PostgreSQL type that refines a field's base type, such as int2 for INT (stele.rules.subtypes)."""
Operator = Literal[
    "field", "sum",
    "number", "text", "true", "false",
    "=", "<>", "<", "<=", ">", ">=", "in", "is-null",
    "and", "or", "not",
    "+", "-", "*", "length",
]  # fmt: skip

Quote = Callable[[str], str]
_is_plain = re.compile(r"[A-Za-z_][A-Za-z0-9_]*").fullmatch
_cached_notes = lru_cache(DEFAULTS_CACHED)(read_notes)


class Enum(msgspec.Struct, frozen=True, forbid_unknown_fields=True, cache_hash=True):
    """An enum of PostgreSQL's dialect, with its labels in their order. `oid` identifies it across renames."""

    oid: int
    name: str
    labels: tuple[str, ...]

    def __str__(self) -> str:
        return self.name


class Field(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A declared field, or the elements of an array, which have no name.

    An OBJECT without `fields`, and an ARRAY without `items`, may hold anything.
    """

    type: Type
    name: str = ""
    not_null: bool = False
    precision: int = 0
    scale: int = 0
    fields: tuple[Field, ...] = ()
    items: Field | None = None
    subtype: Subtype = ""
    length: int = 0
    """The most characters of a varchar or bpchar; 0 for any number."""
    digits: int | None = None
    """The most decimals of a second in a timestamp or timestamptz."""
    default: str = ""
    """The default expression for INSERT, in PostgreSQL's dialect. Other writes ignore it.

    Leading comments, called notes, hold extra properties of the field (stele.rules.field_notes).
    """
    sql_type: ClassVar[str | Enum] = ""
    """Only a `SqlField` has this member (stele.rules.sql_fields)."""

    @property
    def notes(self) -> Notes:
        """The properties that are stored as comments in `default`, such as `/* unique email_key */ NULL`."""
        is_storable = len(self.default) <= DEFAULT_LENGTH_MAX
        return _cached_notes(self.default) if is_storable else read_notes(self.default)

    def with_note(self, name: NoteName, *values: str) -> Field:
        """Copy the field, replacing its metadata of the kind `name` with `values`, except empty strings."""
        notes, expression = split_notes(self.default)
        kept = [each for each in notes if each[0] != name]
        return replace(self, default=join_notes(kept + [(name, each) for each in values if each], expression))

    def with_more_notes(self, name: NoteName, *values: str) -> Field:
        """Copy the field, adding `values` to its metadata of the kind `name`."""
        known = [value for each, value in split_notes(self.default)[0] if each == name]
        return self.with_note(name, *known, *values)

    @property
    def plain_default(self) -> str:
        """The DEFAULT expression without its leading annotation comments; empty if there is none."""
        return self.notes.expression

    def with_default(self, expression: str) -> Field:
        """Copy the field with a new default expression, keeping the metadata comments in `default`."""
        return replace(self, default=join_notes(split_notes(self.default)[0], expression))

    @property
    def mirrors(self) -> str:
        """The type of the column that the field mirrors, such as `varchar(40)` or `_int8`; else empty."""
        return self.notes.mirrors

    @property
    def released_form(self) -> Field:
        fields, items = tuple([each.released_form for each in self.fields]), self.items
        common = self.type, self.name, self.not_null, self.precision, self.scale
        return Field(*common, fields, items and items.released_form)


class Condition(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A node in the expression tree of a CHECK constraint. `op` decides which members are set.

    "field" and "sum" have a `path` of exact names; a sum's path includes the one array to sum over.
    "number" and "text" have a `value`: plain digits, or text, which is in the stored form if it is compared
    with a DATE or TIMESTAMP. All others but "true" and "false" have `operands`. For "in", the first operand
    is the value to find.
    """

    op: Operator
    operands: tuple[Condition, ...] = ()
    path: tuple[str, ...] = ()
    value: str = ""


class Check(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A condition that no document may make false. As in SQL, null passes."""

    name: str
    condition: Condition


class Reference(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Fields whose values must be the key of a document in `table`, unless one is null.

    Each field is a path of exact names. The path of a single field may lead through arrays or end at one.
    """

    name: str
    fields: tuple[tuple[str, ...], ...]
    table: str
    key: tuple[str, ...] = ()
    """The primary key of `table`, if the definition names it."""


class Declaration(
    msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, cache_hash=True
):
    """What the documents of a table must be like. `closed` refuses undeclared fields, also nested ones."""

    fields: tuple[Field, ...] = ()
    checks: tuple[Check, ...] = ()
    closed: bool = False
    primary_key: tuple[str, ...] = ()
    """The exact names of the fields from which a document's key derives (stele.rules.keys)."""
    references: tuple[Reference, ...] = ()

    @property
    def released_form(self) -> Declaration:
        """Copy the schema without the features that nodes of protocol version 12 do not support.

        Drops primary and foreign keys, checks that multiply, PostgreSQL subtypes and defaults.
        """
        checks = tuple([each for each in self.checks if not _has_product(each.condition)])
        return Declaration(tuple([each.released_form for each in self.fields]), checks, self.closed)


def _has_product(condition: Condition) -> bool:
    return condition.op == "*" or any(map(_has_product, condition.operands))


def field_named(fields: Sequence[Field], name: str) -> Field | None:
    """The field with this name in any case. No two fields of an object differ only in case."""
    wanted = folded(name)
    return next((each for each in fields if folded(each.name) == wanted), None)


def field_at(declaration: Declaration, path: Sequence[str]) -> Field | None:
    """The declared field at a path through objects, whose names may have any case."""
    found, fields = None, declaration.fields
    for name in path:
        if (found := field_named(fields, name)) is None:
            return None
        fields = found.fields
    return found


def fields_on(fields: Sequence[Field], path: Sequence[str]) -> list[Field]:
    """The fields and array elements on a path of exact names. Empty if the path is not declared."""
    found: list[Field] = []
    for name in path:
        field = next((each for each in fields if each.name == name), None)
        if field is None:
            return []
        found.append(field)
        while (field := found[-1].items) is not None:
            found.append(field)
        fields = found[-1].fields
    return found


def path_text(fields: Sequence[Field], path: Sequence[str], quote: Quote) -> str:
    """A declared path, such as `legs[*].account`."""
    return "".join(f".{quote(each.name)}" if each.name else "[*]" for each in fields_on(fields, path))[1:]


def folded(name: str) -> str:
    """Convert A to Z to lower case. The rules for other letters vary between versions of Python."""
    return (
        name.lower()
        if name.isascii()
        else name.encode(errors="surrogatepass").lower().decode(errors="surrogatepass")
    )


def quoted(name: str) -> str:
    """Format a name for an error message."""
    return name if _is_plain(name) else '"' + name.replace('"', '""') + '"'


def type_text(field: Field, quote: Quote = quoted) -> str:
    """A field's type as in CREATE TABLE, without its own NOT NULL."""
    if field.type == "DECIMAL":
        return f"DECIMAL({field.precision}, {field.scale})"
    if field.fields:
        return f"OBJECT<{', '.join(field_text(each, quote) for each in field.fields)}>"
    return field.type if field.items is None else f"ARRAY<{field_text(field.items, quote)}>"


def field_text(field: Field, quote: Quote = quoted) -> str:
    """A field as in CREATE TABLE."""
    name = f"{quote(field.name)} " if field.name else ""
    mirrors = f" MIRRORS '{field.mirrors}'" if field.mirrors else ""
    return f"{name}{type_text(field, quote)}{mirrors}{' NOT NULL' if field.not_null else ''}"


def identities_of(declaration: Declaration | None) -> dict[str, Identity]:
    """The settings of the serial and identity columns, by stored name."""
    fields = () if declaration is None else declaration.fields
    return {each.name: identity for each in fields if (identity := each.notes.identity) is not None}
