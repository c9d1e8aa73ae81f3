"""Casts between PostgreSQL's types, and the common type of several expressions."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from datetime import UTC
from functools import partial
from itertools import permutations
from typing import Literal

from stele.query.postgres import (
    addresses,
    day_times,
    floats,
    intervals,
    jsonb,
    numeric,
    text_forms,
    times,
    zones,
)
from stele.query.postgres.sqlstates import (
    NOT_SUPPORTED,
    TEXT_TOO_LONG,
    WRONG_TYPE,
    Failed,
    Invalid,
    unsupported,
    unsupported_value,
)
from stele.query.postgres.types import (
    FLOATS,
    HELD_AS_PRINTED,
    INT4,
    INT8,
    INTEGERS,
    JSON,
    MIRRORED_UNORDERED,
    NUMERIC,
    SECOND_DIGITS,
    TEXT,
    UNKNOWN,
    Type,
    Typed,
)
from stele.query.syntax.tree import Call, Literal_, Node
from stele.query.values.decimals import decimal_text
from stele.query.values.model import Value
from stele.query.values.routines import COLUMN, Passing, Routine
from stele.rules.declaration import PRECISION_MAX

Context = Literal["implicit", "assignment", "explicit"]
Convert = Callable[[Value], Value]

NUMBERS = (*INTEGERS, "numeric", *FLOATS)
TIMES = ("date", "timestamp", "timestamptz")
"""In NUMBERS and TIMES, each type is implicitly cast to the types after it."""

PREFERRED = frozenset(("bool", "float8", "text", "timestamptz", "interval", "inet"))
_CONTEXTS = ("implicit", "assignment", "explicit")


_NEVER_FAILING = ("coalesce", "length", "lower", "upper", "not", "order", "->", "->>", "@>", "<@")


def applied(
    name: str,
    compute: Callable[..., Value],
    arguments: Sequence[Typed],
    result: Type,
    at: int = 0,
    passing: Passing = "known",
) -> Typed:
    """Build an expression that calls `compute`, or evaluate it now if all arguments are constants.

    `name` and the types must identify `compute` uniquely.
    """
    nodes = tuple([each.node for each in arguments])
    values = [each.value for each in nodes if isinstance(each, Literal_)]
    try:
        if passing == "known" and any(each is None for each in values):
            return Typed(Literal_(None, at=at), result)
        if len(values) == len(nodes):
            return Typed(Literal_(compute(values) if passing == "lazy" else compute(*values), at=at), result)
    except Failed as error:
        raise Invalid(error.sqlstate, str(error), at) from None
    signature = f"{name}({', '.join([str(each.type) for each in arguments])}) {result}"
    routine = Routine(signature, compute, passing, may_fail=name not in _NEVER_FAILING)
    return Typed(Call.of(routine, nodes, at=at), result)


def same(value: Value) -> Value:
    return value


def then(first: Callable[..., Value], second: Convert) -> Callable[..., Value]:
    if first is same or second is same:
        return second if first is same else first
    return lambda *values: second(first(*values))


def for_each(convert: Convert) -> Convert:
    """Return a function that applies `convert` to each non-null element of an array."""
    if convert is same:
        return same
    return lambda items: [None if each is None else convert(each) for each in items]


def _of_number(source: str, target: str) -> Convert:
    if target in INTEGERS:
        if source in INTEGERS:
            return same if NUMBERS.index(source) < NUMBERS.index(target) else numeric.in_range(target)
        whole = then(numeric.rounded, int) if source == "numeric" else round
        return then(whole, numeric.in_range(target))
    if source == "numeric":
        return then(decimal_text, partial(floats.read, target))
    if target == "numeric" and source in FLOATS:
        return lambda value: numeric.read_numeric(f"{value:.{floats.DIGITS[source]}g}")
    if target == "numeric":
        return numeric.numeric
    if target == "float8":
        return float
    return floats.real if source == "float8" else lambda value: floats.nearest_real(value, float(value))


def _widening(names: Sequence[str], source: str, target: str) -> Context:
    return "implicit" if names.index(source) < names.index(target) else "assignment"


def _of_time(source: str, target: str) -> Convert:
    zone = zones.session() if "timestamptz" in (source, target) else UTC
    if target == "date":
        return partial(times.to_day, zone)
    if zone is UTC and source != "date":
        return same
    return partial(times.to_local if source == "timestamptz" else times.to_instant, zone)


def is_local(type_: Type, other: Type) -> bool:
    """Whether a date or timestamp must become an instant to be compared with the other type."""
    return type_.name in TIMES[:2] and other.name == "timestamptz" and zones.session() is not UTC


def for_comparing(type_: Type, other: Type) -> Convert:
    return _of_time(type_.name, other.name) if is_local(type_, other) else same


_CASTS: dict[tuple[str, str], tuple[Context, Convert]] = {
    **{pair: (_widening(NUMBERS, *pair), _of_number(*pair)) for pair in permutations(NUMBERS, 2)},
    **{
        (source, target): ("implicit", text_forms.reader(Type(target)) if target == "bpchar" else same)
        for source, target in permutations(("text", "varchar", "bpchar"), 2)
    },
    **{("bool", name): ("assignment", jsonb.write) for name in ("text", "varchar", "bpchar")},
    **{
        ("jsonb", name): (
            "explicit",
            then(partial(jsonb.scalar, "number"), same if name == "numeric" else _of_number("numeric", name)),
        )
        for name in NUMBERS
    },
    ("jsonb", "bool"): ("explicit", partial(jsonb.scalar, "boolean")),
    ("int4", "bool"): ("explicit", bool),
    ("bool", "int4"): ("explicit", int),
    ("json", "jsonb"): ("assignment", jsonb.read),
    ("jsonb", "json"): ("assignment", jsonb.write),
    ("money", "numeric"): ("assignment", same),
    ("oid", "int8"): ("assignment", same),
    **{(name, "oid"): ("implicit", then(str, text_forms.reader(Type("oid")))) for name in INTEGERS},
    **{("inet", name): ("assignment", addresses.with_netmask) for name in ("text", "varchar", "bpchar")},
    ("inet", "cidr"): ("assignment", addresses.network),
    ("cidr", "inet"): ("implicit", partial(addresses.read, "inet")),
    ("time", "interval"): ("implicit", day_times.to_interval),
    ("interval", "time"): ("assignment", day_times.of_interval),
    ("timestamp", "time"): ("assignment", partial(day_times.of_timestamp, UTC)),
}


def _cast(source: Type, target: Type, context: Context) -> Convert | None:
    """The conversion without regard to the target's modifier; None if the context allows none."""
    if source.name == target.name and source.enum == target.enum:
        return same
    if source.is_array and target.is_array:
        found = _cast(source.element, target.element, context)
        return found and for_each(found)
    if source.enum and target.enum and source.category == target.category:
        # A table of the past has the type of its time, which may since have been changed or replaced.
        is_version = source.name == target.name or source.enum.name == target.enum.name
        return text_forms.reader(target) if is_version else None
    if (source.category, target.category) == ("E", "S") and context != "implicit":
        return _cast(TEXT, target, context)
    listed = _CASTS.get((source.name, target.name))
    if source.name in TIMES and target.name in TIMES:
        listed = _widening(TIMES, source.name, target.name), _of_time(source.name, target.name)
    if (source.name, target.name) == ("timestamptz", "time"):
        listed = "assignment", partial(day_times.of_timestamp, zones.session())
    if listed is not None:
        return listed[1] if _CONTEXTS.index(listed[0]) <= _CONTEXTS.index(context) else None
    # The cast of xml keeps a declaration that its output omits.
    if target.category == "S" and context != "implicit" and source.name != "xml":
        return text_forms.writer(source)
    if source.category != "S" or context != "explicit":
        return None
    has_padding = source.name == "bpchar" and target.name in ("bytea", "uuid", "json")  # Others skip spaces.
    return then(text_forms.writer(source) if has_padding else same, text_forms.reader(target))


