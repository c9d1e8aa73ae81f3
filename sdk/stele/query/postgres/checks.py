"""Convert a PostgreSQL CHECK expression to Stele's table constraint format (stele.rules.conditions)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import time
from decimal import Decimal
from math import inf
from typing import cast

from stele.query.postgres import floats, syntax, times
from stele.query.postgres.expressions import ExpressionAnalyzer
from stele.query.postgres.intervals import Interval
from stele.query.postgres.scopes import Column, Namespace, Range, Relation, Scope, exact
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Invalid
from stele.query.postgres.types import Typed, of_field
from stele.query.syntax import tree
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Condition, Field, Operator

_OPERATORS = ("=", "<>", "<", "<=", ">", ">=", "NOT")
_ALLOWED = (
    "this CHECK is not supported: a check has columns, constants, comparisons, BETWEEN, IN, IS NULL, AND, "
    "OR, NOT, length(), and +, - and * of exact numbers"
)
_CASTS = "this CHECK needs a cast that could change a column's value: compare values of one type"

# These match the names of routines, which `casts.applied` makes of the types that the analyzer has chosen.
_EXACT = r"(?:smallint|integer|bigint|numeric)(?:\([0-9,]+\))?"
_is_arithmetic = re.compile(rf"[-+*]\({_EXACT}(?:, {_EXACT})?\) \w+").fullmatch
_is_length = re.compile(r"(?:char_|character_)?length\((?:text|character)|cardinality\(").match
_keeps_value = re.compile(rf"cast\({_EXACT}\) numeric|cast\(real\) double precision").fullmatch
_to_float = re.compile(rf"cast\(({_EXACT})\) (real|double precision)").fullmatch

_INTEGER_DIGITS = {"int2": 5, "int4": 10, "int8": 19}


class RowAnalyzer(ExpressionAnalyzer):
    """Analyzes an expression of a definition, which reads only one row."""

    def query(self, node: syntax.Query, scope: Scope, *, keeps_unknown: bool = False) -> Relation:
        raise Invalid(NOT_SUPPORTED, f"cannot use subquery in {scope.clause}", node.at)

    def expression(self, node: syntax.Node, scope: Scope) -> Typed:
        return super().expression(_as_null_test(_as_list(node)), scope)


def _as_null_test(node: syntax.Node) -> syntax.Node:
    """Spell IS TRUE and IS FALSE with the operators that a condition has."""
    if not isinstance(node, syntax.Is) or node.what not in ("TRUE", "FALSE"):
        return node
    test = node.operand if node.what == "TRUE" else syntax.Logic("NOT", (node.operand,), at=node.at)
    found = syntax.Logic("AND", (syntax.Is(node.operand, "NULL", True, at=node.at), test), at=node.at)
    return syntax.Logic("NOT", (found,), at=node.at) if node.is_negated else found


def _as_list(node: syntax.Node) -> syntax.Node:
    """Turn `= ANY (ARRAY[…])` back into IN, and `<> ALL` into NOT IN. Dumps have these spellings."""
    if not isinstance(node, syntax.Quantified) or node.operator != ("<>" if node.is_all else "="):
        return node
    match node.among:
        case syntax.Array(items) if items:
            pass
        case syntax.Cast(syntax.Array(items), name) if items and name.is_array:
            items = tuple([syntax.Cast(each, replace(name, is_array=False), at=each.at) for each in items])
        case _:
            return node
    found = syntax.InList(node.operand, items, at=node.at)
    return syntax.Logic("NOT", (found,), at=node.at) if node.is_all else found


def row_scope(table: str, fields: Mapping[str, Field], clause: str) -> Scope:
    """The scope of a RowAnalyzer. `fields` are by label."""
    columns = tuple([Column(name, Typed(exact(each.name), of_field(each))) for name, each in fields.items()])
    return Scope(Namespace((Range(table, columns),), columns), clause=clause)


def condition_of(node: syntax.Node, table: str, fields: Mapping[str, Field]) -> Condition:
    """Convert a CHECK expression to a declaration's condition. `fields` are by label. Raises Invalid."""
    found = RowAnalyzer("").condition(node, row_scope(table, fields, "check constraints"), "CHECK")
    return _term(found, {each.name: each for each in fields.values()})


