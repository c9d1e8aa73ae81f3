"""Query results as data frames of pandas or polars."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from importlib import import_module
from typing import Any, Literal

FrameLibrary = Literal["pandas", "polars"]
_POLARS_DIGITS_MAX = 38


def frame_of(rows: Sequence[Any], library: FrameLibrary) -> Any:
    """A DataFrame with a column for each field of any row.

    A column of polars with values of several types has the type Object, because polars would replace some of
    them by null. Raises ImportError without the library.
    """
    found = import_module(library)
    items = [row if isinstance(row, dict) else {"_1": row} for row in rows]
    names = dict.fromkeys(name for item in items for name in item)
    columns = {name: [item.get(name) for item in items] for name in names}
    if library == "polars":
        return found.DataFrame(
            [
                found.Series(
                    name, values, dtype=None if _have_one_type(values) else found.Object, strict=False
                )
                for name, values in columns.items()
            ]
        )
    # Otherwise integer columns with missing values become floats, which round large ones.
    frame = found.DataFrame(items).convert_dtypes()
    for name, values in columns.items():
        known = [each for each in values if each is not None]
        if known and all(type(each) is int for each in known):
            fits = all(abs(each) < 1 << 63 for each in known)
            frame[name] = found.Series(values, dtype="Int64" if fits else object)
    return frame


def _have_one_type(values: Sequence[Any]) -> bool:
    """Whether all known values have the same JSON type, and so have those in them."""
    known = [each for each in values if each is not None]
    types = {float if type(each) is int else type(each) for each in known}
    if types == {Decimal}:  # A column has one scale, and 38 digits.
        scale = max(0, *(-each.as_tuple().exponent for each in known))
        return bool(scale + max(0, *(each.adjusted() + 1 for each in known)) <= _POLARS_DIGITS_MAX)
    if types == {list}:
        return _have_one_type([item for each in known for item in each])
    if types == {dict}:
        names = {name for each in known for name in each}
        return all(_have_one_type([each.get(name) for each in known]) for name in names)
    return len(types) <= 1
