"""Annotated types for the fields of API responses, and the conversion of responses for JSON.

The types' constraints only describe the API: clients accept more, since later nodes may send more.
"""

from __future__ import annotations

from datetime import datetime
from functools import cache
from typing import Annotated, Any, TypeVar, get_args

import msgspec
from msgspec import NODEFAULT, Meta

from stele.wire.results import Result

T = TypeVar("T")

IS_REQUIRED = "x-required"
_OMITTED = Meta(extra_json_schema={IS_REQUIRED: False})

Omitted = Annotated[T, _OMITTED]
"""Nodes omit the member while it has its default."""
Always = Annotated[T, Meta(extra_json_schema={IS_REQUIRED: True})]
"""Marks a response field that nodes always send, although it has a default."""

Count = Annotated[int, Meta(extra_json_schema={"minimum": 0, "maximum": (1 << 53) - 1})]
ReadSeq = Annotated[
    Count, Meta(description="The block as of which this was read; a transaction's `read_seq`.")
]
Time = Annotated[datetime, Meta(extra_json_schema={"format": "date-time"})]
Hex32 = Annotated[str, Meta(extra_json_schema={"pattern": "^[0-9a-f]{32}$"})]
Hash = Annotated[str, Meta(extra_json_schema={"pattern": "^[0-9a-f]{64}$"})]
Name = Annotated[str, Meta(extra_json_schema={"pattern": "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$"})]

VALUE = {"$ref": "#/components/schemas/Value"}
Data = Annotated[dict[str, Any], Meta(extra_json_schema={"additionalProperties": VALUE})]
"""The content of a document."""


def one_of(*values: str) -> Meta:
    return Meta(extra_json_schema={"enum": list(values)})


class Response(Result, frozen=True):
    pass


def as_sent(value: object) -> object:
    """A value ready to encode: without omitted members, and with six decimals in times."""
    if isinstance(value, Response):
        return {
            key: member if isinstance(member, (str, int)) else as_sent(member)
            for name, key, omitted in _members(type(value))
            if (member := getattr(value, name)) != omitted
        }
    if isinstance(value, datetime):
        return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
    if isinstance(value, dict):
        return {key: as_sent(each) for key, each in value.items()}
    return list(map(as_sent, value)) if isinstance(value, list) else value


@cache
def _members(kind: type) -> list[tuple[str, str, object]]:
    """List (attribute name, JSON name, default) for each field of the struct type `kind`.

    A field that equals this default is left out of the JSON. It is NODEFAULT for fields that always appear.
    """
    found = []
    for each in msgspec.structs.fields(kind):
        default = each.default if each.default_factory is NODEFAULT else each.default_factory()
        found.append((each.name, each.encode_name, default if _OMITTED in get_args(each.type) else NODEFAULT))
    return found