def _term(node: tree.Node, fields: Mapping[str, Field], compared: Sequence[tree.Node] = ()) -> Condition:
    """Convert one node of a CHECK to a condition. `compared` has all operands of the node's parent."""

    def operation(name: str, operands: Sequence[tree.Node]) -> Condition:
        terms = [_term(each, fields, operands) for each in operands]
        return Condition(cast("Operator", name.lower()), tuple(terms))

    match node:
        case tree.Name():
            return Condition("field", path=(node.text,))
        case tree.Literal_(value=bool() as value):
            return Condition("true" if value else "false")
        case tree.Literal_(value=int() | float() | Decimal() as value):
            return Condition("number", value=f"{Decimal(str(value)):f}")
        case tree.Literal_(value=Interval() as value):
            return Condition("number", value=str(value.length_us))
        case tree.Literal_(value=str() as value):
            return Condition("text", value=value)
        case tree.Literal_(value=Timestamp() as value):
            # Times compare as their stored texts, so a constant takes the form of its column.
            clock = times.clock_of(value)
            is_date = any(
                fields[each.text].type == "DATE" for each in compared if isinstance(each, tree.Name)
            )
            stored = times.day(clock) if is_date and clock.time() == time.min else times.timestamp(clock)
            return Condition("text", value=stored.in_json)
        case tree.Operation(operator="AND" | "OR"):
            return operation(node.operator, tree.chain(node))
        case tree.Operation() if node.operator in _OPERATORS:
            return operation(node.operator, node.operands)
        case tree.IsType(operand):
            return operation("is-null", [operand])
        case tree.In(operand, tree.Collection(items)):
            return operation("in", [operand, *items])
        case tree.Call(name, operands) if _is_arithmetic(name):
            return operation(name[0], operands if len(operands) == 2 else [tree.Literal_(0), *operands])
        case tree.Call(name, operands) if _is_length(name):
            return operation("length", operands)
        case tree.Call(name, (operand,)) if name.startswith("cast("):
            term = _term(operand, fields)
            if _keeps_value(name) or _rounds_harmlessly(name, term, fields, compared):
                return term
            raise Invalid(NOT_SUPPORTED, _CASTS, node.at)
    raise Invalid(NOT_SUPPORTED, _ALLOWED, node.at)


def _rounds_harmlessly(
    name: str, term: Condition, fields: Mapping[str, Field], compared: Sequence[tree.Node]
) -> bool:
    """Whether function `name` is a cast to float whose rounding cannot change a comparison's result.

    `term` is the cast's argument, `fields` the table's columns, and `compared` the comparison's operands.
    """
    if (found := _to_float(name)) is None:
        return False
    (whole, scale), is_double = _digits(term, fields), found[2] != "real"
    if (is_double or not scale) and whole + scale <= floats.DIGITS["float8" if is_double else "float4"]:
        return True
    # Rounding keeps the order. It changes no small integer, and makes no other number zero.
    is_integer = not found[1].startswith("numeric") or (not scale and whole <= _INTEGER_DIGITS["int8"])
    most = (1 << (53 if is_double else 24)) - 1 if is_integer else 0

    def is_safe(other: tree.Node) -> bool:
        if isinstance(other, tree.Literal_):
            return bool(abs(other.value or 0) <= most)
        return isinstance(other, tree.Name) and is_integer and is_double  # No stored float is 2**53 to 1e21.

    return sum(map(is_safe, compared)) == len(compared) - 1


def _digits(term: Condition, fields: Mapping[str, Field]) -> tuple[float, float]:
    """The most digits that a number can have before and after its point."""
    if term.op == "field":
        type_ = of_field(fields[term.path[0]])
        if type_.name in _INTEGER_DIGITS:
            return _INTEGER_DIGITS[type_.name], 0
        return (
            (type_.arguments[0] - type_.arguments[1], type_.arguments[1]) if type_.arguments else (inf, inf)
        )
    if term.op == "number":
        whole, _, fraction = term.value.partition(".")
        return len(whole), len(fraction)
    if term.op == "length":
        return _INTEGER_DIGITS["int4"], 0
    wholes, scales = zip(*[_digits(each, fields) for each in term.operands], strict=True)
    return (sum(wholes), sum(scales)) if term.op == "*" else (max(wholes) + 1, max(scales))
