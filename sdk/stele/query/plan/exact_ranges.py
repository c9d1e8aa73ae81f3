"""Find the ranges of an index that hold exactly the documents which meet a condition.

Unlike in terms.py, the condition is not rechecked on the documents. So no ranges are returned if comparing
index keys could give a different result than comparing documents, or could hide an error.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import partial, reduce
from typing import NamedTuple

from stele.format import index_keys
from stele.format.index_keys import Instant, Range, encode, end_of
from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import Evaluate, Row, Unbound
from stele.query.plan.access_path import RANGES_MAX
from stele.query.plan.index_entries import in_tree
from stele.query.plan.terms import ALTERNATIVES_MAX, Steps, Terms
from stele.query.syntax.schema import Index, path_of
from stele.query.syntax.tree import In, IsType, Like, Literal_, Name, Node, Operation, Path, chain
from stele.query.values import like
from stele.query.values.decimals import as_number, digits_of
from stele.query.values.model import Value, as_time, is_known, is_number, plain
from stele.query.values.number_texts import is_number_text
from stele.query.values.order import MIRRORED
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field, field_named

ExactRanges = Callable[[Row], list[Range] | None]
"""Computes sorted, disjoint index ranges that hold exactly the matching documents; None if impossible."""

_EQUALITIES = ("=", "IN", "IS NULL")
_READING_ABSENT = ("IS NULL", "IS NOT NULL", "<>")
_MIRRORED = MIRRORED | {"<>": "<>"}


class Inexact(Exception):
    """The condition has no exact index ranges, so documents must be read."""


class Column(NamedTuple):
    """A declared field. `is_required`: every document has a value in it."""

    path: tuple[str, ...]
    field: Field
    is_required: bool


@dataclass(frozen=True, eq=False)
class Predicate:
    """The condition `field <operator> operand`. `place` is the field's position in the index."""

    place: int
    operator: str
    operand: Evaluate = lambda row: None


_Alternatives = list[list[Predicate]]
"""A condition in disjunctive normal form."""


class Keys(NamedTuple):
    """Encoded values of one field: single ones, or spans of them."""

    values: frozenset[bytes] = frozenset()
    spans: Sequence[Range] = ()

    def has(self, value: bytes) -> bool:
        return value in self.values or any(low <= value < high for low, high in self.spans)

    def intersection(self, other: Keys) -> Keys:
        spans = [Range(max(a.low, b.low), min(a.high, b.high)) for a in self.spans for b in other.spans]
        values = frozenset([*filter(other.has, self.values), *filter(self.has, other.values)])
        return Keys(values, [each for each in spans if each.low < each.high])


