"""Tell whether it can be noticed for which rows an expression or query is evaluated.

A rewrite may skip rows, or evaluate an expression for further rows, only where no row can cause an error, a
warning or an effect. An expression without names counts as harmless: it is the same for all rows.
"""

from __future__ import annotations

from stele.query.bind.binder import Binder
from stele.query.bind.clauses import with_column_name
from stele.query.syntax import tree
from stele.query.values.order import MIRRORED

_TESTS = (*MIRRORED, "<>", "BETWEEN", "IS DISTINCT FROM", "AND", "OR", "NOT")
_AGGREGATES = ("COUNT", "MIN", "MAX", "SUM", "ANY", "EVERY")
_COMPOSITE = ("ANY", "OBJECT", "ARRAY")
_Query = tree.Select | tree.SetOperation


def is_harmless(node: object, binder: Binder) -> bool:
    """Whether no row can make a query, or its parts, fail, warn or have an effect."""
    if binder.dialect.refuses_missing or binder.mistakes.suspects:
        return False
    rest = [tree.Source(node) if isinstance(node, _Query) else node]
    while rest:
        each = rest.pop()
        if isinstance(each, tuple):
            rest += each
        elif isinstance(each, tree.Node):
            parts = _parts(each) if binder.dialect.has_resolved_names else _parts_in_partiql(each)
            if parts is None and not tree.is_fixed_in_run(each):
                return False
            rest.append(parts)
    return True


def _parts(node: tree.Node) -> tuple[object, ...] | None:
    """The parts on which it depends whether a node is harmless; None if the node itself may not be."""
    match node:
        case tree.Name() | tree.Path(tree.Name()) | tree.Star() | tree.Source(tree.Name()):
            return ()
        case tree.Source(tree.Select() as query) | (tree.Select(limit=tree.Literal_(1)) as query):
            order = tuple([with_column_name(each, query.columns) for each in query.order])
            clauses = query.columns, query.source, query.where, query.group, query.having, order
            return None if query.let or query.exclude else (*clauses, query.limit, query.offset)
        case tree.Source(tree.SetOperation(left=left, right=right, recursion=None)):
            return tree.Source(left), tree.Source(right)
        case tree.Call("EXISTS", (rows,)):
            return (tree.Source(rows),)
        case tree.In(operand, rows):
            return operand, tree.Source(rows) if isinstance(rows, _Query) else rows
        case tree.Operation(operator) if operator not in _TESTS:
            return None
        case tree.Call(routine=routine) if routine is None or routine.may_fail:
            return None
        case tree.Aggregate(function) if function not in _AGGREGATES:
            return None
        case tree.Select() | tree.SetOperation() | tree.Window() | tree.WorkingTable() | tree.Cast():
            return None
        case tree.Source(rows):
            return (rows,)
    return tree.parts_of(node)


def _parts_in_partiql(node: tree.Node) -> tuple[object, ...] | None:
    """As `_parts`. Here, documents decide the types of undeclared fields, and the meaning of some names."""
    match node:
        case tree.Name() | tree.Path():
            is_settled = node.inferred.is_declared and node.inferred.kind not in _COMPOSITE
            return () if is_settled and not (isinstance(node, tree.Name) and node.outer) else None
        case tree.Column(expression, spread=False):
            return (expression,)
        case tree.Source(tree.SetOperation()) | tree.Source(unpivot=True) | tree.Aggregate() | tree.Pivot():
            return None
        # These would spare some rows a comparison with a parameter of the wrong type.
        case tree.Operation("OR") | tree.Operation("NOT", (tree.Operation(),)) | tree.Case():
            return None
        case tree.Like(pattern=pattern) if not tree.is_fixed_in_run(pattern):
            return None
    return _parts(node)
