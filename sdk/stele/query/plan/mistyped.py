"""Report a declared field that is compared with a constant of another type, such as '1000' for 1000.

The declaration shows that nothing matches, even where an index spares the query all comparisons. Decimals and
times take texts, so those are examined when they are converted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.doubts import Doubt, doubt_of
from stele.query.execute.run import Evaluate, Row
from stele.query.plan.terms import Condition, Terms
from stele.query.syntax.tree import In, Node, Operation, chain, has_query, names_in
from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal
from stele.query.values.order import MIRRORED
from stele.rules.declaration import Declaration, Field, field_at, quoted

_NUMBER = {str, bool}, "give a number, without quotes or leading zeros"
_MISTAKES: dict[str, tuple[set[type], str]] = {
    "STRING": ({*NUMBER_TYPES, bool} - {DeclaredDecimal}, "give a text; in a shell, as '\"1000\"'"),
    "INT": _NUMBER,
    "FLOAT": _NUMBER,
    "BOOL": ({*NUMBER_TYPES, str}, "give true or false"),
}
"""By declared type: the types that never match it, and advice."""


def type_checks(
    conditions: Sequence[Condition], terms: Terms, declaration: Declaration, compiler: Compiler
) -> Iterator[Callable[[Row], None]]:
    """Checks that warn, or fail in strict mode. Writes need none: they also read values of other types."""
    for condition, scope in () if compiler.dialect.refuses_mixed_types else conditions:
        for node, left, right in _comparisons(condition):
            named = terms.field(left, scope)
            field = None if named is None else field_at(declaration, named.names)
            if field is None or field.type not in _MISTAKES or has_query(right) or any(names_in(right)):
                continue
            operand = terms.operand(right, scope, compiler.candidates if isinstance(node, In) else None)
            if operand and (doubt := doubt_of(compiler.binder, node, (), scope)):
                yield partial(_check, field, operand[0], doubt)


def _comparisons(node: Node) -> Iterator[tuple[Node, Node, Node]]:
    """Each comparison in a condition, with an operand that may be a field, and another one."""
    match node:
        case Operation(operator="AND" | "OR" | "NOT"):
            for each in node.operands if node.operator == "NOT" else chain(node):
                yield from _comparisons(each)
        case Operation(operator="BETWEEN", operands=(value, low, high)):
            yield from ((node, value, low), (node, value, high))
        case Operation(operator=operator, operands=(left, right)) if operator in (*MIRRORED, "<>"):
            yield from ((node, left, right), (node, right, left))
        case In():
            yield node, node.operand, node.collection


def _check(field: Field, constant: Evaluate, doubt: Doubt, row: Row) -> None:
    if doubt in row[0].built:
        return
    row[0].built[doubt] = True
    try:
        value = constant(row)
    except EvaluationFailed:
        return  # The condition fails in the same way, if a row reaches it.
    wrong, advice = _MISTAKES[field.type]
    if not wrong.isdisjoint(map(type, value if isinstance(value, list) else [value])):
        fact = f"field {quoted(field.name)} is declared {field.type}, and never matches another type"
        doubt(row, f"{fact}: {advice}")
