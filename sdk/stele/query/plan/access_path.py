"""Choose how to read a table's documents: all of them, by key, or by an index."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import NamedTuple, TypeVar

from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Row, Unbound
from stele.query.plan.terms import KEY, Steps, Term, Terms
from stele.query.plan.tuple_lookups import Ranges, by_tuples
from stele.query.syntax.schema import COMPUTED, Index, path_of, quoted
from stele.query.syntax.tree import Sort
from stele.query.values import ranges
from stele.query.values.indexed import IndexField
from stele.query.values.model import Value
from stele.query.values.order import Key, order_key, sort_key
from stele.query.values.ranges import Range

RANGES_MAX = 1_000
"""Maximum ranges per access. Beyond that, one range covers the first to the last value."""

_T = TypeVar("_T")

Arms = Sequence[Sequence[Term]]
"""The terms of each side of an OR."""


class Ordered(NamedTuple):
    """An ORDER BY field. `steps` is its path within a document, and `place` its position in the index.

    `is_checked`: values of several types in the field are an error.
    """

    path: tuple[str, ...]
    descending: bool
    steps: Steps = ()
    place: int = 0
    key: Key = sort_key
    is_checked: bool = False


@dataclass(frozen=True, slots=True)
class Access:
    """An access path: a full scan, a lookup by document key, or a search of `index`.

    `ranges` computes the key ranges to read, or is None to read everything. It may use values of tables that
    were joined earlier, at the row indexes `slots`. `text` shows the conditions used, as in `year>?`.
    `is_ordered` means that the documents arrive in the required order.
    """

    index: Index | None = None
    ranges: Ranges | None = None
    slots: frozenset[int] = frozenset()
    text: str = ""
    fields: int = 0
    """The number of index fields used, or 1 for the document's key."""

    is_ordered: bool = False
    descending: bool = False
    arms: tuple[Access, ...] = ()
    """For an OR, one access per side. The result is the union of their documents."""

    order: tuple[Ordered, ...] = ()
    """The ORDER BY fields that no equality fixes to a single value."""

    fixed_fields: int = 0
    """The number of index fields up to the last one that an equality fixes to a single value."""

    conditions: frozenset[str] = frozenset()
    """The parts of `text`."""

    @property
    def is_in_key_order(self) -> bool:
        return not self.arms and (self.index is None or len(self.index.fields) == self.fixed_fields == 1)


class Score(NamedTuple):
    """How selective an access is. Compared field by field, the most important first."""

    is_unique: bool = False
    equal_fields: int = 0
    has_range: bool = False
    saves_sort: bool = False


class Order(NamedTuple):
    """A sort order that an index may provide.

    `may_stop` means that a LIMIT can end a scan in this order early. If the order serves `MIN(x)` or
    `MAX(x)`, `known` holds the implied condition `x IS NOT NULL`.
    """

    fields: tuple[Ordered, ...] = ()
    may_stop: bool = False
    known: tuple[Term, ...] = ()


def order_of(terms: Terms, sorts: Sequence[Sort], scope: Scope, *, may_stop: bool) -> Order | None:
    """The ORDER BY as fields, if an index of this source can provide it."""
    found: list[Ordered] = []
    known: list[Term] = []
    for sort in sorts:
        field = terms.field(sort.expression, scope)
        if field is None or not field.is_exact or sort.nulls_first not in (None, sort.descending):
            return None
        is_checked = terms.may_misorder((sort.expression,), scope)
        found.append(Ordered(field.names, sort.descending, field.steps, 0, terms.sort_key, is_checked))
        known += [terms.known(sort.expression, field)] if sort.is_implied else []
    return Order(tuple(found), may_stop, tuple(known)) if found else None


def choose(
    indexes: Sequence[Index],
    terms: Sequence[Term],
    order: Order | None = None,
    alternatives: Sequence[Arms] = (),
) -> tuple[Access, Score]:
    """Choose the most selective access path (scan, key or index lookup). Returns it with its score.

    Pass None as `order` if the query's sort order cannot come from an index.
    """
    found = [_access(index, terms, order) for index in (None, *indexes)]
    found += [_any_of([choose(indexes, [*arm, *terms]) for arm in arms]) for arms in alternatives]
    return max(found, key=lambda each: each[1])


def by_each(
    indexes: Sequence[Index], terms: Sequence[Term], order: Order | None = None
) -> list[tuple[Access, Score]]:
    """Plan and score a read through each index."""
    return [_access(index, terms, order) for index in indexes]


def _any_of(arms: Sequence[tuple[Access, Score]]) -> tuple[Access, Score]:
    """The union of several accesses. Its score is that of the worst one."""
    accesses = tuple([access for access, _ in arms])
    slots = frozenset().union(*(each.slots for each in accesses))
    fields = min(each.fields for each in accesses)
    return Access(slots=slots, fields=fields, arms=accesses), min(score for _, score in arms)


def wanted_index(
    indexes: Sequence[Index],
    terms: Sequence[Term],
    order: Order | None,
    access: Access,
    alternatives: Sequence[Arms] = (),
) -> tuple[str, ...]:
    """The fields of an index that would avoid a full scan; empty if none would."""
    if access.fields:
        return ()
    if order is not None and order.known:
        order = None  # MIN and MAX may scan a large table, as other aggregates do.
    found = _fields_wanted(terms, order, access)
    for arms in [] if found else alternatives:
        lacking = [arm for arm in arms if not choose(indexes, arm)[0].fields]
        wanted = [_fields_wanted(arm, None, access) for arm in lacking]
        if wanted and all(wanted):
            return wanted[0]
    return found


