"""Map the values in a condition to the index ranges that can match them.

An index orders declared decimals and times by value, and all other values by their JSON form. So a time in an
undeclared field is indexed as a string, and so is an Ion number that is stored as a string.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from datetime import date
from decimal import Decimal
from functools import lru_cache
from typing import Final, Literal, NamedTuple

import msgspec

from stele.common.sized_cache import sized_cache
from stele.query.values import ranges
from stele.query.values.decimals import DeclaredDecimal, as_number, digits_of
from stele.query.values.model import MISSING, Bag, Value, as_time, is_number, plain
from stele.query.values.number_texts import ANY_SHAPE, DIGITS_AS_ZEROS, number_shape
from stele.query.values.order import ABSENT, TEXT, TIME, order_key, sort_text
from stele.query.values.ranges import Span
from stele.query.values.timestamps import DAY_NS, Timestamp

_MINUTE_NS = 60_000_000_000
_OFFSET_MAX_MIN = 24 * 60
YEAR, DAY, MINUTE, SECOND = map(len, ("2026", "2026-12-22", "2026-12-22T18:00", "2026-12-22T18:00:00"))
_UNITS_NS = {YEAR: 366 * DAY_NS, DAY: DAY_NS, MINUTE: _MINUTE_NS, SECOND: _MINUTE_NS // 60}

NUMBER_TEXTS: Final = Span((TEXT, "+"), (TEXT, ":"))
"""The texts that begin like a number or a time."""

_DIGIT_TEXTS = Span((TEXT, "0"), (TEXT, ":"))
_NO_DIGIT_TEXTS = [Span((), _DIGIT_TEXTS.low), Span(_DIGIT_TEXTS.high, (ABSENT,))]
_FIRST_S, _LAST_S = -62_135_596_800, 253_402_300_799
"""The first and the last second of the years 1 to 9999, in Unix time."""

KIND_BITS: Final = {each: 1 << order_key(each())[0] for each in (bool, int, float, str, list, dict)}
"""The bit of `Contents.kinds` for each type of JSON."""


def shape_of(text: str) -> str:
    """Mask the digits of a time string, except its zone: "0000-00-00T00:00+01:00".

    Strings of the same shape sort chronologically.
    """
    zone = text[MINUTE:].lstrip("0123456789:.")
    return text.removesuffix(zone).translate(DIGITS_AS_ZEROS) + zone


class TimeTexts(msgspec.Struct, frozen=True, array_like=True):
    """A summary of the formats and UTC offsets of the time strings in a field.

    The strings' first `length` characters sort by local time. `separator` stands between date and hour.
    `shape` is their common format, such as "0000-00-00T00:00+01:00", or empty if the formats differ.
    """

    length: int = YEAR
    separator: str = "T"
    least_offset_min: int = -_OFFSET_MAX_MIN
    most_offset_min: int = _OFFSET_MAX_MIN
    shape: str = ""

    @property
    def disorder_ns(self) -> int:
        """The most by which these timestamps can be out of order when they are sorted as strings."""
        return _UNITS_NS[self.length] + (self.most_offset_min - self.least_offset_min) * _MINUTE_NS

    def beyond(self, value: Timestamp, *, later: bool) -> list[Span]:
        """Spans covering all time strings from `value` on if `later`, else up to `value`."""
        offset_min = self.least_offset_min if later else self.most_offset_min
        day, of_day_ns = divmod(value.instant_ns + offset_min * _MINUTE_NS, DAY_NS)
        if self.length == YEAR or not 1 <= day <= date.max.toordinal():
            return ranges.times(value, later=later)
        same = ranges.beginning_with(self._prefix(day, of_day_ns))
        return [Span(same.low, _DIGIT_TEXTS.high) if later else Span(_DIGIT_TEXTS.low, same.high)]

    def exact_bound(self, operator: str, text: str) -> str | None:
        """A string that divides these strings by characters as `<operator> text` does by instant, if any."""
        time = as_time(text)
        if type(time) is not Timestamp:
            return None
        if self.shape == shape_of(text):
            return text
        if (
            operator not in (">=", "<")
            or self.length == YEAR
            or self.least_offset_min != self.most_offset_min
        ):
            return None
        day, of_day_ns = divmod(time.instant_ns + self.least_offset_min * _MINUTE_NS, DAY_NS)
        is_whole = 1 <= day <= date.max.toordinal() and not of_day_ns % _UNITS_NS[self.length]
        return self._prefix(day, of_day_ns) if is_whole else None

    def _prefix(self, day: int, of_day_ns: int) -> str:
        """The first `length` characters of the strings with this local time."""
        minutes, second = divmod(of_day_ns // _UNITS_NS[SECOND], 60)
        local = f"{date.fromordinal(day)}{self.separator}{minutes // 60:02}:{minutes % 60:02}:{second:02}"
        return local[: self.length]


class Contents(msgspec.Struct, frozen=True, omit_defaults=True):
    """Which kinds of values an indexed field may have that need special handling.

    Queries compare these values differently from their index keys: for example, times stored as strings.
    """

    times: TimeTexts | None = None
    has_digit_texts: bool = False
    """Whether the field may have strings that begin with a digit and are not times."""
    has_number_texts: bool = False
    """Whether the field may have numeric strings, such as "12.5"."""
    has_ion_numbers: bool = False
    """Whether the field may have Ion numbers that are stored as JSON strings."""
    has_inner_texts: bool = False
    """Whether the field may have arrays or objects that contain times, or Ion numbers stored as strings."""
    has_other_case: bool = False
    """A document has the field under a name in another case."""
    kinds: int = 0
    """Has the bit `1 << kind` for each kind of `order_key` in the field. Time strings count as TIME."""
    number_shape: str = ""
    """The common `number_shape` of the numeric strings; empty if there are none."""
    has_dead_ends: bool = False
    """The path of a nested field crosses an array or a scalar in a document, which is indexed as null."""

    def within(self, spans: Sequence[Span]) -> list[Span]:
        """The parts of `spans` in which the field may have known values."""
        return ranges.intersection(spans, _spans_of_kinds(self.kinds))

    @property
    def is_mixed(self) -> bool:
        """Whether the field may have values of several types. A time string is a text."""
        return self.kinds.bit_count() > 1 and self.kinds != 1 << TIME | 1 << TEXT

    def others(self, values: Sequence[Value]) -> list[Span]:
        """The spans in which the field may have values of other types than `values`."""
        if len(values) == 1 and self.kinds == KIND_BITS.get(type(values[0])):  # As for most lookups.
            return []
        return self.within(ranges.others(values))

    def may_misorder(self, text: str) -> bool:
        """Whether a numeric string and one of the field may sort differently as numbers."""
        shape = number_shape(text)
        return bool(self.number_shape) and (shape == ANY_SHAPE or shape != self.number_shape)

    @property
    def misplaces_times(self) -> bool:
        """Whether the index's string order may differ from the sort order of the times."""
        return self.times is not None and (self.has_digit_texts or not self.times.shape)


