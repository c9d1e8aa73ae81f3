"""Evaluate the conditions of checks, and write them as SQL.

Replicas of every release must get the same results, so this shares nothing with the query engine. All numbers
are exact, and texts compare by code point.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator, Sequence
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal
from functools import reduce
from typing import Any, NamedTuple

from stele.rules.declaration import CONDITION_FACTORS_MAX, Condition, Field, Quote, quoted
from stele.rules.errors import DeclarationInvalid
from stele.rules.values import is_stored

Evaluate = Callable[[dict[str, Any]], Any]
"""A compiled expression. It takes a document in its stored form, and returns None for null."""

_EXACT = Context(prec=1_000 * CONDITION_FACTORS_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX)
"""Enough precision never to round, even in a product of sums of the largest and smallest float."""

_is_number = re.compile(r"-?[0-9]{1,100}(?:\.[0-9]{1,100})?").fullmatch
_COMPARISONS = {
    "=": operator.eq,
    "<>": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_ARITHMETIC = {"+": _EXACT.add, "-": _EXACT.subtract, "*": _EXACT.multiply}
_NUMBERS: dict[str, Callable[[Any], Any]] = {
    "DECIMAL": Decimal,
    "INT": int,
    "FLOAT": lambda value: Decimal(repr(value)),
}
_LITERALS = ("number", "text", "true", "false")
_OPERANDS = {"field": 0, "sum": 0, "not": 1, "is-null": 1, "length": 1} | dict.fromkeys(_LITERALS, 0)
"""The number of operands by operator. Unlisted operators have two; "and", "or" and "in" may have more."""


class _Term(NamedTuple):
    type: str
    """A field type, except that all numeric types are NUMBER."""
    evaluate: Evaluate


def compiled(condition: Condition, fields: Sequence[Field]) -> Evaluate:
    """The function that gives True, False or None for a document. Raises DeclarationInvalid."""
    return _typed(condition, fields, "BOOL")


def terms_of(condition: Condition) -> Iterator[Condition]:
    """The condition and all its parts."""
    yield condition
    for each in condition.operands:
        yield from terms_of(each)


def _typed(condition: Condition, fields: Sequence[Field], *wanted: str) -> Evaluate:
    term = _term(condition, fields)
    if term.type not in wanted:
        shown = condition_text(condition, fields)
        raise DeclarationInvalid(f"{shown} is of type {term.type}, where {' or '.join(wanted)} is needed")
    return term.evaluate


def _term(condition: Condition, fields: Sequence[Field]) -> _Term:
    _check_form(condition)
    op, operands = condition.op, condition.operands
    if op in _LITERALS:
        kind, value = _literal(condition)
        return _Term(kind, lambda document: value)
    if op == "field":
        return _field(condition.path, fields)
    if op == "sum":
        return _Term("NUMBER", _sum(condition.path, fields))
    if op == "length":
        measured = _typed(operands[0], fields, "STRING", "ARRAY")
        return _Term("NUMBER", _unary(len, measured))
    if op == "*" and _factors(condition) > CONDITION_FACTORS_MAX:
        raise DeclarationInvalid(f"a product has at most {CONDITION_FACTORS_MAX} factors")
    if op in _ARITHMETIC:
        numbers = [_typed(each, fields, "NUMBER") for each in operands]
        return _Term("NUMBER", _binary(_ARITHMETIC[op], *numbers))
    if op == "is-null":
        tested = _term(operands[0], fields).evaluate
        return _Term("BOOL", lambda document: tested(document) is None)
    if op == "not":
        return _Term("BOOL", _unary(operator.not_, _typed(operands[0], fields, "BOOL")))
    if op in ("and", "or"):
        return _Term("BOOL", _connective(op == "or", [_typed(each, fields, "BOOL") for each in operands]))
    sides = _comparable(condition, fields)
    if op != "in":
        return _Term("BOOL", _binary(_COMPARISONS[op], *sides))
    if any(each.op not in _LITERALS for each in operands[1:]):
        raise DeclarationInvalid("IN takes a list of literals")
    members = frozenset([_literal(each)[1] for each in operands[1:]])
    return _Term("BOOL", _unary(members.__contains__, sides[0]))


def _factors(condition: Condition) -> int:
    counts = [*map(_factors, condition.operands)]
    return sum(counts) if condition.op == "*" else max(counts, default=1)


def _check_form(condition: Condition) -> None:
    op, count = condition.op, len(condition.operands)
    if (
        (count < 2 if op in ("and", "or", "in") else count != _OPERANDS.get(op, 2))
        or bool(condition.path) != (op in ("field", "sum"))
        or (condition.value and op not in ("number", "text"))
        or (op == "number" and not _is_number(condition.value))
    ):
        raise DeclarationInvalid(f"a term {op!r} is malformed")


def _literal(condition: Condition) -> tuple[str, Any]:
    if condition.op == "number":
        return "NUMBER", Decimal(condition.value)
    return ("STRING", condition.value) if condition.op == "text" else ("BOOL", condition.op == "true")


def _comparable(condition: Condition, fields: Sequence[Field]) -> list[Evaluate]:
    """Compile a comparison's operands, and check their types. Stored dates and times compare as text."""
    terms = [_term(each, fields) for each in condition.operands]
    kinds = {each.type for each in terms}
    for time in (Field("DATE"), Field("TIMESTAMP")):
        if kinds == {time.type, "STRING"} and all(
            term.type != "STRING" or (each.op == "text" and is_stored(time)(each.value))
            for each, term in zip(condition.operands, terms, strict=True)
        ):
            kinds = {time.type}
    if len(kinds) > 1 or kinds & {"OBJECT", "ARRAY"}:
        shown = condition_text(condition, fields)
        raise DeclarationInvalid(f"{shown} compares values of type {' and '.join(sorted(kinds))}")
    return [each.evaluate for each in terms]


