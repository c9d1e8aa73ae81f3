"""Read a range of a primary key, or its first values, instead of scanning the table.

This serves a primary key of one integer or text, and the descending order of document keys. The plan stays
that of a scan, with its filter and its sort, and a run only gives it fewer documents. So a run can always
fall back to the scan, as it does if the keys have another order than their values. For the first values,
the plan may also be a search of an index (ordered_reading.py).

A transaction gets the read set of the plan, because a new row in a range of values may have any key.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from math import ceil, floor

from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Documents, Row, Table, Unbound
from stele.query.plan.access_path import Access
from stele.query.plan.index_reading import IndexedTable, Keys, key_ranges
from stele.query.plan.ordered_reading import READS_MAX, GiveUp, Spend
from stele.query.plan.terms import KEY, Term, Terms, spans_of
from stele.query.syntax.tree import Sort
from stele.query.values import ranges
from stele.query.values.indexed import Contents, IndexField
from stele.query.values.key_ranges import (
    KeyRange,
    KeyShapes,
    backwards,
    in_text_order,
    integer_ranges,
    key_bound,
)
from stele.query.values.order import NUMBER, TEXT
from stele.query.values.ranges import Bound, Range, Span
from stele.rules.declaration import PRECISION_MAX, Declaration, Field, folded
from stele.rules.keys import key_fields

REQUEST_KEYS = 16
"""A request to the node costs as much as this many keys."""

SCANNED_RANGES_MAX = 16
"""A condition that covers more runs of integers is served by a scan, which needs fewer requests."""

_INTEGER_MAX = 10**PRECISION_MAX - 1


@dataclass(frozen=True, eq=False)
class KeyReading:
    """Narrows `access` by its primary key `key`, or by its document key if that is None.

    `terms` are the conditions on that key, and `sorts` the orders of `Ends` if they are by that key.
    """

    access: Access
    key: Field | None
    terms: Sequence[Term]
    sorts: tuple[Sort, ...]
    sorts_times: bool

    @classmethod
    def of(
        cls,
        access: Access,
        declaration: Declaration | None,
        terms: Terms,
        found: Sequence[Term],
        sorts: tuple[Sort, ...],
        scope: Scope,
        *,
        sorts_times: bool,
    ) -> KeyReading | None:
        """Plan the reading of a table by its key. `found` are its indexable conditions."""
        if any(each.path == KEY and each.values for each in found):
            return None
        sorted_by = terms.field(sorts[0].expression, scope) if sorts else None
        if sorted_by is not None and sorted_by.names == KEY:
            return cls(access, None, _ranges_on(KEY, found), sorts, sorts_times=sorts_times)
        keys = key_fields(declaration)
        if len(keys) != 1 or not _has_order(key := keys[0]) or any(each.path == KEY for each in found):
            return None
        own = _ranges_on((folded(key.name),), found)
        if sorted_by is None or not sorted_by.is_exact or not _names(sorted_by.steps, key):
            sorts = ()
        return cls(access, key, own, sorts, sorts_times=sorts_times) if own or sorts else None

    @property
    def described(self) -> Access:
        """The conditions on the key, for EXPLAIN."""
        return Access(text=" AND ".join([each.text for each in self.terms]))

    def documents(self, table: Table, row: Row) -> Documents | None:
        """The documents that the scan can be reduced to; None for all."""
        reads = row[0].built[self] = row[0].built.get(self, 0) + 1
        if not isinstance(table, IndexedTable) or table.keys is None or reads > READS_MAX:
            return None
        wanted = self._ranges(table.keys, row, is_ordered=False)
        return None if wanted is None else _scanned(table.keys, wanted)

    def groups(self, table: IndexedTable, row: Row, spend: Spend, *, descending: bool) -> Iterable[Documents]:
        """The documents in the order of the key, each in a group of its own. Raises GiveUp."""
        if table.keys is None or (wanted := self._ranges(table.keys, row, is_ordered=True)) is None:
            raise GiveUp
        if self.access.index is None:
            table.keys.watch(key_ranges(self.access, row))
        wanted = backwards(wanted) if descending else wanted
        return zip(_read(table.keys, wanted, lambda keys: spend(max(keys, REQUEST_KEYS))), strict=True)

    def _ranges(self, keys: Keys, row: Row, *, is_ordered: bool) -> list[KeyRange] | None:
        """The keys to read, in the order of their values or else in that of a scan. None if it must scan."""
        if not is_ordered and (self.key is None or not self.terms or self.access.index):
            return None
        # A survey costs less than a scan, but more than a read of some document keys.
        shapes = keys.shapes(is_needed=is_ordered and self.access.ranges is None)
        if self.key is not None and self.key.type != "STRING":
            return self._integers(shapes, row, is_ordered=is_ordered)
        if shapes is None:
            return None
        contents = shapes.contents if self.sorts_times else Contents()
        low, high = self._span(IndexField("", lambda _: contents), TEXT, row)
        if is_ordered and contents.misplaces_times:
            return None
        first, last = _text(low), _text(high, "\U0010ffff")
        bounds = [each if self.key is None else key_bound(each, shapes.marks) for each in (first, last)]
        if bounds[0] is None or bounds[1] is None:
            return None
        wanted = KeyRange(bounds[0], bounds[1])
        return [] if low >= high else [wanted] if is_ordered or wanted != KeyRange() else None

    def _integers(self, shapes: KeyShapes | None, row: Row, *, is_ordered: bool) -> list[KeyRange] | None:
        held = IndexField("number" if self.key and self.key.type == "DECIMAL" else "", lambda _: Contents())
        low, high = self._span(held, NUMBER, row)
        if low >= high:
            return []
        least, most = _first_integer(low, -_INTEGER_MAX), _first_integer(high, _INTEGER_MAX + 1) - 1
        found = integer_ranges(least, most, shapes)
        if is_ordered:
            return None if shapes is None else found
        is_open = shapes is None and (least == -_INTEGER_MAX or most == _INTEGER_MAX)
        is_all = found == integer_ranges(-_INTEGER_MAX, _INTEGER_MAX, shapes)
        return None if is_open or is_all or len(found) > SCANNED_RANGES_MAX else in_text_order(found)

    def _span(self, held: IndexField, kind: int, row: Row) -> Span:
        """The values of a `kind` that the conditions allow, possibly more."""
        found = whole = [Span((kind,), (kind + 1,))]
        for term in self.terms:
            # A condition that fails, or has a value of another type, must meet the documents of a scan.
            with suppress(EvaluationFailed, Unbound):
                if own := ranges.intersection(spans_of(term, row, held), whole):
                    found = ranges.intersection(found, own)
        return ranges.hull(found)


def _has_order(key: Field) -> bool:
    if key.type == "STRING":
        return key.subtype in ("", "varchar", "uuid")
    return key.type == "INT" or (key.type == "DECIMAL" and key.scale == 0 and key.subtype in ("", "int8"))


def _names(steps: Sequence[tuple[str, bool]], key: Field) -> bool:
    """Whether a path, as (name, is_quoted) pairs, means the field `key`."""
    if len(steps) != 1:
        return False
    ((name, is_quoted),) = steps
    return name == key.name or (not is_quoted and folded(name) == folded(key.name))


def _ranges_on(path: tuple[str, ...], terms: Sequence[Term]) -> list[Term]:
    """The range conditions on a path that need no value of another table."""
    return [each for each in terms if each.spans and not each.slots and (*map(folded, each.path),) == path]


def _first_integer(bound: Bound, default: int) -> int:
    """The first integer from a bound on. A bound of three parts lies just behind its number."""
    if len(bound) == 1:
        return default
    number = max(-_INTEGER_MAX, min(bound[1], _INTEGER_MAX + 1))
    return int(floor(number) + 1 if len(bound) > 2 else ceil(number))


def _text(bound: Bound, after_cut: str = "") -> str:
    """The text of a bound, cut to the length of a key; empty if there is none."""
    text: str = bound[1] if len(bound) > 1 else ""
    return (
        text if len(text) <= DOCUMENT_KEY_SIZE_BYTES_MAX else text[:DOCUMENT_KEY_SIZE_BYTES_MAX] + after_cut
    )


def _scanned(keys: Keys, wanted: Sequence[KeyRange]) -> Documents:
    yield from _read(keys, wanted, None)
    keys.watch([Range()])


def _read(keys: Keys, wanted: Sequence[KeyRange], spend: Spend | None) -> Documents:
    return chain.from_iterable(keys.between(each, spend) for each in wanted)