def _fitting(target: Type, context: Context) -> Convert:
    """Return a function that fits a value to the target's modifier, such as the 10 of varchar(10)."""
    if target.is_array:
        return for_each(_fitting(target.element, context))
    if not target.arguments or (target.category == "D" and target.modifier == SECOND_DIGITS):
        return same
    if target.category == "S":
        return partial(_fitted_text, target, context == "explicit")
    if target.name == "numeric":
        return partial(numeric.fitted, target.arguments[0], target.arguments[1])
    return partial(day_times.with_digits if target.name == "time" else times.with_digits, target.arguments[0])


def _fitted_text(type_: Type, is_explicit: bool, text: str) -> str:
    """A text as varchar(n) or char(n). Only an explicit cast may cut off more than spaces."""
    (length,) = type_.arguments
    if not is_explicit and text[length:].strip(" "):
        raise Failed(TEXT_TOO_LONG, f"value too long for type {type_}")
    return text[:length].rstrip(" ") if type_.name == "bpchar" else text[:length]


def can_coerce(source: Type, target: Type, context: Context = "implicit") -> bool:
    return source == UNKNOWN or _cast(source, target, context) is not None


def coerce(value: Typed, target: Type, context: Context = "implicit") -> Typed:
    """Cast an expression to `target`. Raises Invalid if `context` does not allow the cast."""
    if value.type == target:
        return value
    at = value.node.at
    if value.type == UNKNOWN:
        if value.settle is not None:
            value.settle(target.bare)
            return coerce(Typed(value.node, target.bare), target, context)
        convert: Convert | None = text_forms.reader(target)
    else:
        convert = _cast(value.type, target, context)
    if convert is None:
        if context == "explicit":
            raise Invalid("42846", f"cannot cast type {value.type.bare} to {target.bare}", at)
        raise Invalid(WRONG_TYPE, f"expression is of type {value.type.bare}, but must be {target.bare}", at)
    convert = then(convert, _fitting(target, context))
    if convert is same:
        return Typed(value.node, target)
    is_cut = context == "explicit" and target.element.category == "S"
    found = applied("cut" if is_cut else "cast", convert, [value], target, at)
    return never_failing(found) if value.type.name in INTEGERS and target in (NUMERIC, TEXT) else found