ALL_KINDS: Final = (1 << ABSENT) - 1
ANYTHING: Final = Contents(TimeTexts(), True, True, True, True, True, ALL_KINDS, ANY_SHAPE, True)
"""The worst-case statistics of an indexed field: it may hold every kind of value."""

Declared = Literal["", "number", "time", "inside"]
"""The declared type by which an index orders a field.

Empty: the JSON value is used. "inside": the field is an array or object with typed elements or members.
"""


class Matches(NamedTuple):
    """The single values and the spans to read from an index for an equality."""

    values: list[Value]
    spans: list[Span]


class IndexField:
    """Translates comparisons on one indexed field into the index values and ranges to scan."""

    def __init__(self, declared: Declared, contents: Callable[[bool], Contents]) -> None:
        """`contents(may_scan)` says which kinds of values the field has.

        With True, it may scan the table to find out. With False, it may return ANYTHING, meaning unknown.
        """
        self.declared = declared
        self.contents = contents

    def taken(self, value: Value) -> Value:
        """Coerce the operand of a comparison to this field's declared type."""
        value = plain(value)
        if self.declared == "number":
            return Decimal(digits_of(value)) if is_number(value) else as_number(value)
        return as_time(value) if self.declared == "time" else value

    def compared(self, operator: str, value: Value) -> list[Span]:
        """The index ranges for `field < value`, or `<=`, `>`, `>=`. First coerce `value` with `taken()`."""
        kind, later = type(value), operator[0] == ">"
        if kind is bool or self.declared in ("number", "time"):
            is_scalar = kind in (bool, str, Timestamp) or is_number(value)
            return [ranges.compared(operator, value)] if is_scalar else []
        if is_number(value):
            nearest, is_equal = _nearest(value)
            found = ranges.compared(operator if is_equal else f"{operator[0]}=", nearest)
            return [found, *self._texts_of_numbers(value)]
        if kind is Timestamp:
            return self._times(value, later=later)
        return self._compared_texts(operator, value) if kind is str else []

    def _compared_texts(self, operator: str, text: str) -> list[Span]:
        """Spans for an inequality with a string. Time strings compare by instant (`sort_text`)."""
        if not "0" <= text < ":":
            return [ranges.compared(operator, text)]
        found = [ranges.compared(operator, sort_text(text))]
        contents, moment = self.contents(False), as_time(text)
        if (times := contents.times) is None:
            return found
        later, is_time = operator[0] == ">", type(moment) is Timestamp
        first, last = (moment, moment) if is_time else _times_around(text[: 2 * SECOND])
        if times.length == YEAR or (first == last and not is_time):
            return [*found, *ranges.near_times(first, last)]
        if not contents.has_digit_texts:
            found = ranges.intersection(found, _NO_DIGIT_TEXTS)
        if is_time and times.shape == shape_of(text):
            return [*found, *ranges.intersection([ranges.compared(operator, text)], [_DIGIT_TEXTS])]
        return [*found, *times.beyond(first if later else last, later=later)]

    def others(self, values: Sequence[Value]) -> list[Span]:
        """The index ranges whose types cannot be compared with `values`.

        A statement reads these ranges too, so that it raises the same type error as a full scan would.
        """
        if self.declared in ("number", "time"):
            return ranges.others(values)
        if Timestamp not in map(type, values):
            return self.contents(False).others(values)
        contents = self.contents(True)
        has_digit_texts = contents.has_digit_texts and contents is not ANYTHING
        return contents.within([*ranges.no_times(), *[_DIGIT_TEXTS] * has_digit_texts])

    def dead_ends(self) -> list[Span]:
        """The index ranges of the documents in which the path of this nested field may fail."""
        return [ranges.exactly(None)] * self.contents(False).has_dead_ends

    def equal(self, value: Value) -> Matches:
        """The index values and ranges for `field = value`. First coerce `value` with `taken()`."""
        kind = type(value)
        if value is MISSING or kind is Bag:
            return Matches([], [])
        if kind is list or kind is dict:
            found = MISSING if self.declared else _as_json(value)
            is_exact = found is not MISSING and not self.contents(False).has_inner_texts
            return Matches([found], []) if is_exact else Matches([], [ranges.like_type(value)])
        if self.declared in ("number", "time"):
            return Matches([value], [])
        if is_number(value):
            nearest, is_equal = _nearest(value)
            return Matches([nearest] if is_equal else [], self._texts_of_numbers(value))
        if kind is Timestamp:
            return Matches(
                [], ranges.intersection(*[self._times(value, later=each) for each in (True, False)])
            )
        return Matches([value], [])

    def like_type(self, example: Value) -> list[Span]:
        """Spans with all values of the example's type."""
        if is_number(example):
            return [ranges.like_type(example), *[NUMBER_TEXTS] * self.contents(False).has_ion_numbers]
        return [ranges.like_type(example), *[ranges.like_type("")] * (type(example) is Timestamp)]

    def _times(self, value: Timestamp, *, later: bool) -> list[Span]:
        times = self.contents(False).times
        return [] if times is None else times.beyond(value, later=later)

    def _texts_of_numbers(self, value: Value) -> list[Span]:
        """The extra index range to search for the number `value`: that of strings such as "1.50".

        Empty unless the field has strings that would be compared with `value` numerically.
        """
        contents = self.contents(False)
        takes_texts = type(value) is DeclaredDecimal and contents.has_number_texts
        return [NUMBER_TEXTS] if contents.has_ion_numbers or takes_texts else []


