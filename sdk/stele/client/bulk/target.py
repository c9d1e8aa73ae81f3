"""Read the declaration and sample documents of the table that a bulk load writes to."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol, runtime_checkable

from stele.client.documents.single import Documents
from stele.client.errors import Forbidden, NotFound
from stele.client.tables.definitions import Tables
from stele.rules.declaration import Declaration

SAMPLE_DOCUMENTS_MAX = 500


class BulkTarget(NamedTuple):
    """The table of a load: its declaration, and its first documents.

    `documents` is None if the caller may not read them. `keys` are their keys.
    """

    table: str
    declaration: Declaration | None = None
    documents: Sequence[dict[str, Any]] | None = ()
    keys: Sequence[str] = ()


@runtime_checkable
class Following(Protocol):
    """A bulk load's input that adapts its field types to the target table, such as `stele.load.Records`."""

    def follow(self, target: BulkTarget) -> None: ...


async def read_target(tables: Tables, documents: Documents, table: str) -> BulkTarget:
    """The declaration and the first documents of a table, as far as the caller may read them."""
    declaration = None
    try:
        declaration = (await tables.table(table)).declaration
        found = [each async for each in documents.scan(table, limit=SAMPLE_DOCUMENTS_MAX)]
    except Forbidden:
        return BulkTarget(table, declaration, None)
    except NotFound:  # The load reports it, unless its lines name other tables.
        return BulkTarget(table)
    return BulkTarget(table, declaration, [each.data for each in found], [each.key for each in found])
