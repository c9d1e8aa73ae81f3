"""Read a prefix or a range of a primary key of several fields as ranges of document keys.

A key joins the texts of its fields with commas (stele.rules.keys), so rows with equal first fields are
neighbours. The next field may have a range of times, or of integers between two bounds.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from math import ceil, floor

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Row, Unbound
from stele.query.plan.primary_key import combinations, equalities, held_as, terms_on
from stele.query.plan.terms import KEY, Term, spans_of
from stele.query.syntax.schema import Index, path_of
from stele.query.values import ranges
from stele.query.values.indexed import IndexField
from stele.query.values.key_ranges import integer_ranges
from stele.query.values.order import NUMBER, TEXT, TIME, order_key
from stele.query.values.ranges import Bound, Span
from stele.query.values.timestamps import EPOCH_NS, Timestamp
from stele.rules.declaration import PRECISION_MAX, Declaration, Field, folded
from stele.rules.keys import derived_key, key_fields

SPANS_MAX = 1_000
"""Maximum ranges of keys that one access reads. Each takes a request."""

LISTED_INTEGERS_MAX = 100
"""More integers are read as ranges of texts, which also hold integers of other lengths."""

_ALL = [("", "")]
_LAST = Timestamp(9999, 12, 31)


def prefix_terms(
    terms: Sequence[Term], declaration: Declaration | None, indexes: Sequence[Index]
) -> list[Term]:
    """The term on the document key that `terms` imply, if they restrict only the key's first fields."""
    fields = key_fields(declaration)
    parts = equalities(terms, fields)
    if len(fields) < 2 or len(parts) == len(fields):
        return []
    if any([*map(folded, path_of(each.fields[0]))] == [folded(fields[0].name)] for each in indexes):
        return []  # An index has exact ranges, and an order.
    following = fields[len(parts)]
    bounds = _bounds(following, [each for each in terms_on(terms, following) if each.spans])
    if not (used := [*parts, *bounds]):
        return []

    def spans(row: Row, held: IndexField) -> list[Span]:
        starts = {derived_key([*each, ""]) if each else "" for each in combinations(fields, parts, row)}
        texts = _texts(following, bounds, row, is_last=len(parts) + 1 == len(fields)) if bounds else _ALL
        if len(starts) > SPANS_MAX:
            raise EvaluationFailed("too many ranges of keys")
        return [
            Span((TEXT, start + low), ranges.beginning_with(start + high).high)
            for start in starts
            for low, high in (texts if len(starts) * len(texts) <= SPANS_MAX else _ALL)
        ]

    text, slots = " AND ".join(each.text for each in used), frozenset().union(*(each.slots for each in used))
    return [Term(KEY, text, slots, spans=spans)]


def _bounds(field: Field, terms: list[Term]) -> list[Term]:
    """The range conditions that narrow the keys. Integers beyond one bound can begin with any digits."""
    if field.type in ("DATE", "TIMESTAMP"):
        return terms
    is_integer = field.type == "INT" or (field.type, field.subtype) == ("DECIMAL", "int8")
    return terms if is_integer and {"<", ">"} <= {each.text.rstrip("=?")[-1] for each in terms} else []


def _texts(field: Field, bounds: Sequence[Term], row: Row, *, is_last: bool) -> list[tuple[str, str]]:
    """Pairs of beginnings. The rest of a wanted key lies between those of a pair, or has one of them."""
    kind = TIME if field.type in ("DATE", "TIMESTAMP") else NUMBER
    found = whole = [Span((kind,), (kind + 1,))]
    for term in bounds:
        # A condition that fails, or has a value of another type, must meet the documents of a scan.
        with suppress(EvaluationFailed, Unbound):
            if own := ranges.intersection(spans_of(term, row, held_as(field)), whole):
                found = ranges.intersection(found, own)
    if not found:
        return []
    low, high = ranges.hull(found)
    if kind == TIME:
        return [(_time_text(field, low), _time_text(field, high))]
    if any(len(each) == 1 or abs(each[1]) > 10**PRECISION_MAX for each in (low, high)):
        return _ALL
    least, most = floor(low[1]), ceil(high[1])
    if is_last or most - least > LISTED_INTEGERS_MAX:
        return [(each.low, f"{each.high},") for each in integer_ranges(least, most, None)]
    return [(f"{each},", f"{each},") for each in range(least, most + 1) if low <= order_key(each) < high]


def _time_text(field: Field, bound: Bound) -> str:
    """The stored text of a bound, up to its day or second; empty if there is no bound."""
    if len(bound) == 1 or not Timestamp(1).instant_ns <= bound[1] <= _LAST.instant_ns:
        return ""
    text = Timestamp.at((bound[1] - EPOCH_NS) // 1000).in_utc
    text += "0000-00-00T00:00:00"[len(text) :]
    return text[: len("0000-00-00" if field.type == "DATE" else "0000-00-00T00:00:00")]
