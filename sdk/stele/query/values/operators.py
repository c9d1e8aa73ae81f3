"""The operators.

An unknown operand gives an unknown result, a wrong type gives MISSING.
"""

from __future__ import annotations

from stele.query.errors import EvaluationFailed
from stele.query.values.arithmetic import ION_ARITHMETIC, JSON_ARITHMETIC
from stele.query.values.model import MISSING, Value, as_text, unknown
from stele.query.values.order import ION_COMPARISONS, JSON_COMPARISONS

TEXT_SIZE_MAX = 4 << 20
"""Maximum characters of a string made by a query."""


def text(value: str) -> str:
    if len(value) > TEXT_SIZE_MAX:
        raise EvaluationFailed(f"a text has more than {TEXT_SIZE_MAX} characters")
    return value


def _concatenate(left: Value, right: Value) -> Value:
    if type(left) is str and type(right) is str:
        return text(left + right)
    known = [each for each in (left, right) if each is not None and each is not MISSING]
    return MISSING if any(type(each) is not str for each in known) else unknown(left, right)


def _joined(left: Value, right: Value) -> Value:
    """`||` over JSON: one operand is formatted as a string if the other is a string."""
    if type(left) is str and type(right) is str:
        return text(left + right)
    if unknown(left, right) is False and str not in (type(left), type(right)):
        return MISSING
    return _concatenate(as_text(left), as_text(right))


def negate(value: Value) -> Value:
    """NOT"""
    if type(value) is bool:
        return not value
    return None if value is None or value is MISSING else MISSING


def both(left: Value, right: Value) -> Value:
    """SQL's three-valued AND. A wrong type gives MISSING, unless the other operand is false."""
    if left is False or right is False:
        return False
    if left is True and right is True:
        return True
    return None if is_truth(left) and is_truth(right) else MISSING


def either(left: Value, right: Value) -> Value:
    """SQL's three-valued OR. A wrong type gives MISSING, unless the other operand is true."""
    if left is True or right is True:
        return True
    if left is False and right is False:
        return False
    return None if is_truth(left) and is_truth(right) else MISSING


def is_truth(value: Value) -> bool:
    """Whether a value is valid for AND and OR: a boolean, NULL or MISSING."""
    return value is None or value is MISSING or type(value) is bool


BINARY = ION_ARITHMETIC | ION_COMPARISONS | {"||": _concatenate}
OF_JSON = JSON_ARITHMETIC | JSON_COMPARISONS | {"||": _joined}
"""Binary operators on JSON values, by symbol. Amazon QLDB ledgers use the table `BINARY` instead."""
