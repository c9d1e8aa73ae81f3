"""PostgreSQL's jsonb.

Values are decoded JSON, whose numbers may also be Decimal. A top-level JSON null is the sentinel
`jsonb.NULL`, because None means SQL's null there. Inside an array or object, a JSON null is None.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Final

from stele.query.postgres.numeric import read_numeric
from stele.query.postgres.sqlstates import (
    INVALID_ARGUMENT,
    LIMIT_EXCEEDED,
    Failed,
    invalid_text,
    unsupported_value,
)
from stele.query.postgres.texts import bounded, check_work
from stele.query.values.decimals import DeclaredDecimal, decimal_text, digits_of, json_number
from stele.query.values.model import Value, is_number
from stele.query.values.order import OTHER, Opaque, order_key
from stele.query.values.timestamps import Timestamp


@dataclass(frozen=True, slots=True, eq=False)
class JsonNull(Opaque):
    """JSON's null as a whole value."""

    def order_key(self) -> tuple[int]:
        return (OTHER,)


NULL: Final = JsonNull()

_DEPTH_MAX = 100
_KINDS = {dict: "object", list: "array", str: "string", bool: "boolean", JsonNull: "null"}
_KINDS_IN_ORDER = ("null", "string", "number", "boolean", "array", "object")


def kind(value: Value) -> str:
    return _KINDS.get(type(value), "number")


def _outer(value: Value) -> Value:
    return NULL if value is None else value


def inner(value: Value) -> Value:
    """Convert a jsonb value for use inside an array or object, where JSON null is None."""
    return None if type(value) is JsonNull else value


def _mapped(convert: Callable[[Value], Value], value: Value, depth: int = 0) -> Value:
    """Copy a JSON value, applying `convert` to every scalar and object key in it."""
    if depth > _DEPTH_MAX:
        raise Failed(LIMIT_EXCEEDED, f"jsonb is nested more than {_DEPTH_MAX} levels deep")
    if type(value) is dict:
        return {convert(name): _mapped(convert, each, depth + 1) for name, each in value.items()}
    return [_mapped(convert, each, depth + 1) for each in value] if type(value) is list else convert(value)


def of_document(value: Value) -> Value:
    """Convert a document's value to jsonb. Declared decimals and times become their stored strings."""

    def scalar(each: Value) -> Value:
        if type(each) is DeclaredDecimal:
            return decimal_text(each)
        return each.in_json if type(each) is Timestamp else each

    return _mapped(scalar, value)


def for_document(value: Value) -> Value:
    """Convert jsonb for storage. Raises Failed for a value that would not be read back the same."""

    def scalar(each: Value) -> Value:
        if type(each) is JsonNull:
            raise unsupported_value("storing a JSON null as a whole value")
        if not is_number(each):
            return each
        found = json_number(Decimal(digits_of(each)))
        if found is None or write(found) != write(each):
            raise unsupported_value(f"storing {write(each):.40} in jsonb, which would change its digits,")
        return found

    return _mapped(scalar, value)


def read(text: str) -> Value:
    def number(digits: str) -> Decimal:
        return Decimal(read_numeric(digits))

    def refuse(_: str) -> None:
        raise invalid_text("json", text)

    def scalar(each: Value) -> Value:
        if type(each) is str:
            each.encode()  # Fails for half of a surrogate pair.
            if "\0" in each:
                raise Failed("22P05", "unsupported Unicode escape sequence: \\u0000")
        return each

    try:
        found = json.loads(text, parse_float=number, parse_int=number, parse_constant=refuse)
        return _outer(_mapped(scalar, found))
    except ValueError:
        raise invalid_text("json", text) from None
    except RecursionError:
        raise Failed(LIMIT_EXCEEDED, f"jsonb is nested more than {_DEPTH_MAX} levels deep") from None


def _names(value: dict[str, Value]) -> list[str]:
    return sorted(value, key=lambda name: (len(name.encode()), name))


def ranked(value: Value) -> list[Value]:
    """A list that the engine sorts as PostgreSQL sorts the value. An empty array is the least of all."""
    return [] if value == [] else _ranked(value)


