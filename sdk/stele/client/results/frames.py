"""Query results as data frames of pandas or polars."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from importlib import import_module
from typing import Any, Literal

from stele.client.results.column_types import of_one_class
from stele.client.results.table import ResultTable
from stele.rules.declaration import Field

FrameLibrary = Literal["pandas", "polars"]
_POLARS_DIGITS_MAX = 38
_POLARS_TYPES = {"STRING": "String", "INT": "Int64", "FLOAT": "Float64", "BOOL": "Boolean", "DATE": "Date"}
_PANDAS_TYPES = {
    "STRING": "string",
    "INT": "Int64",
    "FLOAT": "Float64",
    "BOOL": "boolean",
    "TIMESTAMP": "datetime64[us, UTC]",
}


def frame_of(rows: Sequence[Any] | ResultTable, library: FrameLibrary) -> Any:
    """Build a DataFrame with a column for each declared field and each other field in the rows.

    With polars, a column of mixed types gets the type Object, because polars would otherwise replace some
    values by null. Raises ImportError without the library.
    """
    found = import_module(library)
    table = rows if isinstance(rows, ResultTable) else ResultTable({}, rows)
    columns: dict[str, list[Any]] = {each.name: [] for each in table.columns}
    for batch in table.batches():
        for name, values in batch.columns.items():
            columns[name] += values
    make = _polars_series if library == "polars" else _pandas_series
    series = {}
    for each in table.columns:
        values = columns.pop(each.name)
        if table.declared.get(each.name) is None:
            series[each.name] = make(found, values, None)
        else:
            series[each.name] = make(found, of_one_class(values, each), each)
    frame = found.DataFrame(series or [{}] * len(table))
    if library == "pandas" and table.erased:
        frame.attrs["erased"] = table.erased
    return frame


def _pandas_series(pandas: Any, values: list[Any], declared: Field | None) -> Any:
    if declared is not None:
        return pandas.Series(values, dtype=_PANDAS_TYPES.get(declared.type, object))
    known = [each for each in values if each is not None]
    # Otherwise integer columns with missing values become floats, which round large ones.
    if known and all(type(each) is int for each in known):
        return pandas.Series(values, dtype="Int64" if all(abs(each) < 1 << 63 for each in known) else object)
    return pandas.Series(values).convert_dtypes()


def _polars_series(polars: Any, values: list[Any], declared: Field | None) -> Any:
    if not _have_one_type(values):
        return polars.Series(values, dtype=polars.Object, strict=False)
    return polars.Series(values, dtype=declared and _polars_type(polars, declared), strict=False)


def _polars_type(polars: Any, field: Field) -> Any:
    """The polars dtype of a field; None if polars has no such type."""
    if field.type == "DECIMAL" and field.precision <= _POLARS_DIGITS_MAX:
        return polars.Decimal(field.precision, field.scale)
    if field.type == "TIMESTAMP":
        return polars.Datetime("us", "UTC")
    if field.fields:
        members = {each.name: _polars_type(polars, each) for each in field.fields}
        return None if any(each is None for each in members.values()) else polars.Struct(members)
    if field.items is not None:
        items = _polars_type(polars, field.items)
        return None if items is None else polars.List(items)
    return getattr(polars, _POLARS_TYPES[field.type]) if field.type in _POLARS_TYPES else None


def _have_one_type(values: Sequence[Any]) -> bool:
    """Whether all non-null values have the same JSON type, recursively for array items and object fields."""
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
