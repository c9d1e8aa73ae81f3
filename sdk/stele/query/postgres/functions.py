"""The functions of PostgreSQL's dialect."""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC
from decimal import ROUND_CEILING, ROUND_DOWN, ROUND_FLOOR, ROUND_HALF_UP, Decimal
from functools import partial

from stele.query.postgres import (
    addresses,
    bytea,
    floats,
    intervals,
    json_texts,
    jsonb,
    jsonb_edits,
    letters,
    numeric,
    powers,
    quoting,
    regex,
    text_forms,
    texts,
    time_fields,
    time_patterns,
    times,
    volatile,
    zones,
)
from stele.query.postgres.advice import SEQUENCES
from stele.query.postgres.casts import (
    TIMES,
    Convert,
    applied,
    can_coerce,
    coerce,
    for_comparing,
    for_each,
    order_of,
    same,
    settled,
    sortable,
    then,
    unified,
)
from stele.query.postgres.operators import OPERATORS, array_of, compared_types, concatenated, operator, padded
from stele.query.postgres.session import SESSION_FUNCTIONS
from stele.query.postgres.signatures import Compute, Signature, Zoned, resolved, signature, undefined, zoned
from stele.query.postgres.sqlstates import (
    INVALID_ARGUMENT,
    NOT_SUPPORTED,
    WRONG_TYPE,
    Failed,
    Invalid,
)
from stele.query.postgres.text_hash import hashtext
from stele.query.postgres.tokens import CHANGING_COUNTERS, READING_COUNTERS
from stele.query.postgres.types import (
    DATE,
    FLOATS,
    INT4,
    INTEGERS,
    JSON,
    JSONB,
    TEXT,
    TIMESTAMP,
    TIMESTAMPTZ,
    UNKNOWN,
    Type,
    Typed,
)
from stele.query.syntax.tree import Call, Literal_
from stele.query.values.model import Value
from stele.query.values.order import order_key
from stele.query.values.routines import Routine

_Entry = tuple[str, str, Compute]
"""An SQL function, as (space-separated names, type signature as text, implementation)."""

_ARGUMENTS_MAX = 100
_WHOLE_HOURS = re.compile(r"T[0-9:.]+[+-][0-9]{2}(?!:)")
_CLOCKS = {
    "now": TIMESTAMPTZ,
    "current_timestamp": TIMESTAMPTZ,
    "transaction_timestamp": TIMESTAMPTZ,
    "localtimestamp": TIMESTAMP,
    "current_date": DATE,
}
_OF_CONTEXT = {
    **volatile.FUNCTIONS,
    **{name: (compute, TEXT) for name, compute in SESSION_FUNCTIONS.items()},
    "statement_timestamp": (lambda context: context.statement_time, TIMESTAMPTZ),
}
"""Functions without arguments that read the run's context. No query with one of them can be cosigned."""


def _sign(value: Value) -> int:
    return int(value > 0) - int(value < 0)


def _float_root(value: float) -> float:
    numeric.check_root(value)
    return math.sqrt(value)


def _md5(data: bytes) -> str:
    return hashlib.md5(data, usedforsecurity=False).hexdigest()


