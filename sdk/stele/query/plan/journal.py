"""Plan `changes()`: which range of the journal to scan, and in which direction."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from stele.format.limits import INTEGER_MAX
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Documents, Row, Table, Unbound
from stele.query.plan.access_path import Arms, Order
from stele.query.plan.journal_authors import Authors
from stele.query.plan.terms import Term, spans_of
from stele.query.values import ranges
from stele.query.values.indexed import ANYTHING, Contents, Declared, IndexField
from stele.query.values.names import fold
from stele.query.values.order import ABSENT, NUMBER, TEXT, order_key
from stele.query.values.projection import Paths
from stele.query.values.ranges import Span

Place = tuple[int, int]
"""The `block` and `ordinal` of a change."""

_ORDER = [("block",), ("ordinal",)]


class Walk(msgspec.Struct, frozen=True):
    """The changes from `first` to `last`, inclusive, of some `tables` and `keys`; None means all."""

    first: Place = (0, 0)
    last: Place = (INTEGER_MAX, INTEGER_MAX)
    tables: frozenset[str] | None = None
    keys: frozenset[str] | None = None
    descending: bool = False
    authors: Authors | None = None
    """The transaction authors that the query asks for. A reader may skip other authors' blocks."""


class JournalTable(Table):
    """The table behind `changes()`. Its `walked` callback reads given columns of a range of the journal.

    The callback may also return other columns.
    """

    walked: Callable[[Walk, Paths], Documents]


def is_descending(order: Order | None) -> bool | None:
    """Whether `order` needs a backward journal scan; None if neither direction provides it."""
    if order is None or order.known or len({each.descending for each in order.fields}) != 1:
        return None
    paths = [tuple(map(fold, each.path)) for each in order.fields]
    return order.fields[0].descending if paths == _ORDER[: len(paths)] else None


def walk_of(
    terms: Sequence[Term],
    alternatives: Sequence[Arms],
    row: Row,
    *,
    descending: bool,
    authors: Authors | None = None,
) -> Walk:
    """Compute the range and filters of a journal scan. It finds all matching changes, and maybe more."""
    first, last = _places(terms, row)
    for arms in alternatives:
        firsts, lasts = zip(*[_places([*terms, *arm], row) for arm in arms], strict=True)
        first, last = max(first, min(firsts)), min(last, max(lasts))
    return Walk(first, last, _texts(terms, "table_name", row), _texts(terms, "key", row), descending, authors)


def _places(terms: Sequence[Term], row: Row) -> tuple[Place, Place]:
    first, last = zip(*[integer_bounds(terms, path, row) for path in _ORDER], strict=True)
    return first, last


def integer_bounds(
    terms: Sequence[Term], path: tuple[str, ...], row: Row, declared: Declared = "number"
) -> tuple[int, int]:
    """The inclusive (minimum, maximum) that the conditions `terms` allow for the integer at `path`.

    Unless `declared` is "number", a comparison with a numeric string sets no bound.
    """
    field = IndexField(declared, lambda is_needed: Contents())
    spans = ranges.intersection(allowed_spans(terms, path, field, NUMBER, row), [ranges.like_type(0)])
    low, high = (bisect_left(range(INTEGER_MAX), each, key=order_key) for each in ranges.hull(spans))
    return low, high - 1


def _texts(terms: Sequence[Term], column: str, row: Row) -> frozenset[str] | None:
    """The values that a column may have, if the conditions list them."""
    spans = allowed_spans(terms, (column,), IndexField("", lambda is_needed: ANYTHING), TEXT, row)
    are_listed = all(len(low) == 2 and low[0] == TEXT and high == (*low, True) for low, high in spans)
    return frozenset([low[1] for low, _ in spans]) if are_listed else None


def allowed_spans(
    terms: Sequence[Term], path: tuple[str, ...], field: IndexField, kind: int, row: Row
) -> list[Span]:
    """The values that the conditions allow at `path`. Conditions of another `kind` are ignored."""
    found = [ranges.ANY]
    for term in terms:
        if term.slots or tuple(map(fold, term.path)) != path:
            continue
        # The condition is evaluated again with each change, which reports its errors.
        with suppress(EvaluationFailed, Unbound):
            spans = spans_of(term, row, field)
            # A term that admits null may mean another field, and a value of another type may convert.
            if all(low[:1] == (kind,) and high <= (ABSENT,) for low, high in spans):
                found = ranges.intersection(found, spans)
    return found
