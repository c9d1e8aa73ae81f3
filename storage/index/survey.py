"""Tracks indexed values whose key order differs from their order in queries, such as times in strings.

These statistics (a `Survey`) belong to one node, and do not affect the replicated state. Writes record every
document that they add or replace. The node saves the statistics (storage/learned.py), or else scans the table
after a restart. Only the kinds of values are recorded, never the values, and no kind is ever removed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import islice
from typing import Any, Protocol

from msgspec.structs import replace

from stele.query.values.decimals import is_numeric
from stele.query.values.indexed import DAY, KIND_BITS, MINUTE, SECOND, YEAR, Contents, TimeTexts, shape_of
from stele.query.values.model import time_in
from stele.query.values.number_texts import ANY_SHAPE, number_shape
from stele.query.values.order import TEXT, TIME
from stele.query.values.timestamps import Timestamp
from storage import limits

_LENGTHS = {"year": YEAR, "month": YEAR, "day": DAY, "minute": MINUTE, "second": SECOND}
_SHAPES_MAX = 64
_NANOSECONDS = "." + "0" * 9


class SurveyedDocument(Protocol):
    """What the index survey needs to know about a document.

    That is whether field names differ in letter case from the indexed path, and whether a field may have a
    number type of Amazon Ion.
    """

    has_other_case: bool

    def is_dead_end(self, path: tuple[str, ...]) -> bool: ...

    def is_spelled(self, path: tuple[str, ...]) -> bool: ...

    def may_have_ion_number(self, path: tuple[str, ...]) -> bool: ...


class Survey:
    """Records which kinds of values occur in each field of an index."""

    __slots__ = ("__weakref__", "_shapes", "after", "contents", "since_seq")

    def __init__(self, fields: int) -> None:
        self.contents = (Contents(),) * fields
        self.after: str | None = ""
        """The key up to which stored documents were surveyed; None once all were."""
        self.since_seq = 0
        """The oldest block for which these statistics hold. Earlier blocks may have other kinds of values."""
        self._shapes: set[tuple[int, str]] = set()
        """The formats of time strings seen so far, as (position of the field, format)."""

    def copy(self) -> Survey:
        found = Survey(0)
        found.contents, found.after, found.since_seq = self.contents, self.after, self.since_seq
        return found

    def note(
        self, document: SurveyedDocument, paths: Sequence[tuple[str, ...]], values: Sequence[Any]
    ) -> None:
        """Record which special cases occur in a document's indexed `values`.

        These are the kinds of values, strings that stand for times or numbers, field names in another letter
        case, and paths that cross an array or a scalar.
        """
        self._note_values(document, paths, values)
        for place, value in enumerate(values) if None in values else ():
            if value is None and len(paths[place]) > 1 and document.is_dead_end(paths[place]):
                self._set(place, has_dead_ends=True)

    def _note_values(
        self, document: SurveyedDocument, paths: Sequence[tuple[str, ...]], values: Sequence[Any]
    ) -> None:
        for place, value in enumerate(values):
            kind = type(value)
            if kind is str and "+" <= value < ":":
                bit = self._note_text(place, value, document, paths[place])
            else:
                bit = KIND_BITS.get(kind, 0)
            if bit & ~self.contents[place].kinds:
                self._set(place, kinds=self.contents[place].kinds | bit)
            if (kind is list or kind is dict) and not self.contents[place].has_inner_texts:
                is_typed = document.may_have_ion_number(paths[place])
                for each in islice(_leaves(value), limits.INDEX_VALUES_SIZE_BYTES_MAX):
                    if (
                        type(each) is str
                        and "+" <= each < ":"
                        and (is_typed or type(time_in(each)) is not str)
                    ):
                        self._set(place, has_inner_texts=True)
                        break
            if document.has_other_case and value is not None and not document.is_spelled(paths[place]):
                self._set(place, has_other_case=True)

    def note_columns(
        self, alike: SurveyedDocument, paths: Sequence[tuple[str, ...]], columns: Sequence[Sequence[Any]]
    ) -> None:
        """Survey many documents, given as one list of values for each field.

        The documents must spell names and types as the document `alike` does, and have no dead ends.
        """
        for place, column in enumerate(columns):
            before = [None] * place
            plain: dict[type, Any] = {}
            for value in column:
                kind = type(value)
                if "+" <= value < ":" if kind is str else kind is list or kind is dict:
                    self._note_values(alike, paths, [*before, value])
                else:
                    plain[kind] = value
            for value in plain.values():
                self._note_values(alike, paths, [*before, value])

    def _note_text(self, place: int, text: str, document: SurveyedDocument, path: tuple[str, ...]) -> int:
        """Record a string that may be a time or a number, and return the bit of its kind."""
        if text[YEAR : YEAR + 1] in ("-", "T") and self._note_time(place, text):
            return 1 << TIME
        known = self.contents[place]
        if not known.has_digit_texts and text >= "0":
            self._set(place, has_digit_texts=True)
        if known.number_shape != ANY_SHAPE and is_numeric(text) and number_shape(text) != known.number_shape:
            shape = ANY_SHAPE if known.number_shape else number_shape(text)
            self._set(place, has_number_texts=True, number_shape=shape)
        if not known.has_ion_numbers and document.may_have_ion_number(path):
            self._set(place, has_ion_numbers=True)
        return 1 << TEXT

    def _note_time(self, place: int, text: str) -> bool:
        """Return whether `text` is a timestamp; if so, record its format for index field number `place`."""
        shape = shape_of(text)
        if (place, shape) in self._shapes and _is_valid(text):
            return True
        time = time_in(text)
        if not isinstance(time, Timestamp):
            return False
        if len(self._shapes) < _SHAPES_MAX:
            self._shapes.add((place, shape))
        # Digits beyond nanoseconds order texts, but not instants.
        own = _described(time, text, "" if f"{_NANOSECONDS}0" in shape else shape)
        self._set(place, times=_joined(self.contents[place].times or own, own))
        return True

    def _set(self, place: int, **found: Any) -> None:
        contents = self.contents
        self.contents = (*contents[:place], replace(contents[place], **found), *contents[place + 1 :])


def _is_valid(text: str) -> bool:
    """Whether `text` is a valid ISO 8601 time. Fast, but returns False for some rare valid formats."""
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return text[DAY + 1 : DAY + 3] != "24"


def _described(time: Timestamp, text: str, shape: str) -> TimeTexts:
    offset_min = time.offset_min or 0
    return TimeTexts(_LENGTHS[time.precision], text[DAY : DAY + 1], offset_min, offset_min, shape)


def _joined(one: TimeTexts, other: TimeTexts) -> TimeTexts:
    return TimeTexts(
        min(one.length, other.length, SECOND if one.separator == other.separator else DAY),
        one.separator,
        min(one.least_offset_min, other.least_offset_min),
        max(one.most_offset_min, other.most_offset_min),
        one.shape if one.shape == other.shape else "",
    )


def _leaves(value: Any) -> Iterator[Any]:
    """Yield a JSON value and its nested values, up to a limit for each list or object."""
    rest = [value]
    while rest:
        yield (each := rest.pop())
        if type(each) is list or type(each) is dict:
            rest += islice(
                each.values() if isinstance(each, dict) else each, limits.INDEX_VALUES_SIZE_BYTES_MAX
            )
