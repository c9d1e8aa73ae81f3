"""Which constants of a statement may become parameters of a template (node.query.reuse).

The rules are those of PartiQL (stele.query.syntax.templates). A string may have a cast, as in `'a'::text`.

A number keeps the type of its literal, and a string stays untyped. Planning converts a constant to its
column's type, and refuses an unfit constant even if no row needs it. `conversions` finds that work in the
template's plan, so that a caller can do it before the run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from stele.query.postgres import syntax
from stele.query.postgres.casts import Convert, number_literal, then
from stele.query.postgres.statement import PostgresPlan, nodes_of, parse
from stele.query.postgres.tokens import spans, unquoted, without_literals
from stele.query.postgres.write_parser import Insert, Update
from stele.query.syntax import tree
from stele.query.syntax.templates import COMPARING, Lifted, Lifting
from stele.query.syntax.tokens import first_word


def _liftable(text: str) -> tuple[set[int], int]:
    if first_word(text) not in ("SELECT", "INSERT", "UPDATE", "DELETE"):
        return set(), 0
    root, *parts = nodes_of(parse(text))
    found: list[syntax.Node | None] = []
    match root:
        case _ if any(isinstance(each, syntax.Query) for each in parts):
            pass
        case Insert(rows=tuple() as rows):
            found += [value for row in rows for value in row]
        case Update(assignments=assignments, where=where):
            found += [each for _, value in assignments for each in (value, *_operands(value))]
            found += _operands(where)
        case syntax.Query(body=syntax.Select(where=where)):
            found += _operands(where)
    parameters = max([each.index + 1 for each in parts if isinstance(each, syntax.Parameter)], default=0)
    return {at for each in found if (at := _constant_at(each)) is not None}, parameters


def _operands(node: syntax.Node | None) -> Iterator[syntax.Node]:
    match node:
        case syntax.InList(syntax.ColumnName(), items):
            yield from items
        case syntax.Operator(name, (syntax.ColumnName(), other)) if name in COMPARING or name in ("+", "-"):
            yield other
    for each in node.operands if isinstance(node, syntax.Logic | syntax.Operator) else ():
        yield from _operands(each)


def _constant_at(node: syntax.Node | None) -> int | None:
    match node:
        # In `date '2020-01-02'`, the cast comes first, and takes no parameter.
        case syntax.Cast(syntax.Constant() as text, syntax.TypeName(modifiers=())) if text.at < node.at:
            return text.at
        case syntax.Number() | syntax.Constant():
            return node.at
    return None


def _lifted(text: str, number: int) -> Lifted:
    if text[0] == "'":
        return Lifted(f"${number}", unquoted(text[1:-1]))
    return Lifted(f"${number}", text, number_literal(text).type.name)


LIFTING = Lifting(lambda text: [each[2:] for each in spans(text)], _liftable, _lifted, without_literals)


def conversions(planned: PostgresPlan) -> list[tuple[int, Convert]]:
    """What planning does with a template's constants, as (index of a parameter, function of its text).

    The functions raise QueryError for an unfit constant. A parameter that the plan has dropped is absent.
    """
    return [*_conversions(planned.tree, planned.readers.__getitem__)]


def _conversions(root: object, reader: Callable[[int], Convert]) -> Iterator[tuple[int, Convert]]:
    for node in tree.outermost(root, (tree.Call, tree.Parameter)):
        if isinstance(node, tree.Parameter):
            yield node.index, reader(node.index)
        elif _converts_parameter(node):
            ((index, inner),) = _conversions(node.arguments, reader)
            yield index, then(inner, node.routine.compute)
        else:
            yield from _conversions(node.arguments, reader)


def _converts_parameter(node: tree.Node) -> bool:
    """Whether an expression is a parameter within any number of functions of one argument."""
    while isinstance(node, tree.Call) and node.routine and node.routine.passing == "known":
        if len(node.arguments) != 1:
            return False
        (node,) = node.arguments
    return isinstance(node, tree.Parameter)