def _of_numbers() -> Iterator[_Entry]:
    for each in INTEGERS:
        yield "abs", f"{each} -> {each}", then(abs, numeric.in_range(each))
    for each in FLOATS:
        yield "abs", f"{each} -> {each}", math.fabs
    yield "abs", "numeric -> numeric", then(Decimal.copy_abs, numeric.numeric)
    yield "sign", "numeric -> numeric", then(_sign, numeric.numeric)
    yield "sign", "float8 -> float8", then(_sign, float)
    roundings: tuple[tuple[str, str, Callable[[float], int]], ...] = (
        ("round", ROUND_HALF_UP, round),
        ("trunc", ROUND_DOWN, math.trunc),
        ("ceil ceiling", ROUND_CEILING, math.ceil),
        ("floor", ROUND_FLOOR, math.floor),
    )
    for names, rounding, of_float in roundings:
        yield names, "numeric -> numeric", partial(numeric.rounded, rounding=rounding)
        yield names, "float8 -> float8", partial(floats.whole, of_float)
        if names in ("round", "trunc"):
            yield names, "numeric int4 -> numeric", partial(numeric.rounded, rounding=rounding)
    yield (
        "div",
        "numeric numeric -> numeric",
        lambda left, right: numeric.numeric(numeric.EXACT.divide_int(left, numeric.nonzero(right))),
    )
    yield "scale", "numeric -> int4", numeric.scale_of
    yield "sqrt", "numeric -> numeric", numeric.square_root
    yield "sqrt", "float8 -> float8", _float_root
    yield "exp", "float8 -> float8", floats.exponential
    yield "ln", "float8 -> float8", partial(floats.logarithm, math.log)
    yield "log log10", "float8 -> float8", partial(floats.logarithm, math.log10)
    yield "exp", "numeric -> numeric", powers.exp
    yield "ln", "numeric -> numeric", powers.ln
    yield "log log10", "numeric -> numeric", partial(powers.log, Decimal(10))
    yield "log", "numeric numeric -> numeric", powers.log
    for name, compute in floats.TRIGONOMETRY.items():
        yield name, "float8 -> float8", compute
    yield "atan2", "float8 float8 -> float8", math.atan2
    yield "pi", "-> float8", lambda: math.pi


def _of_texts() -> Iterator[_Entry]:
    for each in ("text", "bpchar"):
        yield "length char_length character_length", f"{each} -> int4", len
    yield "octet_length", "text -> int4", lambda text: len(text.encode())
    yield "bit_length", "text -> int4", lambda text: 8 * len(text.encode())
    yield "lower", "text -> text", letters.lower
    yield "upper", "text -> text", letters.upper
    yield "initcap", "text -> text", letters.initcap
    yield "reverse", "text -> text", lambda text: text[::-1]
    yield "md5", "text -> text", then(str.encode, _md5)
    yield "hashtext", "text -> int4", hashtext
    yield "ascii", "text -> int4", lambda text: ord(text[:1] or "\0")
    yield "chr", "int4 -> text", texts.character
    for more in ("", "int4"):
        yield "substring substr", f"text int4 {more} -> text", texts.substring
        yield "overlay", f"text text int4 {more} -> text", texts.overlay
    for more in ("", "text"):
        yield "substring", f"text text {more} -> text", None if more else regex.substring
        yield "regexp_replace", f"text text text {more} -> text", regex.replaced
        for side in "lrb":
            yield f"{side}trim", f"text {more} -> text", partial(texts.trimmed, side)
        for side in "lr":
            yield f"{side}pad", f"text int4 {more} -> text", partial(texts.padded, side)
    yield "left", "text int4 -> text", lambda text, count: text[:count]
    yield "right", "text int4 -> text", texts.last
    yield "position strpos", "text text -> int4", lambda text, part: text.find(part) + 1
    yield "starts_with", "text text -> bool", str.startswith
    yield "repeat", "text int4 -> text", texts.repeated
    yield "replace", "text text text -> text", texts.replaced
    yield "translate", "text text text -> text", texts.translated
    yield "split_part", "text text int4 -> text", texts.split_part


def _of_bytes() -> Iterator[_Entry]:
    yield "length octet_length", "bytea -> int4", then(bytea.bytes_of, len)
    yield "encode", "bytea text -> text", bytea.encoded
    yield "decode", "text text -> bytea", bytea.decoded
    yield "md5", "bytea -> text", then(bytea.bytes_of, _md5)
    yield (
        "sha256",
        "bytea -> bytea",
        lambda value: bytea.of_bytes(hashlib.sha256(bytea.bytes_of(value)).digest()),
    )


def _of_addresses() -> Iterator[_Entry]:
    yield "host", "inet -> text", addresses.host
    yield "masklen", "inet -> int4", addresses.mask_length
    yield "network", "inet -> cidr", addresses.network
    yield "family", "inet -> int4", lambda value: 6 if ":" in value else 4


