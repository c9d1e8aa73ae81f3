"""Read the declaration and sample documents of the table that a bulk load writes to."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple, Protocol, runtime_checkable

from stele.client.documents.single import Documents
from stele.client.errors import Forbidden, NotFound
from stele.client.tables.definitions import Tables
from stele.rules.declaration import Declaration
from stele.rules.sql import Sql

SAMPLE_DOCUMENTS_MAX = 500

Keyed = tuple[str, dict[str, Any]]


class BulkTarget(NamedTuple):
    """The table of a load: its declaration, and its first documents.

    `documents` is None if the caller may not read them. `scan` yields the keys and documents with a key
    prefix. It blocks, so it must not run on the client's event loop.
    """

    table: str
    declaration: Declaration | None = None
    documents: Sequence[dict[str, Any]] | None = ()
    scan: Callable[[str], Iterable[Keyed]] = lambda _: ()
    sql: Sql | None = None


@runtime_checkable
class Following(Protocol):
    """A bulk load's input that adapts its field types to the target table, such as `stele.load.Records`."""

    def follow(self, target: BulkTarget) -> None: ...


async def read_target(tables: Tables, documents: Documents, table: str) -> BulkTarget:
    """The declaration and the first documents of a table, as far as the caller may read them."""
    declaration, sql, loop = None, None, asyncio.get_running_loop()

    async def page(prefix: str, after: str | None) -> list[Keyed]:
        found = documents.scan(table, prefix=prefix, after=after, limit=SAMPLE_DOCUMENTS_MAX)
        return [(each.key, each.data) async for each in found]

    def scan(prefix: str) -> Iterator[Keyed]:
        after = None
        while found := asyncio.run_coroutine_threadsafe(page(prefix, after), loop).result():
            yield from found
            after = found[-1][0]

    try:
        info = await tables.table(table)
        declaration, sql = info.declaration, info.sql
        first = await page("", None)
    except Forbidden:
        return BulkTarget(table, declaration, None, sql=sql)
    except NotFound:  # The load reports it, unless its lines name other tables.
        return BulkTarget(table)
    return BulkTarget(table, declaration, [data for _, data in first], scan, sql)
