"""Report numbers that are treated as text (stele.query.values.number_texts).

A read gets a warning. In strict mode and in statements that write, it is an error. Keys and casts to STRING
are meant to be texts, and statements over Ion are not examined.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from stele.query.bind.binder import Binder
from stele.query.bind.scope import Scope
from stele.query.execute.run import Row
from stele.query.syntax.tree import Cast, Literal_, Node
from stele.query.values import types
from stele.query.values.model import Value, is_number
from stele.query.values.number_texts import (
    COMPARED,
    MISORDERED,
    UNFIT,
    are_misordered,
    are_mixed,
    is_number_text,
    is_unfit,
)
from stele.query.values.timestamps import Timestamp

Doubt = Callable[[Row, str], None]
"""Reports a message."""

Watch = Callable[[Row, Value, Value], None]
"""Examines the operands of a comparison, of which one has a type in WATCHED."""

WATCHED = frozenset((str, Timestamp))

_ORDERINGS = frozenset(("<", ">", "<=", ">="))
_EQUALITIES = frozenset(("=", "<>", "IS DISTINCT FROM"))


def doubt_of(binder: Binder, node: Node, operands: Sequence[Node], scope: Scope) -> Doubt | None:
    """How to report the use of these operands in `node`. None if there will be nothing to report."""
    if binder.dialect.is_ion or any(_is_text(binder, each, scope) for each in operands):
        return None
    places: dict[str, str] = {}

    def doubt(row: Row, message: str) -> None:
        if binder.dialect.refuses_wrong_types:
            raise binder.failed(message, node)
        if message not in places:
            places[message] = str(binder.failed(message, node))
        row[0].context.warn(places[message])

    return doubt


def _is_text(binder: Binder, node: Node, scope: Scope) -> bool:
    if isinstance(node, Literal_):
        if type(node.value) is str:
            return not binder.declarations and not is_number_text(node.value)
        return not is_number(node.value)
    return scope.is_key(node) or (isinstance(node, Cast) and type(types.example(node.type)) is str)


def watch_of(
    binder: Binder, operator: str, node: Node, operands: Sequence[Node], scope: Scope
) -> Watch | None:
    """The check of an operator; None unless it is a comparison that needs one."""
    orders, warns = operator in _ORDERINGS, not binder.dialect.refuses_wrong_types
    # Where types are checked, the comparison itself refuses a text and a number.
    doubt = doubt_of(binder, node, operands, scope) if orders or (warns and operator in _EQUALITIES) else None
    if doubt is None:
        return None

    def watch(row: Row, left: Value, right: Value) -> None:
        if type(left) is not type(right):
            if warns and are_mixed(left, right):
                doubt(row, COMPARED)
            elif warns and is_unfit(left, right):
                doubt(row, UNFIT)
        elif orders and type(left) is str and are_misordered(left, right):
            doubt(row, MISORDERED)

    return watch