@lru_cache(ALL_KINDS + 1)
def _spans_of_kinds(kinds: int) -> Sequence[Span]:
    found = [Span((kind,), (kind + 1,)) for kind in range(ABSENT) if kinds >> kind & 1 and kind != TIME]
    return ranges.union([*found, *[_DIGIT_TEXTS] * (kinds >> TIME & 1)])


def _nearest(number: Value) -> tuple[int | float, bool]:
    """The float nearest to `number`, and whether the conversion is lossless."""
    try:
        found = float(number)
    except OverflowError:
        found = math.inf if number > 0 else -math.inf
    return found, math.isfinite(found) and order_key(found) == order_key(digits_of(number))


@sized_cache
def _times_around(text: str) -> tuple[Timestamp, Timestamp]:
    """The two consecutive whole-second times whose UTC strings sort just before and just after `text`.

    Both are the same time if `text` sorts before or after all time strings.
    """
    seconds = range(_FIRST_S, _LAST_S + 1)
    after = _FIRST_S + bisect_left(seconds, text, key=lambda each: Timestamp.at(each * 1_000_000).in_utc)
    first, last = (Timestamp.at(each * 1_000_000) for each in (max(after - 1, _FIRST_S), min(after, _LAST_S)))
    return first, last


def _as_json(value: Value) -> Value:
    """Convert `value` to JSON for an index lookup. Returns MISSING if it has no unique, exact JSON form."""
    value = plain(value)
    if type(value) is list:
        items = [None if each is MISSING else _as_json(each) for each in value]
        return MISSING if MISSING in items else items
    if type(value) is dict:
        fields = {name: _as_json(each) for name, each in value.items()}
        return MISSING if MISSING in fields.values() else fields
    if is_number(value):
        nearest, is_equal = _nearest(value)
        return nearest if is_equal else MISSING
    return MISSING if isinstance(value, (Timestamp, Bag)) else value