def never_failing(value: Typed) -> Typed:
    """Note that the function which `applied` has just called takes all values that can reach it."""
    if isinstance(value.node, Call) and value.node.routine is not None:
        value.node.routine.may_fail = False
    return value


def settled(value: Typed) -> Typed:
    """Resolve an expression of unknown type to text. Other expressions are unchanged."""
    return coerce(value, TEXT) if value.type == UNKNOWN else value


def check_transparent(type_: Type, at: int) -> None:
    """Raise Invalid unless the dialect knows which values of a type are equal."""
    if type_.is_opaque:
        message = "a mirrored column of this type cannot be compared or computed with: cast it to text"
        raise Invalid(NOT_SUPPORTED, message, at)


def check_equality(type_: Type, at: int) -> None:
    """Raise Invalid unless values of a type can be grouped."""
    check_transparent(type_, at)
    if type_.element == JSON:
        raise Invalid(
            "42883", f"could not identify an equality operator for type {type_}: cast it to jsonb", at
        )


def groupable(value: Typed) -> Typed:
    check_equality(value.type, value.node.at)
    return settled(value)


def common_type(types: Sequence[Type], construct: str, at: int = 0) -> Type:
    """The type for CASE, UNION and the like, which `construct` names. Raises Invalid."""
    found, *others = [each for each in types if each != UNKNOWN] or [TEXT]
    for each in others:
        if each.category != found.category:
            raise Invalid(WRONG_TYPE, f"{construct} types {found.bare} and {each.bare} cannot be matched", at)
        if found.name not in PREFERRED and can_coerce(found, each) and not can_coerce(each, found):
            found = each
    for each in others:
        if not can_coerce(each, found):
            raise Invalid("42846", f"{construct} could not convert type {each.bare} to {found.bare}", at)
    return found if all(each == found for each in types) else found.bare


