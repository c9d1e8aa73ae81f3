"""Compile calls of resolved functions (Routine), which treat MISSING as null."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stele.query.execute.run import Evaluate, Row
from stele.query.syntax.tree import Call
from stele.query.values.model import MISSING, Value
from stele.query.values.routines import Routine


def shortcut_of(node: Call) -> Call | None:
    return node.routine.shortcut(node) if node.routine and node.routine.shortcut else None


def called(routine: Routine, arguments: Sequence[Evaluate]) -> Evaluate:
    compute = routine.compute

    def values(row: Row) -> Iterator[Value]:
        return (None if (value := each(row)) is MISSING else value for each in arguments)

    if routine.passing == "context":
        return lambda row: compute(row[0].context, *values(row))
    if routine.passing == "lazy":
        return lambda row: compute(values(row))
    if routine.passing == "all":
        return lambda row: compute(*values(row))

    def of_known(row: Row) -> Value:
        given = [each(row) for each in arguments]
        for value in given:
            if value is None or value is MISSING:
                return None
        return compute(*given)

    def of_one(row: Row) -> Value:
        value = arguments[0](row)
        return None if value is None or value is MISSING else compute(value)

    return of_one if len(arguments) == 1 else of_known
