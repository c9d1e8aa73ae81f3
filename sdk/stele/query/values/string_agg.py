"""STRING_AGG, whose result does not depend on the order in which rows are read."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from stele.query.errors import EvaluationFailed
from stele.query.values.model import Value, as_text, is_known, kind_of, plain
from stele.query.values.operators import TEXT_SIZE_MAX
from stele.query.values.order import Key


def string_agg(rows: Sequence[Any], order: Sequence[tuple[bool, bool]], key: Key, *, distinct: bool) -> Value:
    """Join texts. Each row has a value, the delimiter before it, and the keys of ORDER BY.

    `order` tells for each key whether it descends, and whether nulls are first. Ties are sorted by their
    texts. Raises EvaluationFailed.
    """
    found = [
        (_text(value), _text(delimiter), *keys) for value, delimiter, *keys in rows if is_known(plain(value))
    ]
    if distinct:
        found = [*{each[:2]: each for each in found}.values()]
    found.sort(key=lambda each: each[:2])
    for place, (descending, nulls_first) in reversed([*enumerate(order, 2)]):
        found.sort(key=partial(_rank, key, place, nulls_first == descending), reverse=descending)
    parts = [part for value, delimiter, *_ in found for part in (delimiter, value)][1:]
    if sum(map(len, parts)) > TEXT_SIZE_MAX:
        raise EvaluationFailed(f"STRING_AGG makes a text of more than {TEXT_SIZE_MAX} characters")
    return "".join(parts) if parts else None


def _rank(key: Key, place: int, is_null_greatest: bool, row: Sequence[Value]) -> tuple[Any, ...]:
    value = plain(row[place])
    return (0, key(value)) if is_known(value) else (1 if is_null_greatest else -1,)


def _text(value: Value) -> str:
    value = plain(value)
    found = as_text(value) if is_known(value) else ""
    if not isinstance(found, str):
        raise EvaluationFailed(f"STRING_AGG takes texts, and got {kind_of(value)}")
    return found
