"""Updates in requests, and their new values in responses."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

from msgspec.structs import replace

from stele.client.encoding import encode_json
from stele.client.errors import Invalid
from stele.client.models import Members, Operation, Update
from stele.rules.value_types import with_types
from stele.wire.transactions import Committed, RevisionMade, Updated

Made = TypeVar("Made", RevisionMade, Updated)


def change_body(add: Mapping[str, Any] | None, set_: Members | None, remove: Sequence[str] | str) -> bytes:
    """The body of PATCH. Raises Invalid."""
    return encode_json(
        {"add": add or {}, "set": set_ or {}, "remove": [remove] if isinstance(remove, str) else [*remove]}
    )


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
