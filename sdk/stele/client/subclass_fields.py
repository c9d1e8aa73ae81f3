"""Finds the fields that pydantic omits because it dumps a value as the base class that its field declares.

They cannot simply be stored: a model may rely on this to hide a secret, and would not read them back.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any

_CLASSES_CACHED = 1_024
_SCALARS = frozenset({str, int, float, bool, type(None)})


def omitted_fields(value: Any, dump: Any, dump_of: Callable[[Any], Any]) -> Iterator[tuple[type, type, str]]:
    """Yield (class, base class, field) for each field in `value` that its `dump` lacks for this reason.

    `dump_of` dumps a model as its own class.
    """
    kind: Any = type(value)
    pairs: Any = ()
    if getattr(kind, "__pydantic_root_model__", False):
        pairs = [(value.root, dump)]
    elif isinstance(value, Mapping):
        pairs = zip(value.values(), dump.values(), strict=False) if isinstance(dump, dict) else ()
    elif isinstance(value, list | tuple | deque):
        pairs = zip(value, dump, strict=False) if isinstance(dump, list | tuple | deque) else ()
    elif isinstance(dump, dict):
        extra = getattr(value, "__pydantic_extra__", None) or {}
        keys = _keys(kind) | {name: name for name in extra}
        if not dump.keys() >= {*keys.values()} and (base := _dumped_as(value, dump)) is not None:
            is_whole = hasattr(kind, "__pydantic_serializer__") and dump_of(value) == dump
            lost = [name for name in _keys(kind, computed=False) | extra if name not in _keys(base)]
            yield from [(kind, base, name) for name in lost if not is_whole]
            keys = _keys(base)
        pairs = [
            (getattr(value, name, None), dump[key])
            for name, key in keys.items()
            if type(dump.get(key)) not in _SCALARS
        ]
    for member, dumped in pairs:
        if type(dumped) not in _SCALARS:
            yield from omitted_fields(member, dumped, dump_of)


def _dumped_as(value: Any, dump: dict[str, Any]) -> type | None:
    """The nearest base class that has exactly the keys of the dump."""
    for base in type(value).__mro__[1:]:
        fields = _fields(base)
        optional = {key for name, key in _keys(base).items() if getattr(fields.get(name), "exclude_if", None)}
        is_model = hasattr(base, "model_fields") or dataclasses.is_dataclass(base)
        if is_model and dump.keys() | optional == {*_keys(base).values()}:
            return base
    return None


def _fields(kind: Any) -> dict[str, Any]:
    """The fields of a model or dataclass, with pydantic's description if there is one."""
    if dataclasses.is_dataclass(kind):
        described = getattr(kind, "__pydantic_fields__", {})
        return {each.name: described.get(each.name) for each in dataclasses.fields(kind)}
    return getattr(kind, "model_fields", {})


@lru_cache(_CLASSES_CACHED)
def _keys(kind: Any, *, computed: bool = True) -> dict[str, str]:
    """Map the fields that a class dumps to their keys in the dump."""
    keys = {
        name: getattr(field, "serialization_alias", None) or name
        for name, field in _fields(kind).items()
        if not getattr(field, "exclude", False)
    }
    if computed and (decorators := getattr(kind, "__pydantic_decorators__", None)):
        keys |= {name: each.info.alias or name for name, each in decorators.computed_fields.items()}
    return keys
