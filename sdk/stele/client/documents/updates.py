"""Encode partial document updates for requests, and decode the updated values in responses."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from stele.client.encoding import encode_json, is_model
from stele.client.errors import Invalid
from stele.client.models import Members, Operation, Update
from stele.rules.declaration import quoted
from stele.rules.value_types import with_types
from stele.wire.transactions import Committed, RevisionMade, Updated

Made = TypeVar("Made", bound=RevisionMade | Updated)

_needs_quotes = re.compile(r'(?!").*[.\[\]"]').match


def change_body(add: Mapping[str, Any] | None, set_: Members | None, remove: Sequence[str] | str) -> bytes:
    """The body of PATCH. Raises Invalid."""
    removed = [remove] if isinstance(remove, str) else [*remove]
    return encode_json({"add": add or {}, "set": _by_path(set_ or {}), "remove": removed})


def with_paths(operations: Sequence[Operation | Update]) -> list[Operation | Update]:
    """Convert each update whose `set` is a model or struct to a mapping of field paths. Raises Invalid."""
    return [
        replace(each, set=_by_path(each.set)) if isinstance(each, Update) else each for each in operations
    ]


def _by_path(members: Members) -> Members:
    """Convert a model or struct to {field path: value}; return a mapping unchanged.

    A field name such as `log.level` is quoted, so that it is not read as a path into a nested object.
    """
    if not is_model(members) and not isinstance(members, msgspec.Struct):
        return members
    try:
        fields = msgspec.json.decode(encode_json(members, "set"), type=dict[str, msgspec.Raw])
    except msgspec.ValidationError as error:
        raise Invalid("set must have named fields") from error
    # Other names stay as they are, so that a request with an idempotency key keeps its digest.
    return {quoted(name) if _needs_quotes(name) else name: value for name, value in fields.items()}


def signable(operations: Sequence[Operation | Update]) -> list[Operation]:
    """Return the operations as a list. Raises Invalid for an Update, which cannot be signed."""
    found = [each for each in operations if not isinstance(each, Update)]
    if len(found) < len(operations):
        raise unsignable()
    return found


def unsignable() -> Invalid:
    return Invalid(
        "a signature covers a whole document, so an update cannot be signed: use put or a statement"
    )


def typed_revision(made: Made) -> Made:
    """Convert the declared fields of a revision's `data` to Decimal, date and datetime."""
    return made if made.types is None else replace(made, data=with_types(made.data, made.types))


def typed_commit(committed: Committed) -> Committed:
    committed.revisions[:] = map(typed_revision, committed.revisions)
    return committed