class IndexMatch:
    """Matches the expressions of a query over one table with a provable index of it."""

    def __init__(
        self, index: Index, declaration: Declaration, compiler: Compiler, terms: Terms, scope: Scope
    ) -> None:
        self.index = index
        self._declaration = declaration
        self._compiler = compiler
        self._terms = terms
        self._scope = scope
        self._columns = [self._indexed(each) for each in index.fields]
        self.summed = None if index.sum is None else self._indexed(index.sum)

    def column(self, node: Node) -> Column | None:
        """The declared field that `node` names; None if `node` may mean something else in some document."""
        named = self._terms.field(node, self._scope)
        found = None if named is None else _declared(self._declaration, named.steps)
        if named is None or found is None:
            return None
        return found if named.is_exact or found.is_required or found == self.summed else None

    def group_places(self, keys: Sequence[Node]) -> tuple[int, ...] | None:
        """The index positions of the GROUP BY keys; None if the index cannot supply their values."""
        try:
            places = tuple(map(self._place, keys))
        except Inexact:
            return None
        dialect, columns = self._compiler.dialect, [self._columns[each] for each in places]
        optional = [each for each in columns if not each.is_required]
        # Exact values keep types and precisions that keys lack. A missing field or object may be an error.
        if (
            (columns and dialect.has_exact_values)
            or (optional and dialect.refuses_missing)
            or (dialect.refuses_ambiguity and any(len(each.path) > 1 for each in optional))
        ):
            return None
        return places

    def field(self, place: int) -> Field:
        return self._columns[place].field

    def ranges(self, conditions: Iterable[Node], grouped: Sequence[int] = ()) -> ExactRanges | None:
        """Compile conditions to a function that computes the index ranges with exactly the matching rows.

        Returns None if no parameter values could allow that. `grouped` has the index positions of the
        GROUP BY fields. Each earlier index field must be grouped too, or fixed by an equality.
        """
        try:
            alternatives = self._all_of(conditions)
        except Inexact:
            return None
        if self._compiler.dialect.refuses_missing and self._reads_absent(alternatives):
            return None
        fixed = set(range(max(grouped, default=0))).difference(grouped)
        if not all(fixed <= _equal_places(each) for each in alternatives):
            return None
        return partial(self._ranges, alternatives) if all(map(_is_prefix, alternatives)) else None

    def _reads_absent(self, alternatives: _Alternatives) -> bool:
        """Whether an index lookup may return documents that lack a field which WHERE tests.

        In strict mode, evaluating WHERE on such a document is an error.
        """
        tests = [test for each in alternatives for test in each if not self._columns[test.place].is_required]
        return any(len(alternatives) > 1 or each.operator in _READING_ABSENT for each in tests)

    def _indexed(self, field: str) -> Column:
        found = _declared(self._declaration, tuple([(name, False) for name in path_of(field)]))
        if found is None:
            raise ValueError(f"field {field} of provable index {self.index.name!r} is not declared")
        return found

    # Planning. These methods raise Inexact.

    def _all_of(self, nodes: Iterable[Node]) -> _Alternatives:
        found: _Alternatives = [[]]
        for sides in map(self._alternatives, nodes):
            if len(found) * len(sides) > ALTERNATIVES_MAX or len(found[0]) > RANGES_MAX:
                raise Inexact
            found = [[*tests, *side] for tests in found for side in sides]
        return found

    def _alternatives(self, node: Node) -> _Alternatives:
        match node:
            case Operation(operator="AND"):
                return self._all_of(chain(node))
            case Operation(operator="OR"):
                return [tests for each in chain(node) for tests in self._alternatives(each)]
            case Operation(operator="BETWEEN", operands=(value, low, high)):
                return [[self._comparison(">=", value, low), self._comparison("<=", value, high)]]
        return [[self._test(node)]]

    def _test(self, node: Node) -> Predicate:
        match node:
            case Operation(operator=operator, operands=(left, right)) if operator in _MIRRORED:
                return self._comparison(operator, left, right)
            case In():
                candidates = self._operand(node.collection, self._compiler.candidates)
                return Predicate(self._place(node.operand), "IN", candidates)
            case Like(escape=None):
                return Predicate(self._place(node.operand), "LIKE", self._operand(node.pattern))
            case IsType(type="NULL"):
                return Predicate(self._place(node.operand), "IS NULL")
            case Operation(operator="NOT", operands=(IsType(type="NULL", operand=operand),)):
                return Predicate(self._place(operand), "IS NOT NULL")
            case Operation(operator="NOT", operands=(operand,)):
                return self._comparison("=", operand, Literal_(False))
            case Name() | Path():
                return self._comparison("=", node, Literal_(True))
        raise Inexact

    def _comparison(self, operator: str, left: Node, right: Node) -> Predicate:
        if self.column(left) is None:
            operator, left, right = _MIRRORED[operator], right, left
        return Predicate(self._place(left), operator, self._operand(right))

    def _place(self, node: Node) -> int:
        found = self.column(node)
        if found is None or found not in self._columns:
            raise Inexact
        return self._columns.index(found)

    def _operand(self, node: Node, compile_: Callable[[Node, Scope], Evaluate] | None = None) -> Evaluate:
        found = self._terms.operand(node, self._scope, compile_ or self._compiler.operand)
        if found is None:
            raise Inexact
        return found[0]

    # Running.

    def _ranges(self, alternatives: _Alternatives, row: Row) -> list[Range] | None:
        try:
            tests = dict.fromkeys([test for each in alternatives for test in each])
            keys = {each: self._keys(each, plain(each.operand(row)), row) for each in tests}
            found = self._merged([part for each in alternatives for part in _composite(each, keys)])
        except (Inexact, EvaluationFailed, Unbound):
            return None
        return found if len(found) <= RANGES_MAX else None

    def _merged(self, ranges: Sequence[Range]) -> list[Range]:
        return in_tree(ranges)

    def _keys(self, test: Predicate, value: Value, row: Row) -> Keys:
        field = self._columns[test.place].field
        match test.operator:
            case "IS NULL":
                return Keys(frozenset([encode([None])]))
            case "IS NOT NULL":
                return Keys(spans=[index_keys.present([])])
            case "LIKE":
                return _matching(field, value)
            case "IN":
                if not isinstance(value, list):
                    raise Inexact
                found = [self._compared(test.place, "=", plain(each), row).values for each in value]
                return Keys(frozenset().union(*found))
        return self._compared(test.place, test.operator, value, row)

    def _compared(self, place: int, operator: str, value: Value, row: Row) -> Keys:
        return self._compared_as(self.field(place), operator, value)

    def _compared_as(self, field: Field, operator: str, value: Value) -> Keys:
        if not is_known(value):
            return Keys()
        takes_texts = self._compiler.dialect.stores_as_texts
        held, excess = _nearest_key_value(field, value, takes_texts=takes_texts)
        orders_texts = type(held) is str and operator not in ("=", "<>") and takes_texts
        if orders_texts and ("0" <= held < ":" or is_number_text(held)):
            raise Inexact  # Time strings compare by instant, and numeric strings may be misordered.
        return keys_for(operator, held, excess)


