"""DECLARE, FETCH and MOVE, and the rows that a portal reads ahead."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import Protocol

import msgspec

from stele.gateway.errors import (
    EXPECTED,
    LIMIT_EXCEEDED,
    SYNTAX_ERROR,
    Refusal,
    WrongSyntax,
    refusal_of,
    unsupported,
)
from stele.gateway.kinds import Kind
from stele.gateway.limits import EARLY_ROWS_MEMORY_BYTES_MAX
from stele.gateway.memory import Account
from stele.gateway.prepared import Batch, Columns, Declare, Fetch, Portal, Prepared, Row
from stele.gateway.session import Session
from stele.gateway.words import Words
from stele.query.postgres import interval_styles, text_forms, zones
from stele.query.postgres.sqlstates import Failed
from stele.query.postgres.types import Type

_QUERIES = ("select", "values", "table", "with", "(")
_COUNT_DIGITS_MAX = 18
_decode = msgspec.msgpack.Decoder(Batch).decode


def declare_of(text: str, prepare: Callable[[int], Prepared]) -> Declare:
    """Parse DECLARE. `prepare` is called with the offset of the query in `text`. Raises Refusal."""
    words = Words(text)
    words.expect("declare")
    name = words.name()
    while option := words.accept("binary", "scroll", "no scroll", "insensitive", "asensitive"):
        if option in ("binary", "scroll"):
            raise unsupported(f"a {option.upper()} cursor")
    words.expect("cursor")
    is_held = words.accept("with hold", "without hold") == "with hold"
    words.expect("for")
    at = words.next.at
    words.expect(*_QUERIES)
    return Declare(name, prepare(at), is_held)


def fetch_of(text: str) -> Fetch:
    """Parse FETCH or MOVE. Raises Refusal, also for any direction but forward."""
    words = Words(text)
    verb = words.expect("fetch", "move").upper()
    direction = words.accept("next", "forward", "prior", "first", "last", "absolute", "relative", "backward")
    count: int | None = 1
    if direction != "next" and words.accept("all"):
        count = None
    elif direction != "next" and ((sign := words.accept("+", "-")) or words.next.kind == "number"):
        digits = words.take("number")
        if not digits.isdigit() or len(digits) > _COUNT_DIGITS_MAX:
            raise WrongSyntax(SYNTAX_ERROR, f'syntax error at or near "{digits}"')
        count = int(sign + digits)
    words.accept("from", "in")
    name = words.name()
    words.end()
    if direction not in ("", "next", "forward") or (count is not None and count < 1):
        raise unsupported(f"{verb} other than forward")
    return Fetch(verb, name, count)


class Fill(Protocol):
    async def __call__(self, portal: Portal, *, is_last: bool) -> None: ...


@dataclass
class Cursors:
    """Runs DECLARE, FETCH and MOVE for one connection.

    `fill` gives a portal its next batch. Methods raise the errors in EXPECTED.
    """

    session: Session
    fill: Fill

    async def declare(self, declare: Declare, parameters: Row, *, is_alone: bool) -> None:
        """Run DECLARE CURSOR. Rows are prefetched, so that a slow client does not tie up a node's worker.

        `is_alone`: the statement is the only one in its transaction.
        """
        registry = self.session.registry
        if is_alone and not declare.is_held:
            self.session.transactions.check_in_block("DECLARE CURSOR")
        if declare.query.kind is Kind.WRITE:
            raise Refusal(SYNTAX_ERROR, "a cursor needs a query that does not write")
        cursor = Portal(declare.query, parameters, scope="held" if declare.is_held else "cursor")
        registry.add_portal(declare.name, cursor)
        async with registry.closing_on_failure(declare.name):
            await self.fill(cursor, is_last=is_alone)
            await read_ahead(cursor, registry.memory, must_end=declare.is_held and not is_alone)

    def named(self, name: str) -> Portal:
        cursor = self.session.registry.portal(name)
        if cursor.scope == "portal" and not cursor.statement.is_query:
            raise Refusal("55000", f'portal "{name}" does not belong to a query')
        return cursor

    async def fetched(self, fetch: Fetch) -> AsyncGenerator[Batch, None]:
        cursor, count = self.named(fetch.name), 0
        if cursor.scope == "session" and cursor.sent and cursor.read_seq is not None:
            # Its rows may be days old. The node also refuses a reader who has lost the right.
            async with self.session.registry.closing_on_failure(fetch.name):
                if await self.session.statements.erased(cursor.sent, cursor.read_seq) > cursor.erased:
                    raise Refusal("55000", f'cursor "{fetch.name}" may have erased rows: declare it again')
        while True:
            if not cursor.rows and cursor.tag is None:
                async with self.session.registry.closing_on_failure(fetch.name):
                    await self.fill(cursor, is_last=False)
            wanted = len(cursor.rows) if fetch.rows_max is None else fetch.rows_max - count
            rows = [cursor.rows.popleft() for _ in range(min(wanted, len(cursor.rows)))]
            count += len(rows)
            formats = self.session.settings.formats
            if cursor.sent and (cursor.sent.time_zone, cursor.sent.interval_style) != formats:
                rows = _rewritten(rows, cursor.columns or (), *formats)
            tag = f"{fetch.verb} {count}" if count == fetch.rows_max or cursor.tag is not None else None
            yield Batch(cursor.columns or (), rows, tag) if fetch.verb == "FETCH" else Batch(tag=tag)


def _rewritten(rows: list[Row], columns: Columns, zone: str, style: str) -> list[Row]:
    """The rows with their instants and intervals written under other settings."""
    changed = [list(row) for row in rows]
    for place, column in enumerate(columns):
        if (type_ := Type(column.type)).element.name in ("timestamptz", "interval"):
            with zones.planning_in(zone), interval_styles.planning_in(style):
                read, write = text_forms.reader(type_), text_forms.writer(type_)
            try:
                for row in changed:
                    row[place] = None if (text := row[place]) is None else write(read(text))
            except Failed as error:
                raise Refusal(error.sqlstate, str(error)) from error
    return [*changed]


async def free_transaction(session: Session) -> None:
    """Buffer the unread rows of the transaction's open queries, so that the next statement can run."""
    for each in session.registry.unread_portals():
        if each.is_in_transaction:
            await read_ahead(each, session.registry.memory, must_end=True)


