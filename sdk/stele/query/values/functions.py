"""The functions of PartiQL, with the types of their arguments.

A wrong type gives MISSING.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

from stele.query.errors import EvaluationFailed
from stele.query.values import time_formats
from stele.query.values.arithmetic import SIGNS, average, number, rounded, sum_of, to_whole
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.model import MISSING, Bag, Value, is_known, is_number, plain
from stele.query.values.operators import OF_JSON, TEXT_SIZE_MAX, text
from stele.query.values.order import Key, equals, order_key, sort_key, unique
from stele.query.values.timestamps import EPOCH_NS, Timestamp
from stele.query.values.truncation import truncated

Kind = Literal["text", "number", "whole", "time", "collection", "any"]

_IS: dict[Kind, Callable[[Value], bool]] = {
    "text": lambda value: type(value) is str,
    "number": is_number,
    "whole": lambda value: type(value) is int,
    "time": lambda value: type(value) is Timestamp,
    "collection": lambda value: isinstance(value, (list, dict)),
    "any": lambda value: True,
}


@dataclass(frozen=True, slots=True)
class Function:
    """A built-in function with its signature.

    `kinds` are the types of its arguments, of which `least` are required. `any_number`: all arguments have
    the first type. `takes_unknown`: it is also called with NULL and MISSING. `defaults_to_now`: without
    arguments, it is called with the statement's time.
    """

    compute: Callable[..., Value]
    kinds: tuple[Kind, ...]
    least: int
    any_number: bool = False
    takes_unknown: bool = False
    defaults_to_now: bool = False

    def accepts(self, place: int, value: Value) -> bool:
        """Whether `value` is valid as the argument at the zero-based position `place`."""
        return value is None or value is MISSING or _IS[self.kind(place)](value)

    @property
    def takes_numbers(self) -> bool:
        """Whether all arguments are numbers."""
        return bool(self.kinds) and {"number", "whole"}.issuperset(self.kinds)

    def kind(self, place: int) -> Kind:
        """The type of the argument at this place, from 0."""
        return self.kinds[0 if self.any_number else place]

    def __call__(self, *arguments: Value) -> Value:
        if self.takes_unknown:
            return self.compute(*arguments)
        is_null = False
        kinds = self.kinds[:1] * len(arguments) if self.any_number else self.kinds
        for value, kind in zip(arguments, kinds, strict=False):
            if value is MISSING:
                return MISSING
            if value is None:
                is_null = True
            elif not _IS[kind](value):
                return MISSING
        # MISSING takes precedence over NULL, and may follow it.
        return None if is_null else self.compute(*arguments)


def _function(compute: Callable[..., Value], *kinds: Kind, least: int | None = None) -> Function:
    return Function(compute, kinds, len(kinds) if least is None else least)


def _trim(option: str) -> Callable[..., Value]:
    strip = {"LEADING": str.lstrip, "TRAILING": str.rstrip}.get(option, str.strip)
    return lambda value, characters=" ": strip(value, characters)


def _substring(value: str, start: int, length: int | None = None) -> Value:
    """SUBSTRING. Positions start at 1; those before the first character count toward the length."""
    if length is None:
        return value[max(start, 1) - 1 :]
    if length < 0:
        return MISSING
    return value[max(start, 1) - 1 : max(start + length, 1) - 1]


def _overlay(value: str, other: str, start: int, length: int | None = None) -> Value:
    if start < 1 or (length is not None and length < 0):
        raise EvaluationFailed("OVERLAY begins at 1 or later, and takes no negative length")
    end = start - 1 + (len(other) if length is None else length)
    return text(value[: start - 1] + other + value[end:])


def _replace(value: str, part: str, other: str) -> Value:
    if len(value) + value.count(part) * len(other) > TEXT_SIZE_MAX:
        raise EvaluationFailed(f"TEXT_REPLACE makes a text of more than {TEXT_SIZE_MAX} characters")
    return value.replace(part, other)


def _distinct(values: Value) -> Value:
    return MISSING if type(values) is dict else type(values)(unique(values))


def _null_if(left: Value, right: Value) -> Value:
    return None if equals(left, right) is True else left


def _coalesce(*values: Value) -> Value:
    return next((each for each in values if each is not None and each is not MISSING), None)


def _extreme(choose: Callable[..., Value], key: Key) -> Function:
    """Build GREATEST or LEAST, which ignore NULL and MISSING."""

    def compute(*values: Value) -> Value:
        return choose(filter(is_known, values), key=key, default=None)

    return Function(compute, ("any",), 1, any_number=True, takes_unknown=True)


def _tuple_union(*values: Value) -> Value:
    joined: dict[str, Value] = {}
    for each in values:
        if type(each) is not dict:
            return MISSING
        joined |= each
    return joined


def _extract(option: str) -> Callable[[Timestamp], Value]:
    def compute(moment: Timestamp) -> Value:
        offset_min = moment.offset_min or 0
        match option:
            case "SECOND":
                whole = moment.nanosecond == 0
                return moment.second if whole else (moment.second * 10**9 + moment.nanosecond) / 10**9
            case "TIMEZONE_HOUR":
                return int(offset_min / 60)
            case "TIMEZONE_MINUTE":
                return int(math.fmod(offset_min, 60))
        return getattr(moment, option.lower())

    return compute


def _date_add(option: str) -> Callable[[int, Timestamp], Value]:
    def compute(count: int, moment: Timestamp) -> Value:
        try:
            return moment.plus(option.lower(), count)
        except (ValueError, OverflowError) as error:
            raise EvaluationFailed(f"DATE_ADD: {error}") from error

    return compute


def _to_timestamp(value: str, pattern: str | None = None) -> Value:
    if pattern is not None:
        return time_formats.read(value, pattern)
    try:
        return Timestamp.parse(value)
    except ValueError as error:
        raise EvaluationFailed(f"TO_TIMESTAMP: {error}") from error


def _math(compute: Callable[..., float]) -> Callable[..., Value]:
    """Wrap a function so that it raises EvaluationFailed outside of its domain."""

    def checked(*values: float) -> Value:
        try:
            return number(compute(*map(float, values)))
        except (ValueError, OverflowError) as error:
            raise EvaluationFailed(f"a function has no result for {', '.join(map(str, values))}") from error

    return checked


def _seconds(moment: Timestamp) -> Value:
    """Seconds since 1970."""
    whole, rest = divmod(moment.instant_ns - EPOCH_NS, 10**9)
    return whole if rest == 0 else whole + rest / 10**9


def _time_of(seconds: Any) -> Value:
    try:
        # On Windows, fromtimestamp refuses times before 1970.
        found = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=float(seconds))
    except (ValueError, OverflowError) as error:
        raise EvaluationFailed(f"FROM_UNIXTIME: {seconds} is beyond the years 1 to 9999") from error
    return Timestamp.of(found)


FUNCTIONS: dict[str, Function] = {
    "ABS": _function(lambda value: value if value > 0 else SIGNS["-"](0, value), "number"),
    "BAG": Function(lambda *values: Bag(values), ("any",), 0, any_number=True, takes_unknown=True),
    "BIT_LENGTH": _function(lambda value: 8 * len(value.encode("utf-8", "replace")), "text"),
    "CARDINALITY": _function(len, "collection"),
    "CEIL": _function(lambda value: to_whole(value, math.ceil), "number"),
    "CHAR_LENGTH": _function(len, "text"),
    "CHARACTER_LENGTH": _function(len, "text"),
    "COALESCE": Function(_coalesce, ("any",), 1, any_number=True, takes_unknown=True),
    "CONCAT": Function(lambda *values: text("".join(values)), ("text",), 1, any_number=True),
    "DATE_TRUNC": _function(truncated, "text", "time"),
    "EXISTS": _function(lambda value: len(value) > 0, "collection"),
    "EXP": _function(_math(math.exp), "number"),
    "FILTER_DISTINCT": _function(_distinct, "collection"),
    "FLOOR": _function(lambda value: to_whole(value, math.floor), "number"),
    "FROM_UNIXTIME": _function(_time_of, "number"),
    "GREATEST": _extreme(max, order_key),
    "LEAST": _extreme(min, order_key),
    "LIST": Function(lambda *values: [*values], ("any",), 0, any_number=True, takes_unknown=True),
    "LN": _function(_math(math.log), "number"),
    "LOWER": _function(str.lower, "text"),
    "MOD": _function(OF_JSON["%"], "number", "number"),
    "NULLIF": Function(_null_if, ("any", "any"), 2, takes_unknown=True),
    "OCTET_LENGTH": _function(lambda value: len(value.encode("utf-8", "replace")), "text"),
    "OVERLAY": _function(_overlay, "text", "text", "whole", "whole", least=3),
    "POSITION": _function(lambda part, value: value.find(part) + 1, "text", "text"),
    "POWER": _function(_math(math.pow), "number", "number"),
    "REPLACE": _function(
        lambda value, part, other: _replace(value, part, other) if part else value, "text", "text", "text"
    ),
    "ROUND": _function(rounded, "number", "whole", least=1),
    "SIZE": _function(len, "collection"),
    "SQRT": _function(_math(math.sqrt), "number"),
    "SUBSTRING": _function(_substring, "text", "whole", "whole", least=2),
    "TEXT_REPLACE": _function(_replace, "text", "text", "text"),
    "TO_STRING": _function(time_formats.written, "time", "text"),
    "TO_TIMESTAMP": _function(_to_timestamp, "text", "text", least=1),
    "TUPLEUNION": Function(_tuple_union, ("any",), 0, any_number=True, takes_unknown=True),
    "UNIX_TIMESTAMP": Function(_seconds, ("time",), 0, defaults_to_now=True),
    "UPPER": _function(str.upper, "text"),
    "UTCNOW": Function(lambda now: now, (), 0, defaults_to_now=True),
}

FUNCTIONS |= {
    other: FUNCTIONS[name]
    for other, name in {
        "CEILING": "CEIL",
        "IFNULL": "COALESCE",
        "LENGTH": "CHAR_LENGTH",
        "NOW": "UTCNOW",
        "POW": "POWER",
        "SUBSTR": "SUBSTRING",
    }.items()
}
"""Aliases from other databases."""

JSON_FUNCTIONS = FUNCTIONS | {"GREATEST": _extreme(max, sort_key), "LEAST": _extreme(min, sort_key)}
"""The functions of the JSON dialect. Ledgers of Amazon QLDB use FUNCTIONS."""

OPTIONED: dict[str, Callable[[str], Function]] = {
    "TRIM": lambda option: _function(_trim(option), "text", "text", least=1),
    "EXTRACT": lambda option: _function(_extract(option), "time"),
    "DATE_ADD": lambda option: _function(_date_add(option), "whole", "time"),
    "DATE_DIFF": lambda option: _function(
        lambda start, end: start.until(end, option.lower()), "time", "time"
    ),
}
"""Factories for functions that take a keyword, such as YEAR in `EXTRACT(YEAR FROM t)`."""


# Aggregates, over the known values of a group or a collection.


def _truth(of: Callable[[Sequence[bool]], bool]) -> Callable[[Sequence[Any]], Value]:
    def compute(values: Sequence[Any]) -> Value:
        values = [*map(plain, values)]
        return of(values) if all(type(each) is bool for each in values) else MISSING

    return compute


_AGGREGATES: dict[str, Callable[[Sequence[Any]], Value]] = {
    "SUM": sum_of,
    "AVG": average,
    "ANY": _truth(any),
    "SOME": _truth(any),
    "EVERY": _truth(all),
}


EXTREMES: dict[str, Callable[..., Value]] = {"MIN": min, "MAX": max}


def _extreme_of(function: str, values: Sequence[Any], key: Key) -> Value:
    """Compute MIN or MAX. Numbers of a single type are compared without `key`."""
    is_plain = set(map(type, values)) in ({int}, {float}, {DeclaredDecimal})
    return EXTREMES[function](values, key=None if is_plain else key, default=None)


def aggregate(function: str, values: Sequence[Any], *, distinct: bool, key: Key = order_key) -> Value:
    """Aggregate values that are neither NULL nor MISSING. Without any, COUNT is 0 and the others NULL."""
    if distinct:
        values = list({order_key(each): each for each in values}.values())
    if function == "COUNT":
        return len(values)
    if function in EXTREMES:
        return _extreme_of(function, values, key)
    return _AGGREGATES[function](values) if values else None


def aggregate_function(aggregating: Callable[[list[Value]], Value]) -> Function:
    """A function such as COLL_SUM, which aggregates the known values of one collection."""

    def compute(collection: Value) -> Value:
        if type(collection) is dict:
            return MISSING
        return aggregating([each for each in collection if is_known(each)])

    return _function(compute, "collection")
