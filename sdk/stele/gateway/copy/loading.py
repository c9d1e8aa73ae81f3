"""Writes the rows of COPY FROM as INSERT statements, and finds the line of a fault."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from stele.client.errors import SteleError, counted
from stele.client.queries.batches import literal
from stele.client.queries.postgres import Statement, sqlstate_of
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.gateway import binary, limits
from stele.gateway.copy.next_part import NextPart
from stele.gateway.copy.statement import Copy, quoted
from stele.gateway.errors import Refusal, refusal_of
from stele.gateway.execution import Executor
from stele.gateway.parts import PART_ROWS_MAX
from stele.gateway.prepared import Row
from stele.gateway.session import Session
from stele.query.postgres import arrays
from stele.query.postgres.constraints import FOREIGN_KEY_VIOLATION
from stele.rules.declaration import Declaration
from stele.wire.postgres import OUTCOME_UNKNOWN

_OF_VALUES = ("22", "0A")
_OF_ROWS = (*_OF_VALUES, "23", "54")
"""The SQLSTATE classes that a bad row can cause. The failed statement has written nothing."""

_VALUE_OVERHEAD = 8
_SHOWN_LENGTH_MAX = 100


class _Line(NamedTuple):
    """An input row. `number` is the line that errors report; `end` is the row's last line in the input."""

    number: int
    end: int
    values: Row


class _Progress(NamedTuple):
    rows: int = 0
    line: int = 0

    def after(self, lines: Sequence[_Line]) -> _Progress:
        return _Progress(self.rows + len(lines), lines[-1].end)


