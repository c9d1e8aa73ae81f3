"""Report numbers that are treated as text (stele.query.values.number_texts).

A read gets a warning. In strict mode and in statements that write, it is an error. Keys, declared strings and
casts to STRING are meant to be texts, and statements over Ion are not examined.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from stele.format.deprecation import moved
from stele.query.bind.binder import Binder
from stele.query.bind.inference import type_of
from stele.query.bind.mistakes import is_decided
from stele.query.bind.scope import Scope
from stele.query.execute.resolution import finder
from stele.query.execute.run import Row, Rows
from stele.query.syntax.tree import Cast, Literal_, Name, Node
from stele.query.values import types
from stele.query.values.model import MISSING, Value, is_number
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

TypeWarning = Callable[[Row, str], None]
"""Reports a type problem for a row, as a warning or an error."""

Watch = Callable[[Row, Value, Value], None]
"""A callback (row, left, right) that warns of a misleading comparison with a string or timestamp."""

WATCHED = frozenset((str, Timestamp))

_ORDERINGS = frozenset(("<", ">", "<=", ">="))
_COMPARISONS = _ORDERINGS | {"=", "<>"}


def type_warning_of(binder: Binder, node: Node, operands: Sequence[Node], scope: Scope) -> TypeWarning | None:
    """Build the reporter of type problems at `node`; None if its operands need no check."""
    if not binder.dialect.converts_texts or any(_is_text(binder, operand, scope) for operand in operands):
        return None
    places: dict[str, str] = {}

    def type_warning(row: Row, message: str) -> None:
        if binder.dialect.refuses_wrong_types:
            raise binder.failed(message, node)
        if message not in places:
            places[message] = str(binder.failed(message, node))
        row[0].context.warn(places[message])

    return type_warning


def order_warning_of(binder: Binder, node: Node, operand: Node, scope: Scope) -> TypeWarning | None:
    """Build the callback that reports numbers sorted as text in `operand`; None if it needs no check."""
    return None if type_of(operand).is_declared else type_warning_of(binder, node, (operand,), scope)


def _is_text(binder: Binder, node: Node, scope: Scope) -> bool:
    if isinstance(node, Literal_):
        if type(node.value) is str:
            return not binder.declarations and not is_number_text(node.value)
        return not is_number(node.value)
    return scope.is_key(node) or (isinstance(node, Cast) and type(types.example(node.type)) is str)


def watch_of(
    binder: Binder, operator: str, node: Node, operands: Sequence[Node], scope: Scope
) -> Watch | None:
    """Build the run-time type check of a comparison; None if the operator needs none."""
    sides = [*map(type_of, operands)]
    if operator != "IS DISTINCT FROM" and (operator not in _COMPARISONS or is_decided(*sides)):
        return None
    orders = operator in _ORDERINGS and not any(side.is_declared for side in sides)
    warns = not binder.dialect.refuses_wrong_types
    # Where types are checked, the comparison itself refuses a text and a number.
    type_warning = type_warning_of(binder, node, operands, scope) if orders or warns else None
    if type_warning is None:
        return None

    def watch(row: Row, left: Value, right: Value) -> None:
        if type(left) is not type(right):
            if warns and are_mixed(left, right):
                type_warning(row, COMPARED)
            elif warns and is_unfit(left, right):
                type_warning(row, UNFIT)
        elif orders and type(left) is str and are_misordered(left, right):
            type_warning(row, MISORDERED)

    return watch


def clearing_suspects(binder: Binder, rows: Rows, scope: Scope) -> Rows:
    """Wrap `rows` to drop each warning of a possibly misspelt field as soon as a row has that field."""
    suspects = binder.mistakes.suspects
    own = [
        (variable.slot, each) for variable in scope.levels[0] for each in suspects.get(variable.origin, ())
    ]

    def cleared(row: Row) -> Iterator[Row]:
        warnings = row[0].context.warnings
        for found in rows(row):
            for slot, (names, warning) in own:
                if warning in warnings and _has(found[slot], names):
                    warnings.remove(warning)
            yield found

    return cleared if own else rows


def _has(value: Value, names: Sequence[Name]) -> bool:
    """Whether a value has the field at this path, in any element of the arrays on the way."""
    if names and isinstance(value, list):
        return any(_has(each, names) for each in value)
    if not names or type(value) is not dict:
        return not names and value is not MISSING
    return _has(finder(names[0])(value), names[1:])


moved(__name__)