def _fields_wanted(terms: Sequence[Term], order: Order | None, access: Access) -> tuple[str, ...]:
    terms = [each for each in terms if COMPUTED not in each.path]
    equal = list(dict.fromkeys(term.path for term in terms if term.values is not None))
    others = [term.path for term in terms if term.path not in equal][:1]
    if not others and order is not None and order.may_stop and (equal or not access.is_ordered):
        others = [each.path for each in order.fields if each.path not in (KEY, *equal)]
    return tuple([".".join(map(quoted, path)) for path in (*equal, *others)])


def _access(index: Index | None, terms: Sequence[Term], order: Order | None) -> tuple[Access, Score]:
    """Plan and score a read through `index`, or by document key if it is None."""
    fields = [KEY] if index is None else [path_of(field) for field in index.fields]
    found = [_equality(terms, field) for field in fields]
    equal = [term for term in takewhile(lambda term: term is not None, found) if term is not None]
    is_whole = len(equal) == len(fields)
    spans = [] if is_whole else [term for term in terms if term.path == fields[len(equal)] and term.spans]
    if order is not None and order.known:
        # With other conditions, the first row that meets them all may be far away.
        paths = [each.path for each in (*equal, *order.known)]
        if is_whole or fields[len(equal)] != paths[-1] or any(each.path not in paths for each in terms):
            order = None
        elif index is not None:
            spans += order.known
    used = [*equal, *spans]
    provided = None if order is None else _provided(fields, order.fields, equal)
    descending = bool(provided and provided[0].descending)
    if descending and index is None:
        provided, descending = None, False  # Keys can only be read in ascending order.
    access = Access(
        index,
        by_tuples(equal, lambda each: _ranges(each, spans)) if used else None,
        frozenset().union(*(term.slots for term in used)),
        " AND ".join(term.text for term in used),
        len(equal) + bool(spans),
        provided is not None,
        descending,
        order=provided or (),
        fixed_fields=max([place + 1 for place, term in enumerate(equal) if term.is_single], default=0),
        conditions=frozenset([term.text for term in used]),
    )
    is_unique = is_whole and (index is None or index.unique)
    saves_sort = order is not None and access.is_ordered and (order.may_stop or index is None)
    return access, Score(is_unique, len(equal), bool(spans), saves_sort)


def _equality(terms: Sequence[Term], path: tuple[str, ...]) -> Term | None:
    """The most selective equality term on a field."""
    found = [term for term in terms if term.path == path and term.values is not None]
    return max(found, key=lambda term: term.is_single, default=None)


def _provided(
    fields: Sequence[tuple[str, ...]], order: Sequence[Ordered], equal: Sequence[Term]
) -> tuple[Ordered, ...] | None:
    """The ORDER BY fields with their index positions; None if the index has another order.

    Fields with a single value are ignored. Documents with equal fields are sorted by key.
    """
    single = [term.path for term in equal if term.is_single]
    has = [field for field in dict.fromkeys((*fields, KEY)) if field not in single]
    wanted = [each for each in order if each.path not in single]
    keys = [place for place, each in enumerate(wanted) if each.path == KEY]
    wanted = wanted[: keys[0] + 1] if keys else wanted
    if KEY in single or not wanted:
        return ()
    directions = {each.descending for each in wanted}
    is_there = [each.path for each in wanted] == has[: len(wanted)] and len(directions) == 1
    return (
        tuple([each._replace(place=[*fields, KEY].index(each.path)) for each in wanted]) if is_there else None
    )


def _ranges(equal: Sequence[Term], spans: Sequence[Term]) -> Ranges:
    def find(row: Row, fields: Sequence[IndexField]) -> list[Range]:
        beginnings: list[tuple[Value, ...]] = [()]
        others: list[Range] = []
        for term, held in zip(equal, fields, strict=False):
            matches = _lookup_values(term.values, row, held)
            if matches is None:
                return [*others, *map(Range, beginnings)]
            values, around_values = matches
            around_values = [*around_values, *term.others(row, held)]
            if len(values) == len(equal) == 1 and not around_values and not spans:  # As for most lookups.
                return [Range((values[0],))]
            around_values = ranges.union(around_values)
            others += [Range(each, span) for span in around_values for each in beginnings]
            distinct = sorted({order_key(each): each for each in values}.items(), key=lambda pair: pair[0])
            if len(distinct) * len(beginnings) > RANGES_MAX and not term.is_listed:
                around = ranges.hull([ranges.exactly(value) for _, value in distinct])
                return [*others, *[Range(each, around) for each in beginnings]]
            beginnings = [(*each, value) for each in beginnings for _, value in distinct]
        within = [ranges.ANY]
        for term in spans:
            found = _lookup_values(term.spans, row, fields[len(equal)])
            if found is not None:
                within = ranges.intersection(within, found)
        return [*others, *[Range(each, span) for each in beginnings for span in within]]

    return find


def _lookup_values(find: Callable[[Row, IndexField], _T] | None, row: Row, held: IndexField) -> _T | None:
    """Compute a condition's lookup values or ranges; None if that fails or needs a table joined later.

    After None, the condition only filters the documents that the other conditions find.
    """
    if find is None:
        return None
    try:
        return find(row, held)
    except (EvaluationFailed, Unbound):
        return None
