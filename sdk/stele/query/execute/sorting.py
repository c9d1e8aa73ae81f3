"""Sort rows by several keys, as ORDER BY."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, groupby, islice
from operator import gt, lt
from typing import Any

from stele.format.limits import INTEGER_MAX
from stele.query.execute.run import Evaluate, Row, Rows, Values
from stele.query.execute.type_checks import Blame
from stele.query.syntax.tree import Sort
from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal, digits_of, is_numeric
from stele.query.values.model import Value
from stele.query.values.number_texts import check_kinds, check_sorted_texts
from stele.query.values.order import ABSENT, NUMBER, TEXT, Key, order_key, sort_key
from stele.query.values.wrong_types import WrongValue

Keyed = tuple[list[Any], Any]
"""An item to sort, as (its sort keys, the item)."""

Bounds = Callable[[Row], tuple[int, int | None]]

_ABSENT_KEY = order_key(None)

_SORTED_AT_ONCE = 1_000
"""Rows to collect before dropping those beyond LIMIT."""

_TWO_PASSES_OFFSET_MIN = 200_000


@dataclass(frozen=True, slots=True)
class SortKey:
    """An expression of ORDER BY, with the order of its values. With `blame`, that order is checked."""

    value: Evaluate
    key: Key = sort_key
    blame: Blame | None = None

    def __call__(self, row: Row) -> Value:
        return self.value(row)


def sort(found: list[Keyed], order: Sequence[Sort]) -> None:
    """Sort in place by `order`, with one stable pass per key from last to first."""
    for place in reversed(range(len(order))):
        sort = order[place]
        found.sort(key=lambda each: each[0][place], reverse=sort.descending)
        if sort.nulls_first is not None:
            found.sort(key=lambda each: (each[0][place] == _ABSENT_KEY) != sort.nulls_first)


def check_order(rows: Sequence[Keyed], keys: Sequence[SortKey], row: Row) -> None:
    """Refuse sorted rows with mixed types, or with numeric strings out of order, like "10" before "9"."""
    for place, blame in enumerate(key.blame for key in keys):
        if blame is None:
            continue
        kinds = {own[place][0] for own, _ in rows} - {ABSENT}
        if len(kinds) < 2 and not (
            TEXT in kinds and any(own[place][0] == TEXT and is_numeric(own[place][1]) for own, _ in rows)
        ):
            continue
        try:
            for _, tied in groupby(rows, lambda each: each[0][:place]):  # noqa: B023
                column = [own[place] for own, _ in tied]
                check_kinds(column)
                check_sorted_texts(column)
        except WrongValue as error:
            raise blame(error, row) from None


def check_values(values: Sequence[Value], key: SortKey, row: Row) -> None:
    """As `check_order`, for the unsorted values of one key."""
    if key.blame is not None and not NUMBER_TYPES.issuperset(map(type, values)):
        check_order([([each], None) for each in sorted(map(key.key, values))], [key], row)


def with_order_check(rows: Rows, keys: Sequence[SortKey], order: Sequence[Sort]) -> Rows:
    """Wrap index-ordered rows, to sort and check them all if the index has values that may fail the check."""

    def checked(row: Row) -> Iterable[Row]:
        rest = iter(rows(row))
        begun = chain([*islice(rest, 1)], rest)
        return ordered(begun, lambda same: same, keys, order, None) if row[0].doubts_order else begun

    return checked if any(key.blame for key in keys) else rows


ROWS_MAX = 1 << 60
"""LIMIT and OFFSET are clamped to this, because `islice` needs a machine word."""


def ordered(
    rows: Iterable[Any],
    value: Callable[[Any], Any],
    keys: Sequence[Callable[[Any], Any]],
    order: Sequence[Sort],
    end: int | None,
) -> list[Any]:
    """Sort rows by `keys`, and return the first `end` values. Memory is proportional to `end`."""
    return [each for _, each in _keyed_in_order(rows, value, keys, order, end)]


def paged(
    rows: Rows, value: Evaluate, keys: Sequence[SortKey], order: Sequence[Sort], bounds: Bounds
) -> Values:
    """Sort as `ordered`, but the values that OFFSET skips may be None.

    With a large OFFSET, a first pass sorts only the keys, which take much less memory than the rows.
    """

    def values(row: Row) -> list[Value]:
        start, end = bounds(row)
        if start < _TWO_PASSES_OFFSET_MIN or end is None:
            return ordered(rows(row), value, keys, order, end)
        found = [own for own, _ in _keyed_in_order(rows(row), lambda _: None, keys, order, end)]
        wanted = set(map(tuple, found[start:]))
        skipped = found.index(found[start]) if wanted else 0  # Skipped rows may tie with the first one.
        page = (each for each in rows(row) if tuple([by.key(by(each)) for by in keys]) in wanted)
        return [None] * skipped + ordered(page, value, keys, order, end - skipped)

    return values


def _keyed_in_order(
    rows: Iterable[Any], value: Evaluate, keys: Sequence[Evaluate], order: Sequence[Sort], end: int | None
) -> list[Keyed]:
    sorts = [each if isinstance(each, SortKey) else SortKey(each) for each in keys]
    first, later = sorts[0].value, [by.value for by in sorts[1:]]
    is_behind = lt if order[0].descending else gt
    found: list[Keyed] = []
    limits: dict[type, Any] = {}
    room = 0 if end is None else 2 * end + _SORTED_AT_ONCE
    for each in rows:
        own = first(each)
        limit = limits.get(type(own))
        if limit is None or not is_behind(own, limit):
            keyed = [sorts[0].key(own)]
            keyed += [by.key(by.value(each)) for by in sorts[1:]] if later else ()
            found.append((keyed, value(each)))
        else:
            # The row is dropped, but its errors count.
            for evaluate in later:
                evaluate(each)
            value(each)
        room -= 1
        if not room and end is not None:
            sort(found, order)
            check_order(found, sorts, each)
            del found[end:]
            room = end + _SORTED_AT_ONCE
            limits = _limits(found, sorts)
    if len(found) > 1:
        sort(found, order)
        check_order(found, sorts, each)
    return found[:end]


def _limits(rows: Sequence[Keyed], keys: Sequence[SortKey]) -> dict[type, Any]:
    """The cutoff beyond which a top-N sort can drop rows early, as {numeric type: comparable value}.

    The cutoff is the last kept row's first sort key. The result is empty if that is not a number, or if
    dropping rows could hide a wrong type in a later sort key.
    """
    if not rows or any(key.blame for key in keys[1:]):
        return {}
    last = rows[-1][0][0]
    if last[0] != NUMBER or abs(last[1]) > INTEGER_MAX:
        return {}
    return {int: last[1], float: last[1], DeclaredDecimal: digits_of(last[1])}
