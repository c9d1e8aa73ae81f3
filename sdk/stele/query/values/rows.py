"""Comparisons of rows such as `(a, b)` in three-valued logic, as in SQL. Rows are lists of values.

Two nulls are equal in arrays, but not in rows. The `equal` parameters are functions that compare two values.
"""

from __future__ import annotations

from typing import Any

from stele.query.errors import EvaluationFailed
from stele.query.values.model import MISSING, Binary, Value, unknown
from stele.query.values.operators import OF_JSON, both, either, negate
from stele.query.values.order import as_typed, order_key
from stele.query.values.tuple_index import TupleIndex

_Equal = Binary


def comparison(operator: str, equal: _Equal) -> Binary:
    """Build `=`, `<>`, `<`, `>`, `<=` or `>=` for row values.

    The operator raises EvaluationFailed unless its operands are rows of the same length.
    """

    def same(left: list[Any], right: list[Any]) -> Value:
        found: Value = True
        for each in zip(left, right, strict=True):
            found = both(found, equal(*each))
        return found

    def order(left: list[Any], right: list[Any]) -> Value:
        for each in zip(left, right, strict=True):
            is_same = equal(*each)
            if type(is_same) is not bool:
                return is_same
            # Two texts may differ, and be the same time.
            if not is_same and both(OF_JSON["<="](*each), OF_JSON[">="](*each)) is not True:
                return OF_JSON[operator[0]](*each)
        return operator[1:] == "="

    def differ(left: list[Any], right: list[Any]) -> Value:
        return negate(same(left, right))

    compute = {"=": same, "<>": differ}.get(operator, order)

    def compare(left: Value, right: Value) -> Value:
        if left is None or right is None or left is MISSING or right is MISSING:
            return unknown(left, right)
        if not isinstance(left, list) or not isinstance(right, list) or len(left) != len(right):
            raise EvaluationFailed(f"{operator} needs rows of the same length")
        return compute(left, right)

    return compare


def _are_rows(values: list[Value]) -> bool:
    return bool(values) and all(isinstance(each, list) for each in values)


def _key(value: Value) -> object:
    """A hash key for a value. A string that spells a time or number hashes like that time or number."""
    return order_key(as_typed(value))


def rows_in(elements: list[Value]) -> list[list[Value]]:
    """The rows on the right side of `(a, b) IN (…)`."""
    if len(elements) == 1 and isinstance(elements[0], list) and _are_rows(elements[0]):
        (elements,) = elements  # `(a, b) IN (?)` with a list
    # `(a, b) IN (?, ?)` may have two rows, or the values of one.
    return elements if not elements or _are_rows(elements) else [elements]


class RowMembers:
    """The right side of `(a, b) IN (…)`, hashed for fast membership tests."""

    def __init__(self, elements: list[Value]) -> None:
        self.elements = elements
        self._rows = rows_in(elements)
        self._index = TupleIndex(self._rows, _key)
        self._lengths = set(map(len, self._rows))
        self._kinds = {tuple(map(type, each)): each for each in self._rows}

    def has(self, row: list[Value], equal: _Equal) -> Value:
        """Evaluate `row IN (…)` by a hash lookup.

        Raises EvaluationFailed if the rows differ in length.
        """
        if self._lengths - {len(row)}:
            raise EvaluationFailed(f"IN needs rows of {len(row)} values")
        same = comparison("=", equal)
        for each in self._kinds.values():
            same(row, each)  # Raises if the dialect refuses to compare these types.
        found: Value = False
        for group in self._index.matches(row):
            # The rows of a group have the same nulls, so all that may be equal give the same result.
            results = (same(row, self._rows[place]) for place in group)
            found = either(found, next((each for each in results if each is not False), False))
        return found
