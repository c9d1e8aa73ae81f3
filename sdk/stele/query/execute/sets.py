"""Operations on whole sets of rows: UNION, INTERSECT and EXCEPT."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from stele.query.values.decimals import as_number
from stele.query.values.model import Value, as_time
from stele.query.values.order import TAKING_TEXTS, Key, order_key, unique
from stele.query.values.static_types import Type
from stele.query.values.timestamps import Timestamp


def alike_rows(lefts: list[Value], rights: list[Value]) -> Sequence[list[Value]]:
    """Make the two inputs of a set operation comparable, and return (left rows, right rows).

    If a column holds timestamps or DECIMAL field values, its strings are parsed as that type.
    """
    converters = {
        name: as_time if type(value) is Timestamp else as_number
        for each in (*lefts, *rights)
        if type(each) is dict and not TAKING_TEXTS.isdisjoint(map(type, each.values()))
        for name, value in each.items()
        if type(value) in TAKING_TEXTS
    }
    if not converters:
        return lefts, rights
    return [
        [
            {name: converters[name](value) if name in converters else value for name, value in each.items()}
            if type(each) is dict
            else each
            for each in side
        ]
        for side in (lefts, rights)
    ]


def row_key(rows: Type) -> Key:
    """The key function for comparing rows. As in SQL, a missing typed column counts as null."""
    absent = {name: None for name, each in rows.fields.items() if each.kind != "ANY"}
    return (lambda row: order_key(absent | row if type(row) is dict else row)) if absent else order_key


def combine(
    operator: str, left: list[Value], right: list[Value], *, keep_all: bool, key: Key = order_key
) -> list[Value]:
    if operator == "union":
        return [*left, *right] if keep_all else [*unique([*left, *right], key)]
    counts = Counter(map(key, right))
    found = []
    for each in left if keep_all else unique(left, key):
        own = key(each)
        if (counts[own] > 0) == (operator == "intersect"):
            found.append(each)
        counts[own] -= 1
    return found
