"""Check the values that a statement sorts or aggregates, and name the document of a wrong value.

The checks see only values, which is cheaper than keeping each value's row. So a statement that fails reads
its rows again to find the document.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from stele.query.bind.binder import Binder
from stele.query.bind.inference import type_of
from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed
from stele.query.execute.resolution import field_read
from stele.query.execute.run import Evaluate, Row, Rows
from stele.query.syntax.tree import Case, Cast, Literal_, Name, Node, Parameter, Path
from stele.query.values.number_texts import is_number_text
from stele.query.values.order import sort_key
from stele.query.values.wrong_types import WrongValue

Blame = Callable[[WrongValue, Row], EvaluationFailed]
"""Adds the position and a document to an error. The row is one of the query, or of the enclosing query."""


def blame_of(binder: Binder, node: Node, value: Evaluate, scope: Scope, rows: Rows | None) -> Blame:
    """Build the Blame for the expression `node`, which has a `value` for each of the `rows`."""
    width = min((each.slot for each in scope.levels[0]), default=scope.width)

    def blame(error: WrongValue, row: Row) -> EvaluationFailed:
        place = ""
        with suppress(EvaluationFailed):  # The first error is reported, then without a document.
            found = (each for each in rows(row[:width]) if sort_key(value(each)) == error.key) if rows else ()
            place = next((field_read(node, scope, each) for each in found), "")
        return binder.failed(f"{place}{error}", node)

    return blame


def may_misorder(binder: Binder, operands: Sequence[Node], scope: Scope) -> bool:
    """Whether to refuse numeric strings that these operands would order as texts, like "10" before "9".

    Keys, declared strings and casts to STRING are meant to be texts.
    """

    def is_settled(node: Node) -> bool:
        if isinstance(node, Literal_):
            return not is_number_text(node.value)
        given = type_of(node)
        if isinstance(node, Parameter):  # A template's constant has a type unless it is a numeric string.
            return given.kind != "ANY"
        is_text = given.kind == "STRING" and isinstance(node, Name | Path | Cast | Case)
        return given.is_declared or is_text or scope.is_key(node)

    return binder.dialect.refuses_wrong_types and not any(map(is_settled, operands))
