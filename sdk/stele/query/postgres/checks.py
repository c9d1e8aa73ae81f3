"""Convert the condition of a CHECK to that of a declaration (stele.rules.conditions)."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple, cast

from stele.query.postgres import casts, functions, operators, syntax
from stele.query.postgres.columns import constant
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Invalid
from stele.query.postgres.types import BOOL, FLOATS, UNKNOWN, Type, Typed, of_field
from stele.query.syntax.tree import Literal_, Name
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Condition, Field, Operator
from stele.rules.values import stored_value

_COMPARISONS = ("=", "<>", "<", "<=", ">", ">=")
_LENGTHS = ("length", "char_length", "character_length", "cardinality")
_ALLOWED = (
    "this CHECK is not supported: a check has columns, constants, comparisons, BETWEEN, IN, IS NULL, AND, "
    "OR, NOT, length(), and +, - and * of exact numbers"
)


class _Term(NamedTuple):
    """`condition` is None for a constant, whose form depends on its neighbour."""

    typed: Typed
    condition: Condition | None = None


def condition_of(node: syntax.Node, table: str, fields: Sequence[Field]) -> Condition:
    """Raises Invalid."""

    def boolean(node: syntax.Node) -> Condition:
        found = term(node)
        return found.condition or _literal(casts.coerce(found.typed, BOOL, "assignment"), node.at)

    def term(node: syntax.Node) -> _Term:
        if (found := constant(node)) is not None:
            return _Term(found)
        match node:
            case syntax.ColumnName(name=str() as name) if node.table in (None, table):
                field = next((each for each in fields if each.name == name), None)
                if field is None:
                    raise Invalid("42703", f'column "{name}" does not exist', node.at)
                return _computed(of_field(field), Condition("field", path=(name,)))
            case syntax.Logic():
                operands = tuple(map(boolean, node.operands))
                return _computed(BOOL, Condition(cast("Operator", node.name.lower()), operands))
            case syntax.Is(what="NULL") if (tested := term(node.operand).condition) is not None:
                test = Condition("is-null", (tested,))
                return _computed(BOOL, Condition("not", (test,)) if node.is_negated else test)
            case syntax.InList():
                return _operation("in", [*map(term, (node.operand, *node.items))], node.at)
            case syntax.Operator(name="-", operands=(operand,)):
                return _operation("-", [term(syntax.Number("0")), term(operand)], node.at)
            case syntax.Operator(operands=(left, right)) if node.name in (*_COMPARISONS, "+", "-", "*"):
                return _operation(node.name, [term(left), term(right)], node.at)
            case syntax.Call(arguments=(argument,)) if node == syntax.Call(node.name, node.arguments):
                typed, measured = term(argument)
                if node.name in _LENGTHS and measured is not None and typed.type.category in ("S", "A"):
                    type_ = functions.call(node.name, [typed], node.at).type
                    return _computed(type_, Condition("length", (measured,)))
        raise Invalid(NOT_SUPPORTED, _ALLOWED, node.at)

    return boolean(node)


def _computed(type_: Type, condition: Condition) -> _Term:
    return _Term(Typed(Name("column"), type_), condition)


def _operation(name: str, terms: Sequence[_Term], at: int) -> _Term:
    first, *others = [each.typed for each in terms]
    types = [operators.operator("=" if name == "in" else name, [first, each], at).type for each in others]
    if types[0] != BOOL and (types[0].category != "N" or types[0].name in FLOATS):
        raise Invalid(NOT_SUPPORTED, _ALLOWED, at)
    known = next((each.typed.type.bare for each in terms if each.condition), first.type)

    def operand(term: _Term) -> Condition:
        is_converted = term.typed.type == UNKNOWN or term.typed.type.category == "D"
        return term.condition or _literal(casts.coerce(term.typed, known) if is_converted else term.typed, at)

    return _computed(types[0], Condition(cast("Operator", name), tuple(map(operand, terms))))


def _literal(typed: Typed, at: int) -> Condition:
    match typed.node:
        case Literal_(value=bool() as value):
            return Condition("true" if value else "false")
        case Literal_(value=int() | float() | Decimal() as value) if typed.type.category == "N":
            return Condition("number", value=f"{Decimal(str(value)):f}")
        case Literal_(value=Timestamp() as value):
            field = Field("DATE" if typed.type.name == "date" else "TIMESTAMP")
            return Condition("text", value=stored_value(field, value.in_json))
        case Literal_(value=str() as value):
            return Condition("text", value=value)
    raise Invalid(NOT_SUPPORTED, _ALLOWED, at)
