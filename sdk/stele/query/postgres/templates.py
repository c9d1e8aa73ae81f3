"""Turn a statement's constants into parameters, so that statements that differ in them share a plan.

The template must mean what the statement means, so most constants stay. One becomes a parameter only if

- the statement is a SELECT, INSERT, UPDATE or DELETE without subqueries and parameters, and
- it is a whole item of VALUES, or a whole operand of a column in WHERE or SET: after a comparison, `+`, `-`
  or BETWEEN, or in the list of IN.

A number keeps the type of its literal, and a string stays untyped. Planning converts a constant to its
column's type, and refuses an unfit constant even if no row needs it. `conversions` finds that work in the
template's plan, so that a caller can do it before the run.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import NamedTuple

from stele.query.postgres.casts import Convert, number_literal, then
from stele.query.postgres.statement import PostgresPlan
from stele.query.postgres.tokens import FUNCTION_WORDS, RESERVED, masked, spans, unquoted
from stele.query.syntax import tree

SHAPES_KEPT = 1_024

# A statement's shape has one letter for each token. Other names are "c", and other tokens "?".
_LETTERS = {
    **dict.fromkeys(RESERVED | FUNCTION_WORDS, "?"),
    **dict.fromkeys(("=", "<>", "!=", "<", "<=", ">", ">="), "="),
    **dict.fromkeys(("GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH", "FOR"), "E"),
    **dict.fromkeys(("RETURNING", "ON", ";"), "E"),
    **dict.fromkeys(("WITH", "TABLE", "UNION", "INTERSECT", "EXCEPT"), "!"),
    **dict(zip("()[],.+-", "()(),.+-", strict=True)),
    **{"SELECT": "S", "INSERT": "I", "UPDATE": "U", "DELETE": "D", "WHERE": "W", "SET": "T", "VALUES": "V"},
    **{"AND": "&", "OR": "|", "NOT": "~", "IN": "N", "BETWEEN": "B", "::": ":"},
}
_LETTERS_BY_KIND = {"quoted": "c", "text": "t", "parameter": "!", "wrong": "!"}
_is_plain_number = re.compile(r"[0-9]{1,18}(\.[0-9]{1,18})?").fullmatch

_CONSTANT = r"(?:-?n|t(?::c)?)"
_COLUMN = r"(?<=[WT&|~(,=])(?:c\.)*c"
_END = r"(?=[W&|),E]|$)"
_is_simple = re.compile(r"[SUD][^!SV]*|I[^!SV]*V[^!SV]*").fullmatch
_clause = re.compile(r"(?:(?<=^U)[^TE]*T|(?<!\()W|V)[^E]*").search
_operands = re.compile(
    rf"""{_COLUMN}[-+=](?P<one>{_CONSTANT}){_END}
    |{_COLUMN}~?B(?P<bounds>{_CONSTANT}&{_CONSTANT}){_END}
    |{_COLUMN}~?N\((?P<items>{_CONSTANT}(?:,{_CONSTANT})*)\){_END}""",
    re.VERBOSE,
).finditer
_items = re.compile(rf"[(,](?P<item>{_CONSTANT})(?=[,)])").finditer
_constants = re.compile(r"-?n|t").finditer


class Template(NamedTuple):
    """A statement with parameters for `constants`. A type of None is inferred, as for a string."""

    text: str
    types: tuple[str | None, ...]
    constants: tuple[str, ...]
    shown: str
    """The original statement, with its literals masked."""


def template_of(text: str) -> Template | None:
    """The template of a statement; None if no constant can become a parameter."""
    everything = [*spans(text)]
    tokens = [each for each in everything if each[0] != "space"]
    pieces: list[str] = []
    types: list[str | None] = []
    constants: list[str] = []
    copied = 0
    for first, behind in _places("".join([_letter(kind, value) for kind, value, _, _ in tokens])):
        kind, value, _, end = tokens[behind - 1]
        constants.append(unquoted(value) if kind == "text" else "-" * (behind - first - 1) + value)
        types.append(None if kind == "text" else number_literal(constants[-1]).type.name)
        # No space follows, so that `1AND` stays an error.
        pieces += text[copied : tokens[first][2]], f" ${len(constants)}"
        copied = end
    if not constants:
        return None
    return Template("".join(pieces) + text[copied:], (*types,), (*constants,), masked(text, everything))


def _letter(kind: str, value: str) -> str:
    if kind == "name":
        return _LETTERS.get(value.upper(), "c") if value.isascii() else "c"
    if kind == "number":
        return "n" if _is_plain_number(value) else "?"
    return _LETTERS.get(value, "?") if kind in ("operator", "mark") else _LETTERS_BY_KIND.get(kind, "?")


@lru_cache(SHAPES_KEPT)
def _places(shape: str) -> tuple[tuple[int, int], ...]:
    """The ranges of tokens that become parameters: a constant each, with its sign."""
    clause = _clause(shape) if _is_simple(shape) else None
    if clause is None:
        return ()
    if shape[0] == "I":  # Deeper items are those of functions and arrays.
        found = [
            each
            for each in _items(shape, *clause.span())
            if shape.count("(", 0, each.end()) - shape.count(")", 0, each.end()) == 1
        ]
    else:
        found = [*_operands(shape, *clause.span())]
    return tuple(
        [each.span() for part in found for each in _constants(shape, *part.span(part.lastindex or 0))]
    )


def conversions(planned: PostgresPlan) -> list[tuple[int, Convert]] | None:
    """What planning does with a template's constants, as (index of a parameter, function of its text).

    The functions raise QueryError for an unfit constant. Returns None if the plan has dropped a parameter,
    whose conversion is then unknown.
    """
    found = [*_conversions(planned.tree, planned.readers.__getitem__)]
    return found if len({index for index, _ in found}) == planned.parameters else None


def _conversions(root: object, reader: Callable[[int], Convert]) -> Iterator[tuple[int, Convert]]:
    for node in tree.outermost(root, (tree.Call, tree.Parameter)):
        if isinstance(node, tree.Parameter):
            yield node.index, reader(node.index)
        elif _converts_parameter(node):
            ((index, inner),) = _conversions(node.arguments, reader)
            yield index, then(inner, node.routine.compute)
        else:
            yield from _conversions(node.arguments, reader)


def _converts_parameter(node: tree.Node) -> bool:
    """Whether an expression is a parameter within any number of functions of one argument."""
    while isinstance(node, tree.Call) and node.routine and node.routine.passing == "known":
        if len(node.arguments) != 1:
            return False
        (node,) = node.arguments
    return isinstance(node, tree.Parameter)