def _ranked(value: Value) -> list[Value]:
    rank = _KINDS_IN_ORDER.index(kind(_outer(value)))
    if type(value) is dict:
        return [rank, len(value), *[[name, _ranked(value[name])] for name in _names(value)]]
    return [rank, len(value), *map(_ranked, value)] if type(value) is list else [rank, inner(value)]


def write(value: Value) -> str:
    if type(value) is dict:
        members = [f"{write(name)}: {write(value[name])}" for name in _names(value)]
        return bounded("{" + ", ".join(members) + "}")
    if type(value) is list:
        return bounded(f"[{', '.join(map(write, value))}]")
    if is_number(value):
        return decimal_text(Decimal(digits_of(value)))
    return json.dumps(inner(value), ensure_ascii=False)


def as_text(value: Value) -> str | None:
    """The result of `->>`."""
    return None if inner(value) is None else value if type(value) is str else write(value)


def member(value: Value, name: str) -> Value:
    return _outer(value[name]) if type(value) is dict and name in value else None


def element(value: Value, place: int) -> Value:
    """`value -> place`: an array element, from 0 or from the end. A scalar acts as a one-element array."""
    items = value if type(value) is list else [] if type(value) is dict else [value]
    return _outer(items[place]) if -len(items) <= place < len(items) else None


def at_path(value: Value, path: Sequence[str | None]) -> Value:
    for step in path:
        if step is None:
            return None
        if type(value) is not list:
            value = member(value, step)
            continue
        value = None if (place := place_of(step)) is None else element(value, place)
    return value


def place_of(step: str) -> int | None:
    """Parse a path step as an array index; None if it is not an integer."""
    signed = step.lstrip(" \t\n\r\v\f")
    digits = signed[1:] if signed[:1] in ("+", "-") else signed
    return int(signed) if digits.isascii() and digits.isdigit() and len(digits) < 100 else None


def has(value: Value, name: str) -> bool:
    return name in value if type(value) in (dict, list) else type(value) is str and value == name


def has_names(quantifier: Callable[[Iterable[bool]], bool], value: Value, names: list[str | None]) -> bool:
    """`?|` with `any`, and `?&` with `all`."""
    items = value if type(value) in (dict, list) else [value]
    present = {each for each in items if type(each) is str}
    return quantifier(each in present for each in names if each is not None)


def contains(value: Value, part: Value) -> bool:
    steps = 0

    def is_inside(whole: Value, wanted: Value) -> bool:
        nonlocal steps
        check_work(steps := steps + 10)
        if kind(_outer(whole)) != kind(_outer(wanted)):
            return False
        if type(wanted) is dict:
            return all(name in whole and is_inside(whole[name], each) for name, each in wanted.items())
        if type(wanted) is list:
            check_work(steps := steps + len(whole) + len(wanted))
            nested = [each for each in whole if type(each) in (dict, list)]
            scalars = {order_key(each) for each in whole if type(each) not in (dict, list)}
            return all(
                any(is_inside(other, each) for other in nested)
                if type(each) in (dict, list)
                else order_key(each) in scalars
                for each in wanted
            )
        return order_key(whole) == order_key(wanted)

    return is_inside(value, [inner(part)] if type(value) is list and type(part) not in (dict, list) else part)


def joined(left: Value, right: Value) -> Value:
    if type(left) is type(right) is dict:
        return checked(left | right)
    return checked(
        [item for each in (left, right) for item in (each if type(each) is list else [inner(each)])]
    )


def checked(value: Value) -> Value:
    """Check the depth and the size of a new value."""
    write(_mapped(inner, value))
    return value


def array_length(value: Value) -> int:
    if type(value) is not list:
        raise Failed(INVALID_ARGUMENT, f"cannot get array length of a jsonb {kind(value)}")
    return len(value)


def scalar(wanted: str, value: Value) -> Value:
    """Extract a jsonb "number" or "boolean" for a cast. Raises Failed if the kind is not `wanted`."""
    if kind(value) != wanted:
        raise Failed(INVALID_ARGUMENT, f"cannot cast jsonb {kind(value)} to a {wanted}")
    return value if wanted == "boolean" else DeclaredDecimal(write(value))