def _of_times_and_jsonb() -> Iterator[_Entry]:
    for each in (*TIMES, "time", "interval"):
        yield "extract", f"text {each} -> numeric", zoned(each, partial(time_fields.extract, each))
        yield "date_part", f"text {each} -> float8", zoned(each, partial(time_fields.date_part, each))
    for each, other in (("timestamp", "timestamptz"), ("timestamptz", "timestamp")):
        yield "date_trunc", f"text {each} -> {each}", zoned(each, time_fields.truncated)
        yield "to_char", f"{each} text -> text", zoned(each, partial(time_fields.to_char, each))
        yield "age", f"{each} {each} -> interval", zoned(each, times.age)
        for zone in ("text", "interval"):
            yield "timezone", f"{zone} {each} -> {other}", partial(times.at_zone, each)
        yield "date", f"{each} -> date", zoned(each, times.to_day)
    yield "date_trunc", "text timestamptz text -> timestamptz", time_fields.truncated_in
    yield "date_trunc", "text interval -> interval", time_fields.truncated_interval
    yield "make_interval", f"{'int4 ' * 6} float8 -> interval", intervals.made
    for each in ("interval", "numeric", "float8"):
        yield "to_char", f"{each} text -> text", None
    yield "to_timestamp", "float8 -> timestamptz", times.of_epoch
    yield "to_timestamp", "text text -> timestamptz", Zoned(time_patterns.to_timestamp)
    yield "to_date", "text text -> date", time_patterns.to_date
    yield "make_date", "int4 int4 int4 -> date", then(times.midnight, times.day)
    yield "jsonb_typeof", "jsonb -> text", jsonb.kind
    yield "jsonb_array_length", "jsonb -> int4", jsonb.array_length
    for more in ("", "bool"):
        yield "jsonb_set", f"jsonb _text jsonb {more} -> jsonb", jsonb_edits.with_value
    yield "json_typeof", "json -> text", json_texts.kind
    yield "json_array_length", "json -> int4", json_texts.array_length


FUNCTIONS: dict[str, list[Signature]] = defaultdict(
    list,
    mod=OPERATORS["%"],
    power=OPERATORS["^"],
    pow=OPERATORS["^"],
    string_to_array=[signature("text text -> _text", texts.split, "all")],
)
"""The functions with fixed types."""

for _names, _text, _compute in (
    *_of_numbers(),
    *_of_texts(),
    *_of_bytes(),
    *_of_addresses(),
    *_of_times_and_jsonb(),
):
    for _name in _names.split():
        FUNCTIONS[_name].append(signature(_text, _compute))


# Functions of any type.


