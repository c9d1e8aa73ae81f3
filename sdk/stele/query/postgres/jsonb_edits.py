"""Copies of jsonb values with a part removed or replaced."""

from __future__ import annotations

from collections.abc import Sequence

from stele.query.postgres import jsonb
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Failed
from stele.query.values.model import Value

_Path = Sequence[str | None]


def _container(value: Value, action: str) -> Value:
    if type(value) not in (dict, list):
        raise Failed(INVALID_ARGUMENT, f"cannot {action} scalar")
    return value


def without_names(value: Value, names: _Path) -> Value:
    unwanted = {*names}
    if type(_container(value, "delete from")) is dict:
        return {name: each for name, each in value.items() if name not in unwanted}
    return [each for each in value if type(each) is not str or each not in unwanted]


def without_element(value: Value, place: int) -> Value:
    if type(_container(value, "delete from")) is dict:
        raise Failed(INVALID_ARGUMENT, "cannot delete from object using integer index")
    return without_path(value, [str(place)])


def without_path(value: Value, path: _Path) -> Value:
    return _container(value, "delete path in") and _edited(value, path, [], may_add=False)


def with_value(value: Value, path: _Path, new: Value, may_add: bool = True) -> Value:
    """jsonb_set. It adds at most the last step of the path."""
    if not _container(value, "set path in") and not may_add:
        return value
    return jsonb.checked(_edited(value, path, [jsonb.inner(new)], may_add=may_add))


def _edited(value: Value, path: _Path, new: list[Value], *, may_add: bool) -> Value:
    """Replace the part at `path` with the items of `new`, which has one item or none."""
    if not path:
        return value
    step, *rest = path
    if step is None:
        raise Failed("22004", "a path element is null")

    def replacing(part: Value) -> list[Value]:
        return [_edited(part, rest, new, may_add=may_add)] if rest else new

    added = new if may_add and not rest else []
    if type(value) is dict:
        parts = replacing(value[step]) if step in value else added
        return without_names(value, [step]) | dict(zip([step], parts, strict=False))
    if type(value) is not list:
        return value
    if (place := jsonb.place_of(step)) is None or not -(2**31) <= place < 2**31:
        raise Failed("22P02", "a path element for an array is not an integer")
    if not -len(value) <= place < len(value):
        return [*added, *value] if place < 0 else [*value, *added]
    place %= len(value)
    return [*value[:place], *replacing(value[place]), *value[place + 1 :]]
