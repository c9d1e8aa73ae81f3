"""Compile the trees of PostgreSQL's dialect, whose names and types are all resolved."""

from __future__ import annotations

from stele.query.bind.scope import Scope
from stele.query.execute.compiler import Compiler
from stele.query.execute.routines import shortcut_of
from stele.query.execute.run import UNBOUND, Evaluate, Row, Unbound
from stele.query.postgres.sqlstates import Failed
from stele.query.syntax.tree import Call, Field, Path, Select, SetOperation
from stele.query.values.model import MISSING, Value

ARRAY_OF_QUERY = "COLL_ARRAY"
"""The function that makes an array of a query with one column."""


class TypedCompiler(Compiler):
    def path(self, node: Path, scope: Scope) -> Evaluate:
        """Compile a column reference. A missing field reads as null."""
        variable = scope.variable(node.root)
        if variable is None or len(node.steps) > 1 or not isinstance(node.steps[0], Field):
            evaluate = super().path(node, scope)
            return lambda row: None if (value := evaluate(row)) is MISSING else value
        slot, name = variable.slot, node.steps[0].name.text
        self._slot(slot)

        def column(row: Row) -> Value:
            document = row[slot]
            if type(document) is dict:
                return document.get(name)
            if document is UNBOUND:
                raise Unbound
            return None

        return column

    def one_value(self, node: Select | SetOperation, scope: Scope) -> Evaluate:
        query = self.collection(node, scope)

        def only(row: Row) -> Value:
            rows = query(row)
            if len(rows) > 1:
                raise Failed("21000", "more than one row returned by a subquery used as an expression")
            return next(iter(rows[0].values()), None) if rows else None

        return only

    def call(self, node: Call, scope: Scope) -> Evaluate:
        if node.function == ARRAY_OF_QUERY:
            before, self.feeds_order = self.feeds_order, True
            elements = self.candidates(node.arguments[0], scope)
            self.feeds_order = before
            return elements
        cheaper = None if next(scope.groups(), None) else shortcut_of(node)
        return super().call(cheaper or node, scope)
