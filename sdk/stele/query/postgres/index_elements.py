"""The columns, functions and conditions of indexes, in CREATE INDEX and ON CONFLICT."""

from __future__ import annotations

from typing import Literal, NamedTuple

from stele.query.postgres import syntax
from stele.query.postgres.expression_parser import ExpressionParser
from stele.query.postgres.syntax import Identifier
from stele.rules.declaration import Condition

_TEXTS = (syntax.TypeName("text"), syntax.TypeName("varchar"))


class Element(NamedTuple):
    """A column of an index, or a function of it. `options` are as in `SqlIndex`."""

    column: Identifier
    function: Literal["lower", "upper"] | None = None
    options: str = ""


def element(parser: ExpressionParser) -> Element:
    if not parser.next_is("(") and not parser.next_is("(", ahead=1):
        return Element(parser.name())
    function: Literal["lower", "upper"] | None = None
    node = parser.expression()
    match node:
        case syntax.Call("lower" | "upper" as name, (operand,), False, False, (), None, None):
            function, node = name, operand
            while isinstance(node, syntax.Cast) and node.type in _TEXTS:
                node = node.operand
    if not isinstance(node, syntax.ColumnName) or node.name is None or node.table or node.members:
        raise parser.unsupported(
            "an index on an expression other than lower() or upper() of a column", node.at
        )
    return Element(Identifier(node.name, at=node.at), function)


def conjuncts(condition: Condition) -> set[Condition]:
    """The parts that AND joins, with one spelling for the tests of a boolean column."""
    match condition:
        case Condition("and", operands):
            return {part for each in operands for part in conjuncts(each)}
        case Condition("=", (operand, Condition("true" | "false" as value))):
            return {operand if value == "true" else Condition("not", (operand,))}
    return {condition}
