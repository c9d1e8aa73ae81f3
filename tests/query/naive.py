"""Queries answered as their definition says: every combination of documents, then WHERE, then the order."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from stele.query.bind.binder import Binder
from stele.query.bind.dialect import Dialect
from stele.query.bind.scope import Scope, bound
from stele.query.execute.run import Evaluate, Row, Rows, Run
from stele.query.plan.changes import Change, ChangeCompiler
from stele.query.plan.explain import Steps
from stele.query.plan.selection import QueryPlanner
from stele.query.plan.sources import Found, SourcePlanner
from stele.query.plan.statement import plan
from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Delete, Join, Name, Node, Select, SetOperation, Sort, Source, Update
from stele.query.values.model import MISSING, Bag, Value

Table = Mapping[str, Any] | Sequence[tuple[str, Any]]
"""Documents by their keys; revisions with them."""


def answer(text: str, tables: Mapping[str, Table], parameters: Sequence[Value] = ()) -> list[Value]:
    plan(text, tables).check_keys(parameters)
    tree = parse(text).tree
    evaluate = _Naive(text, Dialect.of()).compiler.collection(tree, Scope(tuple(tables)))
    found: list[Value] = evaluate((Run(tables, parameters),))
    return found


def changed(text: str, tables: Mapping[str, Table], parameters: Sequence[Value] = ()) -> list[Change]:
    """The documents that an UPDATE or DELETE changes."""
    plan(text, tables).check_keys(parameters)
    tree = parse(text).tree
    if not isinstance(tree, (Update, Delete)):
        raise TypeError("only UPDATE and DELETE choose documents")
    changes = ChangeCompiler(_Naive(text, Dialect.of(writes=True)).sources, tables).compile(
        tree, Scope(tuple(tables))
    )
    return list(changes((Run(tables, parameters),)))


class _Naive(QueryPlanner):
    def __init__(self, text: str, dialect: Dialect) -> None:
        super().__init__(Binder(text, dialect), Steps(), {}, {})
        self.sources = _NaiveSources(self.compiler, self.steps, {}, {}, self.sources._streamed)

    def subquery(self, node: Select | SetOperation, scope: Scope, is_tested: bool = False) -> Evaluate:
        query = self.query(node, scope)
        return lambda row: (list if query.is_ordered else Bag)(query.values(row))


class _NaiveSources(SourcePlanner):
    def ordered_source(
        self,
        node: Source | Join,
        scope: Scope,
        where: tuple[Node, ...],
        order: tuple[Sort, ...],
        *,
        may_stop: bool,
        is_fixed: bool = False,
        needs=None,
        first=None,
        ends=None,
        leads=(),
    ) -> tuple[Found, Scope]:
        return Found(self._rows(node, scope), frozenset()), bound(node, scope)

    def _rows(self, node: Source | Join, scope: Scope) -> Rows:
        return self._loops(node, scope) if isinstance(node, Join) else self._every_document(node, scope)

    def _every_document(self, node: Source, scope: Scope) -> Rows:
        table = scope.table(node.expression) if isinstance(node.expression, Name) else None
        value = self.compiler.collection(node.expression, scope.in_from_clause())

        def rows(row: Row) -> Iterator[Row]:
            if table is not None:
                found = row[0].tables[table]
                pairs = found.items() if isinstance(found, dict) else found
                elements = [(document, MISSING, key) for key, document in pairs]
            else:
                elements = (_fields if node.unpivot else _elements)(value(row))
            for element, place, key in elements:
                yield (
                    *row,
                    element,
                    *([] if node.place is None else [place]),
                    *([] if node.key is None else [key]),
                )

        return rows

    def _loops(self, node: Join, scope: Scope) -> Rows:
        left = bound(node.left, scope)
        both = bound(node.right, left)
        lefts, rights = self._rows(node.left, scope), self._rows(node.right, left.for_sibling())
        condition = None if node.condition is None else self.compiler.compile(node.condition, both)
        before, width = (None,) * (left.width - scope.width), left.width

        def rows(row: Row) -> Iterator[Row]:
            matched: set[int] = set()
            for one in lefts(row):
                found = [
                    (number, each)
                    for number, each in enumerate(rights(one))
                    if condition is None or condition(each) is True
                ]
                matched.update(number for number, _ in found)
                yield from (each for _, each in found)
                if not found and node.kind in ("left", "full"):
                    yield (*one, *(None,) * (both.width - width))
            if node.kind in ("right", "full"):
                for number, each in enumerate(rights((*row, *before))):
                    if number not in matched:
                        yield each

        return rows


def _elements(value: Value) -> list[tuple[Value, Value, Value]]:
    if type(value) is Bag:
        return [(each, MISSING, MISSING) for each in value]
    if type(value) is list:
        return [(each, place, MISSING) for place, each in enumerate(value)]
    return [(value, MISSING, MISSING)]


def _fields(value: Value) -> list[tuple[Value, Value, Value]]:
    if value is MISSING:
        return []
    fields = value if type(value) is dict else {"_1": value}
    return [(each, name, MISSING) for name, each in fields.items()]
