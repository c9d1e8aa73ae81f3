"""A DEFAULT that is not a constant, such as `now() AT TIME ZONE 'UTC'` or `gen_random_uuid()::text`."""

from __future__ import annotations

from stele.query.postgres import syntax
from stele.query.postgres.expressions import ExpressionAnalyzer
from stele.query.postgres.scopes import Relation, Scope
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Invalid, unsupported
from stele.query.postgres.types import Typed
from stele.query.syntax.tree import Literal_, outermost
from stele.query.values.timestamps import Timestamp

NOW_AS_TEXT = syntax.Cast(syntax.Constant("now"), syntax.TypeName("text"))
"""TypeORM casts this to a time, which is then the time of each insert."""


class _Analyzer(ExpressionAnalyzer):
    def query(self, node: syntax.Query, scope: Scope, *, keeps_unknown: bool = False) -> Relation:
        raise Invalid(NOT_SUPPORTED, "cannot use subquery in DEFAULT expression", node.at)

    def expression(self, node: syntax.Node, scope: Scope) -> Typed:
        match node:
            case syntax.ColumnName() | syntax.Parameter():
                raise unsupported("a column or parameter in a DEFAULT", node.at)
            case syntax.Cast(operand, name) if operand == NOW_AS_TEXT and name.name != "text":
                node = syntax.Cast(syntax.Call("now"), name, at=node.at)
        found = super().expression(node, scope)
        # The stored text is read again in each session, whose time zone could shift such a constant.
        if any(isinstance(each.value, Timestamp) for each in outermost(found.node, Literal_)):
            raise unsupported("a DEFAULT that computes with a constant date or time", node.at)
        return found


def computed_default(node: syntax.Node, text: str) -> Typed:
    """Analyze the default `node`, which was parsed from `text`. Raises Invalid."""
    return _Analyzer(text).expression(node, Scope(clause="DEFAULT expressions"))
