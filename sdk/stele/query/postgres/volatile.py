"""Functions that give a new value on each call, and the places where a statement may call them.

The engine copies, moves and caches expressions. So these functions are allowed only where a row uses the
value of exactly one call.
"""

from __future__ import annotations

import random
import uuid
from collections.abc import Callable, Iterator, Sequence
from time import time_ns

from stele.query.execute.run import RunContext
from stele.query.postgres import syntax
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Invalid
from stele.query.postgres.tokens import CHANGING_COUNTERS
from stele.query.postgres.types import FLOAT8, TIMESTAMPTZ, UUID, Type
from stele.query.postgres.write_parser import Insert, Update
from stele.query.syntax import tree
from stele.query.values.model import Value
from stele.query.values.timestamps import Timestamp


def _clock(context: RunContext) -> Timestamp:
    return max(Timestamp.at(time_ns() // 1_000), context.statement_time, key=lambda each: each.instant_ns)


FUNCTIONS: dict[str, tuple[Callable[[RunContext], Value], Type]] = {
    "clock_timestamp": (_clock, TIMESTAMPTZ),
    "gen_random_uuid": (lambda context: str(uuid.uuid4()), UUID),
    "random": (lambda context: random.random(), FLOAT8),
}
NAMES = (*FUNCTIONS, *CHANGING_COUNTERS)


def is_volatile(node: tree.Node) -> bool:
    """Whether an expression calls one of FUNCTIONS."""
    return any(
        each.function in FUNCTIONS or any(map(is_volatile, each.arguments))
        for each in tree.outermost((node,), tree.Call)
    )


def check_calls(statement: syntax.Query | Insert | Update, nodes: Sequence[object]) -> None:
    """Refuse calls of NAMES in other places, and changes of counters in a query of the past.

    `nodes` are all parts of the statement. Raises Invalid.
    """
    calls = [each for each in nodes if isinstance(each, syntax.Call) and each.name in NAMES]
    changes = [each for each in calls if each.name in CHANGING_COUNTERS]
    if changes and any(isinstance(each, syntax.PastTable) for each in nodes):
        raise Invalid("25006", f"cannot execute {changes[0].name}() in a query of the past", changes[0].at)
    of_rows = {id(each) for value in _values_of_rows(statement) for each in _operands(value)}
    of_sorted = {id(each) for value in _values_of_sorted_rows(statement) for each in _operands(value)}
    for each in calls:
        if id(each) not in of_rows and (each.name in CHANGING_COUNTERS or id(each) not in of_sorted):
            advice = "call it in VALUES, in SET, or in the outermost select list without DISTINCT"
            advice += " or ORDER BY" if each.name in CHANGING_COUNTERS else ", or sort by it"
            raise Invalid(NOT_SUPPORTED, f"{each.name} is not supported in this place: {advice}", each.at)


def _values_of_sorted_rows(node: object) -> Sequence[syntax.Node]:
    """The expressions that may be evaluated for rows which the result leaves out."""
    match node:
        case syntax.Query(syntax.Select(targets, distinct=False, distinct_on=()), order=order):
            return [each.expression for each in targets] + [each.expression for each in order]
    return ()


def _values_of_rows(node: object) -> Sequence[syntax.Node | None]:
    match node:
        case Insert(rows=syntax.Query() as query):
            return _values_of_rows(query)
        case Insert(rows=tuple() as rows) | syntax.Query(syntax.Values(rows), order=(), offset=None):
            return [each for row in rows for each in row]
        case Update(sources=()):
            return [each for _, each in node.assignments]
        case syntax.Query(
            syntax.Select(targets, group=None, distinct=False, distinct_on=()), order=(), offset=None
        ):
            return [each.expression for each in targets]
    return ()


def _operands(node: syntax.Node | None) -> Iterator[syntax.Node | None]:
    """An expression, and those of its parts that are evaluated at most once with it."""
    yield node
    match node:
        case syntax.Cast(operand):
            parts: Sequence[syntax.Node] = (operand,)
        case syntax.Operator(_, operands) | syntax.Call(_, operands, over=None):
            parts = operands
        case syntax.Case(None, branches, otherwise):
            parts = (*[each for _, each in branches], otherwise)
        case _:
            parts = ()
    for each in parts:
        yield from _operands(each)
