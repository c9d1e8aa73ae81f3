"""Treat an OR such as `a = 1 AND b = 2 OR a = 3 AND b = 4` as a set of tuples.

PostgreSQL's dialect writes `(a, b) IN (…)` in this way, too. A hash lookup picks the few branches that decide
the result for a row, and only those are evaluated. If types differ, a comparison may convert or fail, so all
branches are evaluated.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeVar

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Evaluate, Row, Unbound, once_a_run
from stele.query.syntax import tree
from stele.query.syntax.tree import Name, Node, Operation, Path, terms_of
from stele.query.values.model import Value
from stele.query.values.order import ABSENT, SCALARS, order_key
from stele.query.values.tuple_index import TupleIndex

HASHED_BRANCHES_MIN = 4
"""Fewer branches are evaluated faster than they are looked up."""

_T = TypeVar("_T")


class TupleSet(NamedTuple):
    """Equalities of `columns` with constants. `tuples` has the constants of each branch."""

    columns: tuple[Node, ...]
    tuples: list[tuple[Node, ...]]

    @classmethod
    def of(cls, branches: Sequence[Node]) -> TupleSet | None:
        """None unless all branches of an OR only equate the same columns with constants."""
        found: list[dict[Node, Node]] = []
        for branch in branches:
            found.append(equated := {})
            for term in terms_of(branch):
                if not isinstance(term, Operation) or term.operator != "=":
                    return None
                column, value = term.operands if _is_column(term.operands[0]) else term.operands[::-1]
                if not _is_column(column) or not tree.is_fixed_in_run(value) or column in equated:
                    return None
                equated[column] = value
            if equated.keys() != found[0].keys():
                return None
        return cls((*found[0],), [tuple([each[column] for column in found[0]]) for each in found])

    def values(self, compile_: Callable[[Node], Evaluate]) -> Evaluate:
        """Compile the constants to a list of lists."""
        tuples = [[*map(compile_, each)] for each in self.tuples]
        return once_a_run(lambda row: [[value(row) for value in each] for each in tuples], 1)

    def deciding(
        self, compile_: Callable[[Node], Evaluate], parts: Sequence[_T]
    ) -> Callable[[Row], Sequence[_T]]:
        """Compile the choice among `parts`, the compiled branches, of those that decide the OR for a row."""
        columns, values = [*map(compile_, self.columns)], self.values(compile_)

        def hashed(row: Row) -> tuple[TupleIndex, list[set[int]]] | None:
            try:
                tuples = values(row)
            except EvaluationFailed:
                return None
            kinds = [{order_key(value)[0] for value in each} - {ABSENT} for each in zip(*tuples, strict=True)]
            return TupleIndex(tuples, order_key), kinds

        table = once_a_run(hashed, 1)

        def chosen(row: Row) -> Sequence[_T]:
            try:
                found, given = table(row), [each(row) for each in columns]
            except (EvaluationFailed, Unbound):
                return parts
            if found is None or not all(map(_is_comparable, given, found[1])):
                return parts
            return [parts[group[0]] for group in found[0].matches(given)]

        return chosen


def _is_comparable(value: Value, kinds: set[int]) -> bool:
    kind = order_key(value)[0]
    return kind == ABSENT or (kind in SCALARS and len(kinds) == (kind in kinds))


def _is_column(node: Node) -> bool:
    if isinstance(node, Path):
        return isinstance(node.root, Name) and all(isinstance(each, tree.Field) for each in node.steps)
    return isinstance(node, Name)
