"""Commits an INSERT, UPDATE or DELETE that exceeds a transaction in parts, for `stele.commit_in_parts`.

The statement's rows are found first: the rows of its VALUES or its query, or the keys that its WHERE matches.
Each part is then the same statement for some of these rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field

from stele.client.errors import Invalid, SteleError
from stele.client.queries.batches import TOO_LARGE, BatchSize, KeyedWrite, literal, not_in_batches
from stele.client.queries.postgres import Part, Statement
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.gateway.errors import LIMIT_EXCEEDED, Refusal
from stele.gateway.parts import PART_ROWS_MAX
from stele.gateway.prepared import Portal, Row, memory_bytes_of
from stele.gateway.session import Session
from stele.gateway.split_inserts import InsertText, batch_of, check_keys_differ, with_text
from stele.wire.postgres import Column, command_tag


@dataclass
class SplitWrite:
    """One write statement of a connection that commits in parts. Methods raise the errors in EXPECTED."""

    session: Session
    portal: Portal
    statement: Statement
    _rows: list[str] = field(default_factory=list)
    """The rows of an INSERT as SQL, or else the keys of the rows to change."""

    async def run(self, whole: Callable[[], Awaitable[Part]]) -> Part:
        """Run the statement with `whole` if it fits into a transaction, and otherwise in parts."""
        try:
            return await self._run(whole)
        finally:
            self.session.registry.memory.release(self)

    async def _run(self, whole: Callable[[], Awaitable[Part]]) -> Part:
        transactions, text = self.session.transactions, self.statement.text
        # An attempt that fails would use up numbers of identity columns.
        if self.portal.statement.verb == "INSERT" and text.count(",") >= TRANSACTION_ROWS_MAX:
            insert = await asyncio.to_thread(InsertText, text)
            if insert.is_splittable and not insert.may_skip_rows:
                await self._type_parameters()
                await self._find_rows(insert)
                if len(self._rows) > TRANSACTION_ROWS_MAX:
                    return await self._insert(insert)
        try:
            return await whole()
        except SteleError as error:
            if error.slug not in TOO_LARGE:
                raise
            too_large = error
        try:
            write = await asyncio.to_thread(_parsed, text)
        except Invalid as error:
            raise Refusal(LIMIT_EXCEEDED, str(error)) from too_large
        await self._type_parameters()
        await transactions.make_room(too_large)
        await self._find_rows(write)
        if isinstance(write, InsertText):
            return await self._insert(write)
        return await self._commit(write.restricted, write.command)

    async def _type_parameters(self) -> None:
        """Fix the parameters' types, which a piece of the statement might infer differently."""
        if self.statement.parameters:
            described = await self.session.transactions.describe(self.statement)
            self.statement = self.statement._replace(parameter_types=described.parameters)

    async def _find_rows(self, write: InsertText | KeyedWrite) -> None:
        memory = self.session.registry.memory
        await self.session.transactions.fix_time()
        if isinstance(write, InsertText) and write.rows:
            self._rows = write.rows
            return
        self._rows = []
        memory.release(self)
        text = write.query if isinstance(write, InsertText) else write.query_of_keys
        transactions, query = self.session.transactions, with_text(self.statement, text)
        if transactions.writes:
            parts = transactions.of_ledger().run(query)
        else:
            parts = self.session.statements.run(query, timeout_s=self.session.settings.query_timeout_s)
        async with aclosing(parts):
            async for part in parts:
                is_insert = isinstance(write, InsertText)
                rows = [_values(part.columns, each) if is_insert else str(each[0]) for each in part.rows]
                memory.add(self, memory_bytes_of([rows]))
                self._rows += rows
        if isinstance(write, KeyedWrite):
            self._rows = [*dict.fromkeys(self._rows)]

    async def _insert(self, insert: InsertText) -> Part:
        if insert.is_upsert:
            table = await self.session.table(insert.parsed().table.name.text)
            await asyncio.to_thread(check_keys_differ, self.statement, insert, self._rows, table)
        return await self._commit(insert.restricted, "INSERT")

    async def _commit(self, restricted: Callable[[Sequence[str]], str], command: str) -> Part:
        size, done, count = BatchSize(PART_ROWS_MAX), 0, 0
        result = Part((), [])
        while batch := batch_of(self._rows[done : done + size.rows]):
            with size.trying(len(batch)):
                part = await self.session.transactions.write_part(
                    with_text(self.statement, restricted(batch))
                )
                done, count = done + len(batch), count + int(str(part.tag).rpartition(" ")[2])
                result.rows.extend(part.rows)
                result = result._replace(columns=part.columns)
                self.session.registry.memory.add(self.portal.rows, memory_bytes_of(part.rows))
        if not done:  # The rows have gone since the statement failed.
            return await self.session.transactions.write(self.statement)
        return result._replace(tag=command_tag(command, count))


def _parsed(text: str) -> InsertText | KeyedWrite:
    """Raises Invalid if the parts would not give the result of the whole statement."""
    if (insert := InsertText(text)).is_splittable:
        return insert
    if insert.is_insert:
        raise not_in_batches("a subquery outside its SELECT would see earlier batches, so move it there")
    return KeyedWrite(text, is_postgres=True)


def _values(columns: Sequence[Column], row: Row) -> str:
    """A query's row for VALUES. A text has no cast, because it may be a constant for a column of any type."""
    casts = ["" if each.type == "text" else f"::{each.type}" for each in columns]
    return f"({', '.join([literal(value) + cast for value, cast in zip(row, casts, strict=True)])})"