def unified(values: Sequence[Typed], construct: str) -> list[Typed]:
    """Coerce expressions to their common type."""
    found = common_type([each.type for each in values], construct, values[0].node.at)
    known = {each.type for each in values if each.type != UNKNOWN or each.node != Literal_(None)}
    if found.name == "bpchar" and len(known) == 1:  # Nulls do not change the padding.
        (found,) = known
    return [coerce(each, found) for each in values]


def number_literal(text: str, at: int = 0) -> Typed:
    """Type a number literal: int4 or else int8 for an integer that fits, otherwise numeric."""
    found = applied("numeric", partial(numeric.read_numeric, text), (), NUMERIC, at)
    if text.removeprefix("-").isdigit():
        for type_ in (INT4, INT8):
            bound = 1 << numeric.BITS[type_.name] - 1
            if -bound <= int(text) < bound:
                return Typed(Literal_(int(text), at=at), type_)
    return found


def column(node: Node, type_: Type, *, may_be_older: bool = False) -> Typed:
    """Build the expression that reads a stored field as a column of `type_`.

    `may_be_older` adds a type check, for a document that may have been written under another declaration.
    """
    found, convert = Typed(node, type_), _of_stored(type_, may_be_older)
    if convert is same:
        return found
    found = applied(COLUMN, convert, [found], type_, node.at)
    if isinstance(found.node, Call) and found.node.routine is not None:
        found.node.routine.keeps_order = type_.name == "numeric" and not may_be_older
    return found if may_be_older else never_failing(found)


def _of_stored(type_: Type, may_be_older: bool) -> Convert:
    if type_.name == "jsonb":
        return jsonb.of_document
    if type_.name == "interval" or (
        may_be_older and (type_.name in HELD_AS_PRINTED or type_.category == "E")
    ):
        return then(partial(text_forms.checked, TEXT), text_forms.reader(type_))
    check = partial(text_forms.checked, type_) if may_be_older else same
    if type_.is_array:
        return then(check, for_each(_of_stored(type_.element, may_be_older)))
    is_long = type_.name == "numeric" and max(type_.arguments, default=0) > PRECISION_MAX
    return then(check, _fitting(type_, "implicit")) if is_long else check


def _stored_float(value: float) -> float:
    if not value and math.copysign(1, value) < 0:
        raise unsupported_value("storing a negative zero")
    return value


_TO_STORED: dict[str, Convert] = {
    "jsonb": jsonb.for_document,
    "interval": intervals.write_iso,
    **dict.fromkeys(FLOATS, _stored_float),
}
_ORDER_KEYS: dict[str, Convert] = {
    "jsonb": jsonb.ranked,
    **dict.fromkeys(("inet", "cidr"), addresses.order_key),
}


def stored(value: Typed) -> Node:
    """Build the expression that converts a value for storage in a document. Raises Invalid."""
    if (convert := _TO_STORED.get(value.type.element.name)) is None:
        return value.node
    convert = for_each(convert) if value.type.is_array else convert
    return applied("stored", convert, [value], value.type, value.node.at).node


def order_of(type_: Type) -> Convert:
    """Return a function that maps a type's values to values that the engine sorts as PostgreSQL does."""
    if type_.enum and not type_.is_array:
        return {label: place for place, label in enumerate(type_.enum.labels)}.__getitem__
    return for_each(order_of(type_.element)) if type_.is_array else _ORDER_KEYS.get(type_.name, same)


def sortable(value: Typed) -> Node:
    """A key for ORDER BY. Raises Invalid for a type that the engine would sort differently."""
    check_equality(value.type, value.node.at)
    if value.type.element.name in MIRRORED_UNORDERED:
        raise unsupported(f"the order of {value.type.element} values", value.node.at)
    if (key := order_of(value.type)) is same:
        return settled(value).node
    return applied("order", key, [value], value.type, value.node.at).node