class Loader:
    """Buffers the rows of one COPY FROM, and inserts them in batches.

    `length` estimates the buffered rows in characters. Methods raise the errors in EXPECTED.
    """

    def __init__(self, session: Session, executor: Executor, copy: Copy, declaration: Declaration) -> None:
        self._session, self._executor, self._copy = session, executor, copy
        self.names = copy.columns or tuple([each.name for each in declaration.fields]) or ("key", "data")
        self.types: list[str] = []
        has_identity = any(each.notes.identity for each in declaration.fields)
        self._overriding = "OVERRIDING SYSTEM VALUE" if has_identity else ""
        self._references_itself = any(each.table == copy.table for each in declaration.references)
        self._waiting: list[_Line] = []
        self._parts: list[tuple[NextPart, list[_Line]]] = []
        self._written = self._committed = _Progress()
        self._last_line_sent = self._total_length = self.length = self.rows = 0

    async def begin(self) -> None:
        """Check the table, the columns and the right to write, and find the columns' types."""
        parameters = [f"${place + 1}" for place in range(len(self.names))]
        prepared = self._executor.prepare(self._with_values(parameters), 0)
        await self._executor.describe(prepared)
        self.types = [binary.name_of(each) or "unknown" for each in prepared.parameter_oids]
        await self._executor.begin_write("COPY FROM")

    def _head(self, width: int) -> str:
        return f"INSERT INTO {self._copy.table_in_sql} ({quoted(self.names[:width])}) {self._overriding}"

    def _with_values(self, expressions: Sequence[str]) -> str:
        return f"{self._head(len(expressions))} VALUES ({', '.join(expressions)})"

    def _insert(self, lines: Sequence[_Line]) -> Statement:
        """Build the INSERT for `lines`, with one array parameter per column.

        The elements are texts that the statement casts, because an array cannot contain arrays.
        """
        places = range(1, len(self.names) + 1)
        casts = ", ".join([f"c{place}::{name}" for place, name in zip(places, self.types, strict=True)])
        parameters, names = (", ".join([f"{sign}{place}" for place in places]) for sign in "$c")
        return Statement(
            f"{self._head(len(places))} SELECT {casts} FROM unnest({parameters}) AS copied ({names})",  # noqa: S608
            [*map(arrays.literal, zip(*[each.values for each in lines], strict=True))],
            ["_text"] * len(places),
            self._session.settings["TimeZone"],
        )

    async def add(self, line: int, end: int, values: Row) -> None:
        length = sum(map(len, filter(None, values))) + _VALUE_OVERHEAD * len(values)
        self.rows += 1
        self._total_length += length
        if len(self._waiting) == PART_ROWS_MAX or self.length + length > limits.BATCH_LENGTH_MAX:
            await self._write_waiting()
        self._waiting.append(_Line(line, end, values))
        self.length += length

    async def flush(self) -> None:
        await self._write_waiting()
        await self._advance([])

    async def close(self) -> None:
        """Abort this COPY's uncommitted background transactions."""
        while self._parts:
            await self._parts.pop()[0].abort()

    async def _write_waiting(self) -> None:
        lines, self._waiting, self.length = self._waiting, [], 0
        is_in_parts = self._committed.rows > 0 and self._committed == self._written
        await (self._advance(lines) if is_in_parts else self._write_all(lines))

    async def _advance(self, lines: list[_Line]) -> None:
        """Commit the previous batch of rows, while a node evaluates the INSERT for `lines`."""
        if self._parts:
            part, earlier = self._parts[0]
            if await part.is_valid():
                self._begin_part(lines)
                self._last_line_sent = earlier[-1].end
                if await part.commit():
                    del self._parts[0]
                    self._written = self._committed = self._written.after(earlier)
                    return
            await self.close()
            await self._write_all(earlier)
        self._begin_part(lines)

    def _begin_part(self, lines: list[_Line]) -> None:
        if lines:
            self._parts.append((NextPart(self._session, self._insert(lines)), lines))

    async def _write_all(self, lines: list[_Line]) -> None:
        if lines and (orphans := await self._write([], lines)):
            try:
                await self._send(orphans)
            except SteleError as error:
                refusal = refusal_of(error)
                refusal.fields["W"] = (
                    f"COPY {self._copy.table}, lines {orphans[0].number} to {orphans[-1].number}"
                )
                raise refusal from error

    async def _write(self, orphans: list[_Line], lines: list[_Line]) -> list[_Line]:
        """Insert `orphans + lines`. After a row error, bisect `lines` to find the first bad row.

        Returns the new orphans: unwritten rows that may reference later rows of the same table.
        """
        try:
            await self._send(orphans + lines)
        except SteleError as error:
            if not sqlstate_of(error).startswith(_OF_ROWS):
                raise
            if self._references_itself and sqlstate_of(error) == FOREIGN_KEY_VIOLATION:
                return orphans + lines
            if len(lines) == 1:
                raise await self.located(refusal_of(error), lines[0].number, lines[0].values) from error
        else:
            return []
        half = len(lines) // 2
        return await self._write(await self._write(orphans, lines[:half]), lines[half:])

    async def _send(self, lines: list[_Line]) -> None:
        transactions, statement = self._session.transactions, self._insert(lines)
        is_large = self.rows > TRANSACTION_ROWS_MAX or self._total_length > limits.COPY_ATOMIC_LENGTH_MAX
        is_part = is_large and self._session.settings.commits_in_parts
        committed_before, self._last_line_sent = transactions.committed.statements, lines[-1].end
        try:
            await (transactions.write_part if is_part else transactions.write)(statement)
        finally:
            if transactions.committed.statements != committed_before:
                self._committed = self._written
        self._written = self._written.after(lines)
        if is_part:
            self._committed = self._written

    async def located(self, refusal: Refusal, line: int, values: Row, column: str = "") -> Refusal:
        """Return a row's error with its line and column added.

        As in PostgreSQL, if the row has an invalid value, the error for that value replaces `refusal`.
        """
        place = len(values)
        while place and (found := await self._bad_value(values[:place])):  # A node follows the table's order.
            refusal, place = found
            column = self.names[place]
            if self._copy.options.format != "binary":
                column += f': "{values[place]:.{_SHOWN_LENGTH_MAX}}"'
        context = f"COPY {self._copy.table}{f', line {line}' if line else ''}"
        refusal.fields["W"] = f"{context}, column {column}" if column else context
        return refusal

    async def _bad_value(self, values: Row) -> tuple[Refusal, int] | None:
        """Find a value that its column's type rejects. Return the error and the value's index.

        A node converts constants when it describes a statement, and reports the position of a bad constant.
        """
        constants = [*map(literal, values)]
        text = self._with_values(constants)
        try:
            await self._session.statements.describe(text, time_zone=self._session.settings["TimeZone"])
        except SteleError as error:
            refusal = refusal_of(error)
            if refusal.sqlstate.startswith(_OF_VALUES) and "P" in refusal.fields:
                first = len(text) - len(", ".join(constants))
                starts = [*accumulate([len(each) + len(", ") for each in constants], initial=first)]
                return refusal, bisect_right(starts, int(refusal.fields["P"])) - 1
        return None

    def outcome(self, refusal: Refusal) -> str:
        """Describe which lines are committed after an error."""
        rows, line = self._committed
        text = f"Lines 1 to {line} are committed, with {counted(rows, 'row')}. " if rows else ""
        if refusal.sqlstate == OUTCOME_UNKNOWN and self._last_line_sent > line:
            text += f"The outcome of lines {line + 1} to {self._last_line_sent} is unknown. "
        return f"{text}No later line is committed." if text else "No line is committed."