async def read_ahead(portal: Portal, memory: Account, *, must_end: bool) -> None:
    """Read the portal's remaining rows into memory, while they fit. An error is queued after the rows.

    `must_end`: rows that do not fit are an error, because the query cannot stay open.
    """
    if portal.batches is None or portal.is_read:
        return
    size_bytes = sum([len(each) for each in portal.ahead if isinstance(each, bytes)])
    failure: Refusal | None = Refusal("57014", "the portal's query was interrupted")
    try:
        while not portal.is_read:
            batch = await anext(portal.batches)
            portal.is_read = batch.tag is not None
            portal.ahead.append(encoded := msgspec.msgpack.encode(batch))
            size_bytes += len(encoded)
            is_full = size_bytes > EARLY_ROWS_MEMORY_BYTES_MAX or not memory.fits(len(encoded))
            if is_full and must_end:
                portal.ahead.pop()
                memory.hold(portal.ahead, size_bytes)
                raise Refusal(
                    LIMIT_EXCEEDED, "the portal has too many rows: fetch them before other statements"
                )
            memory.hold(portal.ahead, size_bytes, must_fit=False)
            if is_full:
                break
        failure = None
    except EXPECTED as error:
        refusal = refusal_of(error, portal.statement.offset)  # A copy has no traceback, which holds the rows.
        failure = Refusal(refusal.sqlstate, str(refusal), **refusal.fields)
    finally:
        if failure is not None:
            portal.ahead.append(failure)
            portal.is_read = True
        if portal.is_read:
            await portal.batches.aclose()


def take_ahead(portal: Portal, memory: Account) -> Batch:
    """Pop the first batch that was read ahead. If a queued Refusal is next, raise it."""
    if isinstance(first := portal.ahead[0], Refusal):
        raise first
    portal.ahead.popleft()
    memory.add(portal.ahead, -len(first))
    return _decode(first)
