"""Find a string that a document must contain to pass a filter, so that a scan can skip others undecoded."""

from __future__ import annotations

from collections.abc import Callable

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Row
from stele.query.plan.terms import Condition, Terms
from stele.query.syntax.tree import Literal_, Operation, Parameter
from stele.query.values.needles import Needle
from stele.rules.declaration import Declaration, field_at


def required_text(
    terms: Terms, first: Condition, declaration: Declaration
) -> Callable[[Row], Needle | None] | None:
    """The string in `field = value`, if a document without it cannot fail.

    `first` must be the first condition of WHERE, so that no other is evaluated for such a document.
    """
    node, scope = first
    if not isinstance(node, Operation) or node.operator != "=":
        return None
    field = terms.field(node.operands[0], scope)
    if field is None or not field.names or not field.is_exact:
        return None
    declared = field_at(declaration, field.names)
    if declared is not None and (declared.type != "STRING" or declared.subtype not in ("", "varchar")):
        return None
    is_constant = isinstance(node.operands[1], Literal_ | Parameter)
    if not is_constant or (operand := terms.operand(node.operands[1], scope)) is None:
        return None

    def text(row: Row) -> Needle | None:
        try:
            value = operand[0](row)
        except EvaluationFailed:  # The filter raises it again.
            return None
        return Needle(value, () if declared else field.names) if type(value) is str else None

    return text
