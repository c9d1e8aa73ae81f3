"""Finds the serializers of pydantic's models that run only in its JSON mode.

The client dumps models in Python mode. Such a serializer would not run, and the journal would keep the value
that it is meant to mask.
"""

from __future__ import annotations

from collections import deque
from functools import lru_cache
from typing import Any

_CLASSES_CACHED = 1_024
_JSON_ONLY = ("json", "json-unless-none")
_SCALARS = frozenset({str, int, float, bool, type(None)})
_COLLECTIONS = (list, tuple, set, frozenset, deque)


def class_with_json_serializer(value: object) -> type | None:
    """The class of a model in `value` that has such a serializer, if any.

    A field of the type `Any` can hold a model that the schema does not name, so values are searched too.
    """
    pending: list[Any] = [value]
    seen: set[int] = set()
    while pending:
        each = pending.pop()
        if type(each) in _SCALARS or id(each) in seen:
            continue
        seen.add(id(each))
        kind: Any = type(each)
        if isinstance(each, dict):
            pending += each.values()
        elif isinstance(each, _COLLECTIONS):
            pending += each
        elif _has_json_serializer(kind):
            return type(each)
        elif fields := getattr(kind, "__pydantic_fields__", None):
            pending += [getattr(each, name, None) for name, field in fields.items() if not field.exclude]
            pending.append(getattr(each, "__pydantic_extra__", None))
    return None


@lru_cache(_CLASSES_CACHED)
def _has_json_serializer(kind: type) -> bool:
    return _is_in_schema(getattr(kind, "__pydantic_core_schema__", None))


def _is_in_schema(schema: object) -> bool:
    if isinstance(schema, list | tuple):
        return any(map(_is_in_schema, schema))
    if not isinstance(schema, dict) or schema.get("serialization_exclude") is True:
        return False
    if schema.get("when_used") in _JSON_ONLY and (function := schema.get("function", str)) is not str:
        # The serializers of pydantic's own types, like `str`, only spell out a value.
        module = getattr(function, "__module__", None) or ""
        if module.partition(".")[0] not in ("pydantic", "pydantic_extra_types"):
            return True
    return any(map(_is_in_schema, schema.values()))