def _choice(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    """COALESCE, GREATEST and LEAST, which skip nulls."""
    arguments = unified(arguments, name.upper())
    if name != "coalesce":
        sortable(arguments[0])
    key = then(order_of(arguments[0].type), order_key)

    def compute(values: Iterable[Value]) -> Value:
        known = (each for each in values if each is not None)
        if name == "coalesce":
            return next(known, None)
        return (max if name == "greatest" else min)(known, key=key, default=None)

    return applied(name, compute, arguments, arguments[0].type, at, "lazy")


def _null_if(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    # PostgreSQL compares cidr values as inet, which other comparisons skip so that an index applies.
    compared = compared_types(arguments[0], arguments[1], at)
    types = [Type("inet") if each.name == "cidr" else each for each in compared]
    left, right = (
        each if each.type.name == type_.name else coerce(each, type_)
        for each, type_ in zip(arguments, types, strict=True)
    )
    first, second = for_comparing(left.type, right.type), for_comparing(right.type, left.type)

    def compute(value: Value, other: Value) -> Value:
        is_known = value is not None and other is not None
        return None if is_known and order_key(first(value)) == order_key(second(other)) else value

    return applied(name, compute, (left, right), left.type, at, "all")


def _concat(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    """concat and concat_ws, which skip nulls."""
    separator = Typed(Literal_(""), TEXT) if name == "concat" else coerce(arguments[0], TEXT)
    parts = [*map(settled, arguments[name != "concat" :])]
    writers = [text_forms.writer(each.type) for each in parts]

    def compute(between: str | None, *values: Value) -> str | None:
        found = [write(each) for write, each in zip(writers, values, strict=True)]
        return (
            None if between is None else texts.joined(between, [each for each in found if each is not None])
        )

    return applied(name, compute, (separator, *parts), TEXT, at, "all")


def _format(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    pattern, parts = coerce(arguments[0], TEXT), [*map(settled, arguments[1:])]
    writers = [text_forms.writer(each.type) for each in parts]

    def compute(text: str | None, *values: Value) -> str | None:
        found = [write(each) for write, each in zip(writers, values, strict=True)]
        return None if text is None else quoting.formatted(text, found)

    return applied(name, compute, (pattern, *parts), TEXT, at, "all")


def to_jsonb(type_: Type) -> Convert:
    """Return a function that converts a non-null value of `type_` to a jsonb element."""
    if type_.is_array:
        return for_each(to_jsonb(type_.element))
    if type_.name in ("jsonb", "bool"):
        return jsonb.inner
    if type_ == JSON:
        return then(jsonb.read, jsonb.inner)
    write = text_forms.writer(type_)
    if type_.category == "N":
        return then(then(write, numeric.read_numeric), Decimal)
    if type_.category == "D":
        return then(write, lambda text: _WHOLE_HOURS.sub(r"\g<0>:00", text.replace(" ", "T", 1)))
    return write


def to_json(type_: Type) -> Convert:
    """Return a function that converts a non-null value of `type_` to JSON text."""
    if type_.is_array:
        return then(for_each(to_json(type_.element)), partial(json_texts.array, between=","))
    if type_ in (JSON, JSONB) or type_.category == "N":
        return text_forms.writer(type_)
    return then(to_jsonb(type_), partial(json.dumps, ensure_ascii=False))


def _to_key(type_: Type, result: Type, at: int) -> Convert:
    if type_.is_array or type_ in (JSON, JSONB):
        raise Invalid(INVALID_ARGUMENT, "key value must be scalar, not array, composite, or json", at)
    return then(then(to_json(type_), json_texts.as_text), to_json(TEXT) if result == JSON else same)


def _built(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    """Analyze a call of to_jsonb, jsonb_build_array, jsonb_build_object, or their json variants."""
    result, converter = (JSONB, to_jsonb) if "jsonb" in name else (JSON, to_json)
    if name.startswith("to_"):
        if (type_ := _typed(arguments[0], at).type) in (JSON, JSONB):
            return coerce(arguments[0], result, "explicit")
        return applied(name, converter(type_), arguments, result, at)
    arguments = [*map(settled, arguments)]
    converters = [converter(each.type) for each in arguments]
    if name.endswith("object"):
        converters[::2] = [_to_key(each.type, result, at) for each in arguments[::2]]

    def compute(*values: Value) -> Value:
        items = [
            None if each is None else convert(each) for convert, each in zip(converters, values, strict=True)
        ]
        if name.endswith("array"):
            return jsonb.checked(items) if result == JSONB else json_texts.array(items)
        if len(items) % 2 or None in items[::2]:
            raise Failed(INVALID_ARGUMENT, f"{name} takes pairs of a key, which is not null, and a value")
        if result == JSON:
            return json_texts.of_pairs(items[::2], items[1::2])
        return jsonb.checked(dict(zip(items[::2], items[1::2], strict=True)))

    return applied(name, compute, arguments, result, at, "all")


def _at_path(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    """jsonb_extract_path, jsonb_extract_path_text, and their json variants."""
    whole, *steps = arguments
    type_ = JSONB if "jsonb" in name else JSON
    if not can_coerce(whole.type, type_) or not all(can_coerce(each.type, TEXT) for each in steps):
        raise undefined(name, arguments, at)
    path = array_of(steps, at, TEXT.array)
    return operator("#>>" if name.endswith("text") else "#>", (coerce(whole, type_), path), at)


def _typed(value: Typed, at: int) -> Typed:
    if value.type == UNKNOWN:
        raise Invalid(WRONG_TYPE, "could not determine polymorphic type because input has type unknown", at)
    return value


def _of_array(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    array, *rest = arguments
    if not array.type.is_array:
        raise undefined(name, arguments, at)
    if name in ("array_append", "array_cat"):
        (other,) = rest
        if other.type != UNKNOWN and other.type.is_array != (name == "array_cat"):
            raise undefined(name, arguments, at)
        is_element = name == "array_append" and other.type == UNKNOWN
        return concatenated(
            array, array_of([coerce(other, array.type.element.bare)]) if is_element else other, at
        )
    if name == "array_to_string":
        write = text_forms.writer(array.type.element)

        def joined(items: list[Value], between: str) -> str:
            return texts.joined(between, [each for each in map(write, items) if each is not None])

        return applied(name, joined, (array, coerce(rest[0], TEXT)), TEXT, at)

    def bound(items: list[Value], dimension: int) -> int | None:
        return None if not items or dimension != 1 else 1 if name == "array_lower" else len(items)

    return applied(name, bound if rest else len, (array, *[coerce(each, INT4) for each in rest]), INT4, at)


def _enum_range(name: str, arguments: Sequence[Typed], at: int) -> Typed:
    if (type_ := arguments[0].type).enum is None or type_.is_array:
        raise undefined(name, arguments, at)
    labels = type_.enum.labels
    return applied(name, lambda value: [*labels], arguments, type_.array, at, "all")


GENERIC: dict[str, tuple[int, int, Callable[[str, Sequence[Typed], int], Typed]]] = {
    **dict.fromkeys(("coalesce", "greatest", "least"), (1, _ARGUMENTS_MAX, _choice)),
    "nullif": (2, 2, _null_if),
    "concat": (1, _ARGUMENTS_MAX, _concat),
    "concat_ws": (2, _ARGUMENTS_MAX, _concat),
    "format": (1, _ARGUMENTS_MAX, _format),
    **dict.fromkeys(("to_json", "to_jsonb"), (1, 1, _built)),
    **dict.fromkeys(("json_build_array", "json_build_object"), (0, _ARGUMENTS_MAX, _built)),
    **dict.fromkeys(("jsonb_build_array", "jsonb_build_object"), (0, _ARGUMENTS_MAX, _built)),
    **dict.fromkeys(("json_extract_path", "json_extract_path_text"), (2, _ARGUMENTS_MAX, _at_path)),
    **dict.fromkeys(("jsonb_extract_path", "jsonb_extract_path_text"), (2, _ARGUMENTS_MAX, _at_path)),
    "enum_range": (1, 1, _enum_range),
    "cardinality": (1, 1, _of_array),
    **dict.fromkeys(
        ("array_length", "array_lower", "array_upper", "array_to_string", "array_append", "array_cat"),
        (2, 2, _of_array),
    ),
}
"""The polymorphic functions: minimum and maximum number of arguments, and the resolver."""


def call(name: str, arguments: Sequence[Typed], at: int = 0) -> Typed:
    """Resolve a function. Raises Invalid."""
    if name == "localtime" and not arguments:
        return coerce(call("localtimestamp", (), at), Type("time"), "explicit")
    if name in _CLOCKS and not arguments:
        now = Typed(Call("UTCNOW", (), at=at), TIMESTAMPTZ)
        zone = UTC if _CLOCKS[name] == TIMESTAMPTZ else zones.session()
        convert = partial(times.to_day if _CLOCKS[name] == DATE else times.to_local, zone)
        return applied("now", convert, [now], _CLOCKS[name], at)
    if name in _OF_CONTEXT and not arguments:
        compute, result = _OF_CONTEXT[name]
        return Typed(Call.of(Routine(name, compute, "context"), (), at=at), result)
    if name in GENERIC and GENERIC[name][0] <= len(arguments) <= GENERIC[name][1]:
        return GENERIC[name][2](name, arguments, at)
    if name.startswith(("pg_advisory_", "pg_try_advisory_")):
        advice = "send it to the gateway in a SELECT of its own, with constants or parameters as its key"
        raise Invalid(NOT_SUPPORTED, f"{name} is not supported in this place: {advice}", at)
    if name in (*CHANGING_COUNTERS, *READING_COUNTERS):
        raise Invalid(NOT_SUPPORTED, f"{name} is not supported in this place: {SEQUENCES}", at)
    if name == "octet_length":
        arguments = [*map(padded, arguments)]
    if name == "trunc" and [each.type for each in arguments] == [UNKNOWN]:  # It also takes MAC addresses.
        raise Invalid("42725", "function trunc(unknown) is not unique: add a cast", at)
    return resolved(name, FUNCTIONS.get(name, ()), arguments, at)
