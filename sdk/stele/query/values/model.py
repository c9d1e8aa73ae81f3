"""The values of PartiQL, and conversions between them.

NULL is None. MISSING is the result of a path that leads nowhere. A bag is a list without an order. Numbers
are int and float, as in JSON, or decimals (stele.query.values.decimals); times are Timestamp. Statements over
Ion have Exact for values with more information than these types hold.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, NamedTuple

from stele.format.limits import INTEGER_MAX
from stele.query.errors import EvaluationFailed
from stele.query.values.decimals import NUMBER_TYPES as NUMBER_TYPES
from stele.query.values.decimals import Double as Double
from stele.query.values.decimals import decimal_text
from stele.query.values.timestamps import Timestamp

Value = Any
Binary = Callable[[Value, Value], Value]

_TIME_LENGTH_MAX = 64
"""Longer texts are not times, and would fill the memory as keys of the cache."""


class Missing:
    """The type of MISSING."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "MISSING"

    def __bool__(self) -> bool:
        return False


MISSING: Final = Missing()


class Bag(list[Any]):
    """A collection without an order."""

    __slots__ = ()


class Exact:
    """A wrapper for an Ion value with extra detail, such as annotations.

    Operators see the simplified value `plain`. The original, `whole`, is returned and stored.
    """

    __slots__ = ("_plain", "_plain_of", "whole")

    def __init__(
        self, plain: Value, whole: object, plain_of: Callable[[object], Value] | None = None
    ) -> None:
        """Wrap the Ion value `whole`. Its simplified value is `plain`, or lazily `plain_of(whole)`."""
        self._plain = plain
        self._plain_of = plain_of
        self.whole = whole

    @property
    def plain(self) -> Value:
        if self._plain_of is not None:
            self._plain = self._plain_of(self.whole)
            self._plain_of = None
        return self._plain


class Fields(tuple[tuple[str, Value], ...]):
    """An object that may have repeated names."""

    __slots__ = ()


def plain(value: Value) -> Value:
    """Unwrap an Exact value for use by operators. Other values are unchanged."""
    return value.plain if type(value) is Exact else value


class Literals(NamedTuple):
    """A dialect's parsers for fractional numbers and Ion literals in a statement.

    `ion` raises ValueError. `are_exact`: documents and parameters may contain `Exact` wrappers, which keep
    Ion details such as annotations. `edited(whole, before, after)` rebuilds the Ion collection `whole` after
    its simplified value has changed from `before` to `after`, or raises EvaluationFailed.
    `are_lifted`: the text is a template, with placeholders for literals (stele.query.syntax.templates).
    """

    fraction: Callable[[str], Value]
    ion: Callable[[str], Value]
    are_exact: bool = False
    edited: Callable[[object, Value, Value], Value] | None = None
    are_lifted: bool = False


def is_known(value: Value) -> bool:
    """Whether a value is neither NULL nor MISSING."""
    return value is not None and value is not MISSING


def is_number(value: Value) -> bool:
    """Whether a value is a number. Unlike in Python, booleans are not."""
    return type(value) in NUMBER_TYPES


def unknown(*values: Value) -> Value:
    """MISSING if any operand is MISSING, else NULL if any is NULL, else False."""
    if any(each is MISSING for each in values):
        return MISSING
    return None if any(each is None for each in values) else False


def shown(value: Value) -> str:
    """Format a value for an error message, in at most 40 characters."""
    if isinstance(value, Timestamp | Decimal):
        return f"{value!s:.40}"
    return "NULL" if value is None else f"{value!r:.40}"


def kind_of(value: Value) -> str:
    """The type of a value, for errors."""
    value = plain(value)
    if value is None or value is MISSING:
        return "null" if value is None else "missing"
    if isinstance(value, bool):
        return "a boolean"
    if isinstance(value, Bag):
        return "a bag"
    for type_, name in (
        (str, "a text"),
        (dict, "an object"),
        (list, "an array"),
        ((int, float, Decimal), "a number"),
    ):
        if isinstance(value, type_):
            return name
    return f"a {type(value).__name__.lower()}"


def may_equal_key(value: Value) -> bool:
    """Whether a comparison of a document's key, which is text, with this value makes sense."""
    return value is None or value is MISSING or type(value) in (str, Timestamp)


def written(value: Value) -> str:
    """Format a value for an error message, with booleans in lower case."""
    return f"{value}".lower() if type(value) is bool else f"{value}"


def object_of(pairs: Iterable[tuple[str, Value]]) -> dict[str, Value]:
    """An object, without MISSING fields. Raises EvaluationFailed for a repeated name."""
    made: dict[str, Value] = {}
    for name, value in pairs:
        if value is MISSING:
            continue
        if name in made:
            raise EvaluationFailed(
                f"an object has two fields named {name!r}: one of the values would be lost"
            )
        made[name] = value
    return made


def time_in(text: str) -> Timestamp | str:
    """Parse a time in the format of documents; return other strings unchanged."""
    return _parsed(text) if len(text) <= _TIME_LENGTH_MAX else text


@lru_cache(1024)
def _parsed(text: str) -> Timestamp | str:
    try:
        return Timestamp.stored(text)
    except ValueError:
        return text


def as_text(value: Value) -> Value:
    """A number, a boolean or a time as text. Other values are unchanged."""
    if isinstance(value, Decimal) and type(value) is not Double:
        return decimal_text(value)
    value = as_whole(float(value) if type(value) is Double else stored(value))
    return written(value) if is_number(value) or type(value) is bool else value


def stored(value: Value) -> Value:
    """Convert a time to its stored string. Other values are unchanged."""
    return value.in_json if type(value) is Timestamp else value


def as_time(value: Value) -> Value:
    """Parse a time string as a Timestamp. Other values are unchanged."""
    return time_in(value) if type(value) is str else value


def as_whole(value: Value) -> Value:
    """Convert 5.0 to 5, as JSON does not tell them apart. Other values are unchanged."""
    if type(value) is float:
        return int(value) if value.is_integer() and abs(value) <= INTEGER_MAX else value
    is_whole = isinstance(value, Decimal) and value.copy_abs() <= INTEGER_MAX and value == int(value)
    return int(value) if is_whole else value
