"""Find the condition on the authors of `changes()` by which whole blocks can be skipped."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Evaluate, Row, Unbound
from stele.query.plan.terms import Condition, Terms
from stele.query.syntax.tree import Cast, Collection, In, Literal_, Node, Operation, Parameter, chain
from stele.query.values.model import as_time
from stele.query.values.names import fold

Column = tuple[str, ...]
PRINCIPAL, CLAIMED_USER, CONTEXT_USER = ("principal",), ("claimed_user",), ("context", "user")

Authors = frozenset[tuple[Column, str]]
"""(column, user name) pairs, of which a change must match at least one."""

_AUTHORS = (PRINCIPAL, CLAIMED_USER, CONTEXT_USER)
_TEXTS = (*_AUTHORS, ("table_name",), ("key",), ("operation",))
_INTEGERS = (("block",), ("ordinal",), ("version",))


class _Comparison(NamedTuple):
    column: Column
    value: Evaluate

    def fits(self, row: Row) -> bool:
        value = self.value(row)
        if self.column in _INTEGERS:
            return type(value) is int
        return type(value) is str and (self.column not in _AUTHORS or type(as_time(value)) is str)


def authors_of(
    terms: Terms, conditions: Sequence[Condition], *, is_strict: bool
) -> Callable[[Row], Authors | None]:
    """Compile a function that returns the authors to whom conditions restrict `changes()`.

    It returns None if there is no such restriction, or if a skipped change could cause an error.
    """
    found = [_comparisons(terms, node, scope) for node, scope in conditions]
    wanted = next((each for each in found if all(one.column in _AUTHORS for one in each)), [])
    others = [one for each in found if each is not wanted or is_strict for one in each]
    if not wanted or not all(found) or any(each.column == CONTEXT_USER for each in others):
        return lambda row: None

    def authors(row: Row) -> Authors | None:
        # The conditions are evaluated again with each change, which reports their errors.
        with suppress(EvaluationFailed, Unbound):
            if all(each.fits(row) for each in (*wanted, *others)):
                return frozenset((each.column, each.value(row)) for each in wanted)
        return None

    return authors


def _comparisons(terms: Terms, node: Node, scope: Scope) -> list[_Comparison]:
    """The comparisons of columns with constants in a condition; none if it has anything else."""
    match node:
        case Operation(operator="AND" | "OR"):
            parts = [_comparisons(terms, each, scope) for each in chain(node)]
            return [one for each in parts for one in each] if all(parts) else []
        case In(operand=left, collection=Collection(items=items)):
            parts = [_comparisons(terms, Operation("=", (left, each)), scope) for each in items]
            return [one for each in parts for one in each] if all(parts) else []
        case Operation(operator="=" | "<" | "<=" | ">" | ">=", operands=(left, right)):
            if isinstance(left, Literal_ | Parameter):
                left, right = right, left
            is_cast = isinstance(left, Cast) and left.type == "STRING" and not left.arguments
            field = terms.field(left.operand if isinstance(left, Cast) and is_cast else left, scope)
            value = terms.operand(right, scope) if isinstance(right, Literal_ | Parameter) else None
            if field is not None and field.is_exact and value is not None:
                column = tuple(name if is_quoted else fold(name) for name, is_quoted in field.steps)
                if (column in _INTEGERS and not is_cast) or (column in _TEXTS and node.operator == "="):
                    return [_Comparison(column, value[0])]
    return []
