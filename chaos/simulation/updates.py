"""A model of updates. It reads their JSON itself, and computes with fractions."""

from __future__ import annotations

import json
from collections.abc import Callable
from fractions import Fraction
from typing import Any

from chaos.simulation.declared import in_stored_form, key_type
from stele.rules.declaration import Declaration

_INTEGER_MAX = 2**53 - 1


def updated(declaration: Declaration | None, payload: bytes, change: bytes) -> bytes | None:
    """A document after a change; None if that cannot be evaluated, or gives a field a wrong type."""
    document, wanted = json.loads(payload), json.loads(change)
    steps: list[tuple[Callable[..., bool], list[str], Any]] = [
        (_remove, path, None) for path in wanted.get("remove", ())
    ]
    steps += [(_set, path, value) for path, value in wanted.get("set", ())]
    for act, path, value in steps:
        if not act(document, path, value):
            return None
    for path, amount in wanted.get("add", ()):
        is_decimal = len(path) == 1 and key_type(declaration, path[0]) == "DECIMAL"
        total = _sum(_at(document, path), Fraction(str(amount)), is_decimal=is_decimal)
        if total is None:
            return None
        _set(document, path, total)
    found = in_stored_form(declaration, document)
    return None if found is None else json.dumps(found, sort_keys=True, separators=(",", ":")).encode()


def _at(value: Any, path: list[str]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _remove(holder: Any, path: list[str], _: Any) -> bool:
    if not isinstance(holder, dict):
        return holder is None
    if len(path) > 1:
        return _remove(holder.get(path[0]), path[1:], None)
    holder.pop(path[0], None)
    return True


def _set(holder: Any, path: list[str], value: Any) -> bool:
    if not isinstance(holder, dict):
        return False
    if len(path) == 1:
        holder[path[0]] = value
        return True
    if holder.get(path[0]) is None:
        holder[path[0]] = {}
    return _set(holder[path[0]], path[1:], value)


def _sum(before: Any, amount: Fraction, *, is_decimal: bool) -> Fraction | int | float | None:
    """None if `before` is no number, or if a JSON number would lose digits of the sum."""
    if type(before) not in ((int, float, str) if is_decimal else (int, float)):
        return None
    try:
        total = Fraction(str(before)) + amount
    except ValueError:
        return None
    if is_decimal:
        return total
    if abs(total) > _INTEGER_MAX or Fraction(repr(float(total))) != total:
        return None
    return int(total) if total.denominator == 1 else float(total)
