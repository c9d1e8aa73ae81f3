"""Decode statement parameters: JSON values, with `types` for decimals and times."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Any

from stele.format.canonical import LongNumber, canonicalize, read_digits
from stele.format.limits import INTEGER_MAX
from stele.query.errors import EvaluationFailed
from stele.query.values.model import Value
from stele.query.values.timestamps import Timestamp
from stele.rules.value_types import Types, python_value, with_types

DIGITS_MAX = 100
"""Maximum digits of a decimal parameter on each side of the point."""


def values_of(parameters: list[Any], types: Types) -> list[Value]:
    """Convert JSON parameters to their `types`. Raises EvaluationFailed if one does not fit."""
    found: list[Value] = with_types(parameters, types, _value_of)
    return found


def _value_of(kind: str, given: Any) -> Value:
    if kind not in ("decimal", "date", "timestamp"):
        raise EvaluationFailed(f"the type of a parameter is decimal, date or timestamp, not {kind!r:.40}")
    value = python_value(kind, given)
    if isinstance(value, date):
        return Timestamp.stored(given)
    if not isinstance(value, Decimal):
        raise EvaluationFailed(f"the parameter {given!r:.40} is not a valid {kind}")
    if value.adjusted() >= DIGITS_MAX or int(value.as_tuple().exponent) < -DIGITS_MAX:
        raise EvaluationFailed(f"a parameter has more than {DIGITS_MAX} digits before or after the point")
    return value


def exact_request(text: bytes) -> bytes:
    """Canonicalize a statement request without rounding its numeric parameters.

    Numbers too long for a float become strings of the type "decimal". Raises CanonicalError, and ValueError
    or RecursionError for text that is not JSON.
    """
    body = read_digits(text)
    if isinstance(body, dict) and isinstance(body.get("parameters"), list):
        body["parameters"], types = _as_texts(body["parameters"], body.get("types"))
        if types is not None:
            body["types"] = types
    return canonicalize(body)


def _as_texts(value: Any, types: Types) -> tuple[Any, Types]:
    if isinstance(value, LongNumber) or (type(value) is int and abs(value) > INTEGER_MAX):
        return str(value), types or "decimal"
    if type(value) not in (dict, list) or not isinstance(types, dict | None):
        return value, types
    changed, found = value.copy(), dict(types or {})
    for place in value if type(value) is dict else range(len(value)):
        changed[place], inner = _as_texts(value[place], found.get(str(place)))
        if inner is not None:
            found[str(place)] = inner
    return changed, found or None
