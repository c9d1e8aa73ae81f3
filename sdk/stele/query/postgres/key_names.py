"""The names of a table's primary key and unique constraints, which are notes of their first columns."""

from __future__ import annotations

from stele.rules.declaration import Declaration
from stele.rules.keys import key_fields


def key_name(table: str, declaration: Declaration | None) -> str:
    key = key_fields(declaration)
    return (key[0].note("key") if key else "") or f"{table}_pkey"


def unique_names(declaration: Declaration | None) -> set[str]:
    """The names of the unique indexes that belong to constraints. Such an index may no longer exist."""
    return {name for each in (declaration.fields if declaration else ()) for name in each.notes("unique")}
