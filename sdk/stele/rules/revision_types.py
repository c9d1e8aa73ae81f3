"""Choose the field types with which to read an old revision, after its table's schema has changed."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from msgspec.structs import replace

from stele.rules.declaration import Declaration, Field, folded
from stele.rules.documents import DECLARATIONS_CACHED


@lru_cache(DECLARATIONS_CACHED)
def revision_declaration(then: Declaration | None, today: Declaration | None) -> Declaration | None:
    """The declaration under which a revision was written, with today's fields that it lacked.

    It is only for reading: the revision's values need not fit the later fields.
    """
    if then is None or today is None:
        return then or today
    fields = _with_later(then.fields, today.fields)
    return then if fields == then.fields else Declaration(fields)


def _with_later(then: Sequence[Field], today: Sequence[Field]) -> tuple[Field, ...]:
    later = {folded(each.name): each for each in today}
    kept = [_with_later_parts(each, later.pop(folded(each.name), None)) for each in then]
    return (*kept, *later.values())


def _with_later_parts(then: Field, today: Field | None) -> Field:
    if today is None or today.type != then.type:
        return then
    items = today.items if then.items is None else _with_later_parts(then.items, today.items)
    return replace(then, fields=_with_later(then.fields, today.fields), items=items)