def _unary(operate: Callable[[Any], Any], operand: Evaluate) -> Evaluate:
    return lambda document: None if (value := operand(document)) is None else operate(value)


def _binary(operate: Callable[[Any, Any], Any], left: Evaluate, right: Evaluate) -> Evaluate:
    def evaluate(document: dict[str, Any]) -> Any:
        first, second = left(document), right(document)
        return None if first is None or second is None else operate(first, second)

    return evaluate


def _connective(deciding: bool, operands: Sequence[Evaluate]) -> Evaluate:
    def evaluate(document: dict[str, Any]) -> bool | None:
        values = [each(document) for each in operands]
        return deciding if deciding in values else None if None in values else not deciding

    return evaluate


def _declared(path: Sequence[str], fields: Sequence[Field]) -> tuple[Field, int]:
    """Follow a path to its end or its first array. Return that field and the number of names used."""
    for count, name in enumerate(path, 1):
        field = next((each for each in fields if each.name == name), None)
        if field is None:
            raise DeclarationInvalid(f"field {'.'.join(map(quoted, path))} is not declared")
        if count == len(path) or field.type == "ARRAY":
            return field, count
        fields = field.fields
    raise DeclarationInvalid("a field needs a name")


def _at(path: Sequence[str], read: Callable[[Any], Any] | None) -> Evaluate:
    def evaluate(value: Any) -> Any:
        for name in path:
            if value is None:
                return None
            value = value.get(name)
        return value if read is None or value is None else read(value)

    return evaluate


def _field(path: Sequence[str], fields: Sequence[Field]) -> _Term:
    field, count = _declared(path, fields)
    if count < len(path):
        raise DeclarationInvalid(f"{quoted(field.name)} is an array: a check can take its length or a sum")
    return _Term("NUMBER" if field.type in _NUMBERS else field.type, _at(path, _NUMBERS.get(field.type)))


def _sum(path: Sequence[str], fields: Sequence[Field]) -> Evaluate:
    """Compile SUM over an array. It skips nulls, is 0 for an empty array, and null without an array."""
    array, count = _declared(path, fields)
    items, rest = array.items, path[count:]
    summed = _field(rest, items.fields) if items is not None and rest else None
    if items is not None and not rest and items.type in _NUMBERS:
        summed = _Term("NUMBER", _at((), _NUMBERS[items.type]))
    if summed is None or summed.type != "NUMBER":
        raise DeclarationInvalid(
            f"{'.'.join(map(quoted, path))} is not a number in an array, which SUM needs"
        )
    amount = summed.evaluate

    def total(elements: list[Any]) -> Decimal:
        return reduce(_EXACT.add, [each for each in map(amount, elements) if each is not None], Decimal(0))

    return _at(path[:count], total)


def condition_text(condition: Condition, fields: Sequence[Field], quote: Quote = quoted) -> str:
    """Format a CHECK condition as SQL. Raises DeclarationInvalid if a SUM's path is not in `fields`."""

    def inner(operand: Condition, *bare: str) -> str:
        text = condition_text(operand, fields, quote)
        return text if not operand.operands or operand.op in ("length", *bare) else f"({text})"

    op, operands, names = condition.op, condition.operands, [*map(quote, condition.path)]
    match op:
        case "field":
            return ".".join(names)
        case "sum":
            names[_declared(condition.path, fields)[1] - 1] += "[*]"
            return f"SUM({'.'.join(names)})"
        case "number":
            return condition.value
        case "text":
            return "'" + condition.value.replace("'", "''") + "'"
        case "true" | "false":
            return op.upper()
        case "length":
            return f"LENGTH({inner(operands[0])})"
        case "is-null":
            return f"{inner(operands[0])} IS NULL"
        case "not":
            return f"NOT {inner(operands[0])}"
        case "in":
            return f"{inner(operands[0], *_ARITHMETIC)} IN ({', '.join(map(inner, operands[1:]))})"
        case "and" | "or":
            return f" {op.upper()} ".join(inner(each, *_COMPARISONS, "in", "is-null") for each in operands)
    right = inner(operands[1], *_ARITHMETIC) if op in _COMPARISONS else inner(operands[1])
    left = inner(operands[0], "*") if op == "*" else inner(operands[0], *_ARITHMETIC)
    return f"{left} {op} {right}"
