"""A model of a few updates. It does not use `stele.rules`."""

from __future__ import annotations

from decimal import Decimal, localcontext
from typing import Any

CHANGES = (
    '"add":{"amount":"0.10"}',
    '"add":{"amount":"-9.5"}',
    '"set":{"amount":20}',
    '"set":{"n":2},"remove":["v"]',
)

_INTEGER_MAX = 2**53 - 1


def updated(data: dict[str, Any], update: dict[str, Any], *, is_declared: bool) -> dict[str, Any] | None:
    """A document after one of CHANGES, not yet checked; None if there is no exact result."""
    found = {name: value for name, value in data.items() if name not in update.get("remove", ())}
    for name, amount in update.get("add", {}).items():
        if type(found.get(name)) not in ((str,) if is_declared else (int, float)):
            return None
        with localcontext(prec=100):
            total = Decimal(str(found[name])) + Decimal(amount)
        if is_declared:
            found[name] = str(total)
        elif abs(total) > _INTEGER_MAX or Decimal(repr(float(total))) != total:
            return None
        else:
            found[name] = int(total) if total == int(total) else float(total)
    return {**found, **update.get("set", {})}