def keys_for(operator: str, held: Value, excess: int = 0) -> Keys:
    """The keys for `field <operator> value`. `excess` is the sign of `held - value`."""
    if operator == "=":
        return Keys() if excess else Keys(frozenset([encode([held])]))
    is_included = "=" in operator and not excess
    below = index_keys.between([], high=held, with_high=is_included or excess < 0)
    above = index_keys.between([], low=held, with_low=is_included or excess > 0)
    return Keys(spans=[span for sign, span in (("<", below), (">", above)) if sign in operator])


def _declared(declaration: Declaration, steps: Steps) -> Column | None:
    found: list[Field] = []
    for name, is_quoted in steps:
        field = field_named(found[-1].fields if found else declaration.fields, name)
        if field is None or (is_quoted and field.name != name):
            return None
        found.append(field)
    path = tuple([each.name for each in found])
    return Column(path, found[-1], all(each.not_null for each in found)) if found else None


def _is_prefix(tests: Sequence[Predicate]) -> bool:
    """Whether every index field before the last field tested has a condition with `=`, IN or IS NULL."""
    return _equal_places(tests).issuperset(range(max([each.place for each in tests], default=0)))


def _equal_places(tests: Sequence[Predicate]) -> set[int]:
    return {each.place for each in tests if each.operator in _EQUALITIES}


def _composite(tests: Sequence[Predicate], keys: dict[Predicate, Keys]) -> list[Range]:
    """The ranges of the entries that pass all tests."""
    starts, spans = [b""], list[Range]()
    for place in sorted({each.place for each in tests}):
        found = reduce(Keys.intersection, [keys[each] for each in tests if each.place == place])
        if len(starts) * (len(found.values) + len(found.spans)) > RANGES_MAX:
            raise Inexact
        spans = [Range(start + low, start + high) for start in starts for low, high in found.spans]
        starts = [start + value for start in starts for value in found.values]
    return [*spans, *[Range(start, end_of(start)) for start in starts]]


def _nearest_key_value(field: Field, value: Value, *, takes_texts: bool) -> tuple[Value, int]:
    """Convert `value` to the nearest index key value. Also return the sign of `nearest - value`.

    Raises Inexact if the value does not fit the field's type.
    """
    match field.type:
        case "DECIMAL" if is_number(number := as_number(value) if takes_texts else value):
            return Decimal(digits_of(number)), 0
        case "DATE" | "TIMESTAMP" if type(time := as_time(value) if takes_texts else value) is Timestamp:
            return Instant(time.instant_ns), 0
        case "INT" | "FLOAT" if is_number(value):
            exact = Decimal(digits_of(value))
            if math.isfinite(nearest := float(exact)):
                return nearest, int(digits_of(nearest).compare(exact))
        case "STRING" if type(value) is str:
            return value, 0
        case "BOOL" if type(value) is bool:
            return value, 0
    raise Inexact


def _matching(field: Field, pattern: Value) -> Keys:
    """The index key range for `LIKE 'prefix%'`. Raises Inexact for other patterns.

    A backslash also raises Inexact, because a write must still fail if a backslash precedes `_` or `%`.
    """
    if field.type != "STRING" or type(pattern) is not str or "\\" in pattern:
        raise Inexact
    prefix, _ = like.prefix(pattern)
    if pattern != f"{prefix}%":
        raise Inexact
    start = encode([prefix])[:-1]  # Without the byte that ends a text.
    return Keys(spans=[Range(start, end_of(start))])
