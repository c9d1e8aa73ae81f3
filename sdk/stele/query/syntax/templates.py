"""Which constants of a PartiQL statement may become parameters of a template (node.query.reuse).

The template must mean what the statement means and read no more, so most constants stay. A constant is lifted
only from a SELECT, INSERT, UPDATE or DELETE without subqueries, and only if it is

- an inserted or assigned value, or
- in WHERE or SET, compared with a field, or a number that is added to a field or subtracted from it.

Its placeholder states all that planning learns from a literal, except the content of a string.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import fields
from typing import NamedTuple

from stele.query.syntax import tree
from stele.query.syntax.expressions import JSON_LITERALS
from stele.query.syntax.parser import parse
from stele.query.syntax.tokens import spans, without_literals
from stele.query.values.model import Value
from stele.query.values.number_texts import is_number_text
from stele.query.values.static_types import of_value

TEMPLATE_LITERALS = JSON_LITERALS._replace(are_lifted=True)
COMPARING = frozenset(("=", "<>", "!=", "<", "<=", ">", ">=", "BETWEEN"))


class Lifted(NamedTuple):
    """A constant as a parameter. Only PostgreSQL's dialect has a `type`."""

    placeholder: str
    value: Value
    type: str | None = None


class Lifting(NamedTuple):
    """A dialect's rules for templates."""

    spans: Callable[[str], Iterable[tuple[int, int]]]
    liftable: Callable[[str], tuple[set[int], int]]
    """The positions of a statement's constants to lift, and its number of parameters. Raises QueryError."""

    lifted: Callable[[str, int], Lifted | None]
    """Converts a constant's text to the parameter of a number, from 1; None if the constant must stay."""

    masked: Callable[[str], str]


def _liftable(text: str) -> tuple[set[int], int]:
    root, parameters, _ = parse(text)
    parts = tuple([getattr(root, each.name) for each in fields(root)])
    found: list[tree.Node] = []
    # A name with a dollar sign could be taken for a placeholder.
    if "$" in without_literals(text) or any(tree.outermost(parts, (tree.Select, tree.SetOperation))):
        return set(), parameters
    if isinstance(root, tree.Insert):
        found += [*_values(root.value), *_values(root.key)]
    elif isinstance(root, tree.Select | tree.Update | tree.Delete):
        found += _operands(root.where)
        for edit in tree.outermost(parts, (tree.Assign, tree.Put)):
            found += [*_values(edit.value), *_operands(edit.value)]
    return {each.at for each in found if isinstance(each, tree.Literal_)}, parameters


def _values(node: tree.Node | None) -> Iterator[tree.Node]:
    if isinstance(node, tree.Collection | tree.Object):
        for each in node.items if isinstance(node, tree.Collection) else [value for _, value in node.pairs]:
            yield from _values(each)
    elif node is not None:
        yield node


def _operands(node: tree.Node | None) -> Iterator[tree.Node]:
    match node:
        case tree.In(tree.Name() | tree.Path(), tree.Collection(items)) if len(items) > 1:
            yield from items  # In `IN (?)`, the parameter stands for a list.
        case tree.Operation(operator, (tree.Name() | tree.Path(), *others)) if operator in COMPARING:
            yield from others
        case tree.Operation("+" | "-", (tree.Name() | tree.Path(), tree.Literal_(value) as other)):
            yield from () if isinstance(value, str) else (other,)
    for each in node.operands if isinstance(node, tree.Operation) else ():
        yield from _operands(each)


def _lifted(text: str, number: int) -> Lifted | None:
    if text[0] == "'":
        content = text[1:-1].replace("''", "'")
        # An ordering checks a numeric string as it checks a parameter of unknown type.
        return Lifted(f"${number}_{'ANY' if is_number_text(content) else 'STRING'}_0", content)
    if "." not in text:
        return Lifted(f"${number}_INT_0", int(text))
    value = JSON_LITERALS.fraction(text) or 0.0  # A literal is never a negative zero.
    return Lifted(f"${number}_FLOAT_{of_value(value).scale}", value) if type(value) is float else None


LIFTING = Lifting(lambda text: [each[1:] for each in spans(text)], _liftable, _lifted, without_literals)
