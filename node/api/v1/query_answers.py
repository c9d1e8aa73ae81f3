"""Encodes the answer to a statement: at once, or as a stream of lines."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from aiohttp import web

from node.api.edge.answers import WholeAnswer, begin_stream, encode
from node.api.edge.failures import problem_of
from node.api.edge.route import JSON, NDJSON, REPLAYED, Call
from node.api.edge.tracebacks import drop_tracebacks
from node.service.statements import Done
from stele.wire.documents import QueryRows
from stele.wire.notices import is_notice
from stele.wire.postgres import TextRows


def answer_rows(call: Call, done: Done, *, in_lines: bool = False) -> WholeAnswer[QueryRows | TextRows]:
    columns, lines = _columns_and_rows(done.lines) if done.tag else (b"", done.lines)
    if in_lines:
        body = (
            (columns and b"{%b}\n" % columns) + _rows_in_lines(lines) + _last_line(lines.count(b"\n"), done)
        )
    else:
        named = b"" if done.reads is None else b',"reads":' + encode(done.reads)
        body = b'{%b,"read_seq":%d%b}' % (
            (columns and columns + b",") + _rows_at_once(lines),
            done.seq,
            named + _last_members(done),
        )
    headers = {"Content-Type": NDJSON if in_lines else JSON}
    if done.repeated:
        headers[REPLAYED] = "true"
    return WholeAnswer(body, 200, headers)


def _rows_at_once(lines: bytes) -> bytes:
    """Convert result lines to the JSON fragment `"rows":[…],"types":{…}`.

    Line feeds separate rows, and a tab introduces types. The JSON of a row contains neither.
    """
    first, *runs = lines.split(b"\t")
    rows, types, place = [first], [], first.count(b"\n")
    for run in runs:
        tree, _, following = run.partition(b"\n")
        types.append(b'"%d":%b' % (place, tree))
        rows.append(following)
        place += 1 + following.count(b"\n")
    member = b',"types":{%b}' % b",".join(types) if types else b""
    return b'"rows":[%b]%b' % (b"\n".join(rows)[:-1].replace(b"\n", b","), member)


def _columns_and_rows(lines: bytes) -> tuple[bytes, bytes]:
    """Split a PostgreSQL-dialect result into (its first line as `"columns":…`, the remaining row lines)."""
    columns, _, rows = lines.partition(b"\n")
    return b'"columns":' + columns, rows


def _last_members(done: Done) -> bytes:
    """The JSON fragment that ends a query's response: `tag`, `erased` and so on, if set."""
    members = b',"tag":' + encode(done.tag) if done.tag else b""
    members += b"" if done.erased is None else b',"erased":%d' % done.erased
    members += b"" if done.numbers is None else b',"numbers":' + encode(done.numbers)
    if not done.warnings:
        return members
    # PostgreSQL has one kind of warning.
    notices = [] if done.tag else [*filter(is_notice, done.warnings)]
    if warnings := [each for each in done.warnings if each not in notices]:
        members += b',"warnings":' + encode(warnings)
    return members + b',"notices":' + encode(notices) if notices else members


def _last_line(rows: int, done: Done) -> bytes:
    return b'{"rows":%d,"read_seq":%d%b}\n' % (rows, done.seq, _last_members(done))


def _rows_in_lines(lines: bytes) -> bytes:
    lines = lines.replace(b"\t", b',"types":')
    return b'{"row":' + lines[:-1].replace(b"\n", b'}\n{"row":') + b"}\n" if lines else b""


class _Stream:
    """A streamed query response. Its headers are not sent until the first write."""

    def __init__(self, call: Call, node_id: str, *, is_urgent: bool) -> None:
        """Prepare the stream. With `is_urgent`, its headers tell proxies not to buffer it."""
        self._call, self._node_id = call, node_id
        self._headers = {"X-Accel-Buffering": "no"} if is_urgent else None
        self._lock = asyncio.Lock()
        self._lacks_columns = call.is_postgres
        self.response: web.StreamResponse | None = None
        self.count = 0

    async def write(self, lines: bytes) -> web.StreamResponse:
        async with self._lock:
            if self.response is None:
                self.response = await begin_stream(self._call, self._node_id, headers=self._headers)
            if lines:
                await self.response.write(lines)
            return self.response

    def encoded(self, lines: bytes) -> bytes:
        """Wrap each JSON line as `{"row":…}`. In PostgreSQL's dialect, a `{"columns":…}` line comes first."""
        head = b""
        if self._lacks_columns:
            columns, lines = _columns_and_rows(lines)
            head, self._lacks_columns = b"{%b}\n" % columns, False
        self.count += lines.count(b"\n")
        return head + _rows_in_lines(lines)

    async def take(self, lines: bytes) -> None:
        await self.write(self.encoded(lines))

    async def report(self, count: int) -> None:
        await self.write(b'{"documents_read":%d}\n' % count)


async def streamed(
    call: Call, node_id: str, run: Callable[..., Awaitable[Done]], *, reports: bool = False
) -> WholeAnswer[QueryRows | TextRows] | web.StreamResponse:
    """Run a statement, and stream its rows to the client.

    `run` gets a callback for rows and, if `reports`, a callback `report` for progress. The response begins
    only at the first callback, so that most errors can still set the HTTP status.
    """
    stream = _Stream(call, node_id, is_urgent=reports)
    try:
        done = await run(stream.take, report=stream.report if reports else None)
        if stream.response is None and call.is_postgres:
            return answer_rows(call, done, in_lines=True)
        ending = stream.encoded(done.lines) + _last_line(stream.count, done)
    except Exception as error:
        problem = problem_of(error)
        if stream.response is None or problem is None:
            raise
        if call.is_postgres:
            problem.add_sqlstate()
        ending = b'{"problem":%b}\n' % problem.encoded()
        drop_tracebacks(error)
    response = await stream.write(ending)
    await response.write_eof()
    return response
