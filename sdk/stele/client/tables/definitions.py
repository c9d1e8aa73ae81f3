"""Tables of a ledger and their indexes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from stele.client.encoding import encode_json, texts_of
from stele.client.errors import Conflict, Gone, NotFound, Unavailable
from stele.client.limits import INDEX_POLL_S, INDEX_STALL_S_MAX, QUERY_TIMEOUT_S
from stele.client.results.rows import warn
from stele.client.session import LedgerSession
from stele.client.transport.http import Request
from stele.format.names import is_table_id, table_name
from stele.wire.ledgers import IndexInfo, IndexList, QueryStatistics, TableInfo, TableList, Usage


def unless_failed(table: str, index: IndexInfo) -> IndexInfo:
    """Return the index. Raises Conflict if its build has failed."""
    if index.state == "failed":
        what = f"index {index.name!r} of table {table!r} cannot be built"
        raise Conflict(f"{what}: {index.detail}; correct the documents, drop it, and create it again")
    return index


class Tables:
    """Creating, declaring, listing and dropping tables and indexes."""

    def __init__(self, session: LedgerSession) -> None:
        self._session = session

    async def create_table(
        self,
        table: str,
        fields: Iterable[str] = (),
        *,
        closed: bool = False,
        write_once: bool = False,
        like: str | None = None,
    ) -> TableInfo:
        """Create a table. Idempotent.

        `fields` declares fields and checks as in CREATE TABLE: "balance DECIMAL(38, 2) CHECK (balance >= 0)".
        A `closed` table refuses other fields. In a `write_once` table, no key is ever updated or deleted.
        `like` names a ledger whose table of this name gives `fields` its PostgreSQL types and defaults.
        Raises Invalid, and Conflict if the table exists with another declaration than one given here.
        """
        given = {"fields": texts_of(fields), "closed": closed, "write_once": write_once, "like": like}
        body = encode_json({name: value for name, value in given.items() if value})
        return await self._session.fetch(
            Request("PUT", self._session.table_path(table), body=body), TableInfo
        )

    async def declare_table(
        self,
        table: str,
        fields: Iterable[str] | None = None,
        *,
        closed: bool | None = None,
        write_once: bool | None = None,
        like: str | None = None,
    ) -> TableInfo:
        """Change the declaration of a table, after all its documents are checked. Idempotent.

        The arguments are those of `create_table`; None changes nothing. `fields` must include the present
        fields and checks; to remove any, use ALTER TABLE. Fields keep their PostgreSQL types and defaults. A
        QueryNotice names those that a new type removes, and omitted nested fields. Raises
        ConstraintViolation, which names a document that does not fit, Invalid and NotFound.
        """
        given = {
            "fields": fields if fields is None else texts_of(fields),
            "closed": closed,
            "write_once": write_once,
            "like": like,
        }
        request = Request(
            "PATCH",
            self._session.table_path(table),
            body=encode_json({name: value for name, value in given.items() if value is not None}),
            attempt_timeout_s=QUERY_TIMEOUT_S,
            checks_table=True,
        )
        declared = await self._session.fetch(request, TableInfo)
        warn(declared.warnings or ())
        return declared

    async def table(self, table: str) -> TableInfo:
        """One table. Raises NotFound."""
        return await self._session.fetch(Request("GET", self._session.table_path(table)), TableInfo)

    async def unambiguous(self, table: str) -> TableInfo:
        """The table that has a name, or an id's name. Raises NotFound, and Invalid for another's label."""
        query = None if is_table_id(table) else {"unambiguous": "true"}
        request = Request("GET", self._session.table_path(table_name(table)), query)
        return await self._session.fetch(request, TableInfo)

    async def tables(self) -> list[TableInfo]:
        """List all tables, including dropped tables whose names have not been reused.

        `SELECT * FROM information_schema.user_tables` also lists dropped tables whose names were reused.
        """
        return await self.list_tables({})

    async def list_tables(self, query: dict[str, str]) -> list[TableInfo]:
        found: list[TableInfo] = []
        while True:
            page = await self._session.get("/tables", TableList, query)
            found += [replace(table, read_seq=page.read_seq) for table in page.tables]
            if page.next is None:
                return found
            query = {"after": page.next, "as_of_seq": str(page.read_seq)}

    async def usage(self) -> Usage:
        """The storage used by the ledger and by each of its tables."""
        return await self._session.get("/usage", Usage, {})

    async def drop_table(self, table: str) -> TableInfo:
        """Drop a table. It takes no more reads or writes; its history remains readable.

        `table` is its name or id. A new table that took the name meanwhile is not dropped. Raises NotFound,
        Invalid for a name that is another table's label, and Gone for a table that was already dropped.
        """
        found = await self.unambiguous(table)
        query = {"table_id": table if is_table_id(table) else found.id}
        request = Request("DELETE", self._session.table_path(found.name), query)
        try:
            return await self._session.fetch(request, TableInfo)
        except Gone as error:
            if not error.may_have_happened:
                raise
            return replace(found, state="dropped")

    async def create_index(
        self,
        table: str,
        name: str,
        fields: Sequence[str],
        *,
        unique: bool = False,
        provable: bool = False,
        sum: str | None = None,
    ) -> IndexInfo:
        """Create an index. Idempotent for the same definition.

        A field is a path into documents, such as `address.city`. A `unique` index rejects documents whose
        fields have the same values as another document's, unless one of them is null or missing. A
        `provable` index of declared fields proves that a range is complete, its count, and the total of the
        field `sum`.

        The call waits until a unique or provable index is ready. If documents violate the index, it is
        dropped, and the call raises UniqueViolation or ConstraintViolation. Any other index is built in the
        background: `index` reports its progress. Also raises Invalid, NotFound (no such table) and Conflict.
        """
        done, advanced_s = 0, time.monotonic()
        while True:
            index = await self.request_index(table, name, fields, unique=unique, provable=provable, sum=sum)
            if index.state == "ready" or not (unique or provable):
                return index
            if index.documents_done != done:
                done, advanced_s = index.documents_done, time.monotonic()
            elif time.monotonic() > advanced_s + INDEX_STALL_S_MAX:
                raise Unavailable(f"the build of index {name!r} has stalled: repeat the call to keep waiting")
            await asyncio.sleep(INDEX_POLL_S)

    async def request_index(
        self, table: str, name: str, fields: Sequence[str], *, unique: bool, provable: bool, sum: str | None
    ) -> IndexInfo:
        """One request of `create_index`. The index may still be building."""
        body = encode_json(
            {"name": name, "fields": texts_of(fields), "unique": unique, "provable": provable, "sum": sum}
        )
        request = Request("POST", self._index_path(table), body=body, attempt_timeout_s=QUERY_TIMEOUT_S)
        try:
            index = await self._session.fetch(request, IndexInfo)
        except Conflict as error:
            if error.slug != "index-building":
                raise
            index = await self.index(table, name)
        return unless_failed(table, index)

    async def index(self, table: str, name: str) -> IndexInfo:
        """One index and the progress of building it. Raises NotFound."""
        return await self._session.fetch(Request("GET", self._index_path(table, name)), IndexInfo)

    async def indexes(self, table: str) -> list[IndexInfo]:
        """The indexes of a table in order of creation. Raises NotFound."""
        return (await self._session.fetch(Request("GET", self._index_path(table)), IndexList)).indexes

    async def drop_index(self, table: str, name: str) -> None:
        """Drop an index.

        Another index that took the name meanwhile is not dropped. Raises NotFound.
        """
        found = await self.index(table, name)
        path, query = self._index_path(table, name), {"created_seq": str(found.created_seq)}
        try:
            (await self._session.call(Request("DELETE", path, query))).check_empty()
        except NotFound as error:
            if not error.may_have_happened:
                raise

    async def query_statistics(self) -> QueryStatistics:
        """Fetch one node's statistics on how queries access tables. See stele.query.plan.advice."""
        return await self._session.get("/query-statistics", QueryStatistics, {})

    def _index_path(self, table: str, name: str | None = None) -> str:
        path = f"{self._session.table_path(table)}/indexes"
        return path if name is None else f"{path}/{name}"
