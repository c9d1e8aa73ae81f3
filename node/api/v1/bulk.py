"""Bulk load: NDJSON in, acknowledgements out while lines still arrive.

Lines are grouped into chunks, and each chunk is a transaction. One coroutine reads, parses and submits
chunks; another one waits for their commits and acknowledges the lines in order. Between them is a queue of at
most BULK_CHUNKS_IN_FLIGHT_MAX chunks. When it is full, reading stops, and TCP makes the sender wait.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Annotated

from aiohttp import web
from msgspec import Meta

from consensus.errors import ConsensusError
from node import limits
from node.access.roles import require
from node.access.shares import Shares
from node.api.edge.answers import Response, begin_stream
from node.api.edge.bodies import BROKEN_BODY, Bodies, accept_body, broken_off, check_encoding
from node.api.edge.denials import Denials
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate
from node.api.edge.parameters import LedgerQuery
from node.api.edge.preconditions import idempotency_key, request_digest
from node.api.edge.route import IDEMPOTENCY_KEY, NDJSON, Call, Content, Header, Routes
from node.api.edge.sender import is_python_client
from node.api.edge.tracebacks import drop_tracebacks
from node.api.v1.bulk_lines import Chunk, LineCutter, LineReader, SignedLine, TooLong
from node.api.v1.bulk_report import Report
from node.config import Config
from node.ledger.committer import CommitError
from node.problems import Problem
from node.service.writer import Writer, refusal
from node.telemetry import Metrics
from stele.client.bulk.load import ENDING_PROBLEMS
from stele.format.errors import InvalidName
from stele.format.names import check_table_name
from stele.rules.conversion import payload_key
from storage.commands import Load, Operation, SignedLoad, StreamPart
from storage.errors import LedgerUnknown, TableDropped
from storage.outcomes import Committed, Outcome, Refused

BULK_LOADS_MAX = 128
"""The most concurrent bulk loads. Each buffers up to 4 MiB: a partial line and two unsubmitted chunks."""

BULK_TOGETHER_SIZE_BYTES_MAX = 192 << 10
"""The most bytes of lines that are parsed in one step: enough for a connection's buffer plus a partial line.
Only large documents exceed this size, and a worker process canonicalizes those one by one.
"""

BULK_PAUSE_S = 0.010
"""A partial chunk is committed when no input arrives for this long."""

FIRST_LINE = Header(
    "Stele-First-Line",
    "When a load is resumed: the number of the first line sent. Default: 1.",
    "^[1-9][0-9]{0,15}$",
    "1",
)

_table_of = attrgetter("table")

# Refusals after which all later chunks would fail, too. The client resumes after a gap.
_FINAL_REFUSALS = ENDING_PROBLEMS | {"stream-gap"}


class BulkQuery(LedgerQuery, kw_only=True, frozen=True):
    table: Annotated[str, Meta(description="The table of lines that do not name one.")] = "default"


ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/bulk")


@dataclass
class Loads:
    """The state that all bulk loads of a node share."""

    writer: Writer
    metrics: Metrics
    bodies: Bodies
    gate: Gate
    denials: Denials

    def __post_init__(self) -> None:
        self.reading = asyncio.Lock()
        """Held while lines are parsed."""
        self._running = Shares()

    @contextmanager
    def admitted(self, principal: str) -> Iterator[None]:
        """Hold one of the slots for concurrent bulk loads during the `with`. Raises Problem (overloaded)."""
        if self._running.total >= BULK_LOADS_MAX:
            detail = "too many bulk loads at once; nothing was written"
            raise Problem("overloaded", detail, limit=BULK_LOADS_MAX)
        if self._running.has_its_share(principal, BULK_LOADS_MAX) and not self.gate.is_open:
            detail = f"{principal!r} has reached its limit of concurrent bulk loads; nothing was written"
            raise Problem("overloaded", detail, limit=self._running.held_by(principal))
        self._running.take(principal)
        try:
            yield
        finally:
            self._running.release(principal)


@ROUTES(
    "POST",
    "",
    "A result for each line, in order, then a line with `done` and the counts.",
    permission="write",
    by_table=True,
    headers=(IDEMPOTENCY_KEY, FIRST_LINE),
    body=Content(NDJSON),
    body_required=False,
    content=Content(NDJSON),
    streams=True,
    reports_refusals=True,
)
async def bulk_load(call: Call, query: BulkQuery, config: Config, loads: Loads) -> Response:
    """Load documents as NDJSON, and report the outcome of each line.

    A line is {"op"?: "put" or "delete", "table"?, "key"?, "data", "signed"?}, where `signed` has the
    signatures, as in a transaction. Unless all lines are stored, the report has the status 422. Beyond
    16 MiB it lists only the first refusals, and counts the other outcomes as `omitted`. With an
    Idempotency-Key, the load can be resumed: lines that were committed before are answered as duplicates.

    With `Accept: application/x-ndjson`, all outcomes are streamed, and the status is 200 whatever they are.
    Read that stream while sending: the server stops reading when its outcomes are not read.
    """
    check_encoding(call)
    ledger, store = call.names[0], loads.writer.store
    if store.ledger(ledger) is None or store.view(ledger).table(query.table) is None:
        await loads.writer.reads.strong()  # A new leader may not have applied them yet.
    call.ledger_id = store.id_of(ledger)
    store.check_identity(ledger, query.wanted_ledger or call.ledger_id)
    load = _Load(loads, call, query.table, call.ledger_id)
    with loads.admitted(call.principal.name):
        await accept_body(call)
        if NDJSON not in (call.header("Accept") or "") and not is_python_client(call):
            report = Report(call)
            await load.run(report)
            return report.answer(load.last_line(report.omitted), is_stored=load.is_stored)
        response = await begin_stream(call, config.node_id)
        await load.run(response)
        await response.write(load.last_line())
    await response.write_eof()
    return response


class _Load:
    """One bulk load."""

    def __init__(self, loads: Loads, call: Call, table: str, ledger_id: bytes) -> None:
        self._loads = loads
        self._writer = loads.writer
        self._call = call
        self._ledger = call.names[0]
        self._ledger_id = ledger_id
        self._table = table
        try:
            check_table_name(table)
        except InvalidName as error:
            raise Problem("invalid-parameter", str(error), field="table") from error
        self._key = idempotency_key(call)
        self._digest = b"" if self._key is None else request_digest(call, table.encode())
        self._key_stem = "" if self._key is None else request_digest(call, self._key.encode()).hex()[:18]
        self._line = _first_line(call) - 1
        self._reader = LineReader(table, self._check_table, self._new_key, self._writer.stamps.salts)
        self._known_tables: set[str] = set()
        self._table_ids: dict[str, str] = {}
        """Table ids as of the first line for each table. The load does not continue in another table that
        takes the name."""
        self._new_chunk = partial(Chunk, self._writer.committer.pacing.portion)
        self._chunk = self._new_chunk()
        self._last_tx = b""
        self._last_commit: asyncio.Future[Outcome] | None = None
        self._queue: asyncio.Queue[tuple[Chunk, asyncio.Future[Outcome] | Problem | None] | None] = (
            asyncio.Queue(limits.BULK_CHUNKS_IN_FLIGHT_MAX)
        )
        self._failure: Problem | None = None
        self._not_submitted: Problem | None = None
        """Why a chunk was not submitted. Later chunks get this error while earlier chunks are in flight."""
        self._accepted = 0
        self._refused = 0

    async def run(self, response: web.StreamResponse | Report) -> None:
        """Run the load to its end.

        Raises ConnectionError when the sender disconnects; committed lines stay.
        """
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._acknowledge(response))
                try:
                    await self._read()
                except BROKEN_BODY as error:
                    # The sender may have closed only its sending side, and still reads the acknowledgements.
                    self._failure = broken_off(error, streamed=True)
                await self._queue.put(None)
        except ExceptionGroup as failures:
            # The first failure cancels the other task.
            raise failures.exceptions[0] from failures
        finally:
            drop_tracebacks(self._failure)
            drop_tracebacks(self._not_submitted)
            del self._reader  # It references this load: the cycle would keep the chunks.

    @property
    def is_stored(self) -> bool:
        """Whether the finished load has stored all its lines."""
        return self._failure is None and not self._refused

    def last_line(self, omitted: int = 0) -> bytes:
        problem = self._failure
        return b'{"done":%b,"accepted":%d,"refused":%d%b%b}\n' % (
            b"true" if problem is None else b"false",
            self._accepted,
            self._refused,
            b',"omitted":%d' % omitted if omitted else b"",
            b"" if problem is None else b',"error":' + problem.encoded(),
        )

    # --- reading ------------------------------------------------------------------------------

    async def _read(self) -> None:
        async for lines in self._batches():
            if isinstance(lines, TooLong):
                await self._refuse(_line_too_long())
            else:
                # Streams take turns, and other requests run in between. Otherwise, a hundred streams with
                # buffered lines would block the event loop until all are parsed.
                operations = None
                if len(lines) <= BULK_TOGETHER_SIZE_BYTES_MAX:
                    async with self._loads.reading:
                        operations = self._reader.read_together(lines)
                await (self._take_each(lines) if operations is None else self._take(operations))
            if self._failure is not None:
                return
        if self._failure is None:
            await self._flush()

    async def _take_each(self, lines: bytes) -> None:
        for line in lines.split(b"\n"):
            if self._failure is not None:
                return
            if not line:
                self._line += 1
                continue
            try:
                read = self._reader.read(await self._canonical(line))
            except Problem as problem:
                await self._refuse(problem)
            else:
                await (self._take_signed(read) if isinstance(read, SignedLine) else self._take([read]))

    async def _canonical(self, line: bytes) -> bytes:
        """Canonicalize a line. Raises Problem."""
        return await self._loads.bodies.operation(
            self._call, line, limits.BULK_LINE_SIZE_BYTES_MAX, self._table
        )

    async def _refuse(self, problem: Problem) -> None:
        """Record the next input line as refused. End the load if its sender is no longer authenticated."""
        drop_tracebacks(problem)
        if problem.slug in ("unauthenticated", "forbidden"):
            self._loads.denials.note(self._call, problem.slug)
        if problem.slug == "unauthenticated":
            self._fail(problem)
            return
        self._line += 1
        self._chunk.refuse(self._line, problem)
        if self._chunk.full:
            await self._flush()

    async def _take(self, operations: list[Operation]) -> None:
        """Add operations, one per input line, to the current chunk; submit each chunk that fills up."""
        # The progress of a resumable load is a single line number, so its chunks must not have gaps.
        has_gap = self._key is not None and self._chunk.operations and self._chunk.last_line != self._line
        if has_gap or not self._chunk.takes(operations[0]):
            await self._flush()
        taken = 0
        while taken < len(operations) and self._failure is None:
            count = self._chunk.take(self._line + 1, operations[taken:])
            taken += count
            self._line += count
            if self._chunk.full:
                await self._flush()

    async def _take_signed(self, line: SignedLine) -> None:
        has_gap = self._key is not None and self._chunk.operations and self._chunk.last_line != self._line
        if has_gap or not self._chunk.takes(line):
            await self._flush()
        if self._failure is None:
            self._line += 1
            self._chunk.take_signed(self._line, line)
            if self._chunk.full:
                await self._flush()

    async def _batches(self) -> AsyncIterator[bytes | TooLong]:
        """Complete lines as they arrive, separated by line feeds, including empty ones."""
        cutter = LineCutter()
        while piece := await self._next_piece():
            for lines in cutter.cut(piece):
                yield lines
        for lines in cutter.end():
            yield lines

    async def _next_piece(self) -> bytes:
        content = self._call.request.content
        if self._chunk.lines:
            try:
                async with asyncio.timeout(BULK_PAUSE_S):
                    return await content.readany()
            except TimeoutError:
                await self._flush()
        try:
            async with asyncio.timeout(limits.BULK_IDLE_TIMEOUT_S):
                return await content.readany()
        except TimeoutError:
            self._failure = Problem("incomplete-body", f"no line came for {limits.BULK_IDLE_TIMEOUT_S:.0f} s")
            return b""

    async def _flush(self) -> None:
        """Submit the current chunk, and wait while too many are in flight."""
        chunk, self._chunk = self._chunk, self._new_chunk()
        self._known_tables.clear()
        if not chunk.lines:
            return
        commit: asyncio.Future[Outcome] | Problem | None = self._not_submitted
        if chunk.operations and commit is None:
            try:
                command = await self._writer.prepare(
                    self._draft(chunk), self._writer.new_stamp(), context=b""
                )
                self._last_tx = command.tx
                commit = self._last_commit = await self._writer.committer.submit_patiently(
                    command, after=self._last_commit, check=partial(self._check_sender, chunk)
                )
            except (CommitError, ConsensusError, Problem) as error:
                commit = self._not_submitted = _commit_problem(error)
                drop_tracebacks(error)
            chunk.submitted()
        await self._queue.put((chunk, commit))
        # Yield to other tasks between chunks.
        await asyncio.sleep(0)

    def _check_sender(self, chunk: Chunk) -> None:
        """Raise Problem if the sender may not write the chunk any more."""
        self._loads.gate.check_known(self._call)
        for table in set(map(_table_of, chunk.operations)):
            require(self._call.principal, "write", self._ledger, table)

    def _draft(self, chunk: Chunk) -> Load:
        return (SignedLoad if chunk.signed else Load)(
            self._ledger,
            b"",
            0,
            self._call.principal.name,
            tuple(chunk.operations),
            idempotency_key=self._key,
            request_digest=self._digest,
            stream=None if self._key is None else StreamPart(chunk.first_line, self._last_tx),
            ledger_id=self._ledger_id,
            table_ids=tuple(
                self._table_ids[name] for name in dict.fromkeys(map(_table_of, chunk.operations))
            ),
            signed=tuple(chunk.signed),
        )

    def _new_key(self, table: str, payload: bytes) -> str:
        """The primary key of the next line, or a generated key.

        With an Idempotency-Key, the key is derived from it and the line's number, so that a repeated line
        gets the same key.
        """
        if derived := payload_key(self._writer.store.declaration(self._ledger, table), payload):
            return derived
        if self._key is not None:
            return f"{self._key_stem}{self._line + 1:014x}"
        return self._writer.new_stamp()[0].hex()

    def _check_table(self, name: str) -> None:
        """Raise Problem if the table cannot be written. Success is cached for the current chunk of lines."""
        if name in self._known_tables:
            return
        self._loads.gate.check_known(self._call)
        require(self._call.principal, "write", self._ledger, name)
        try:
            check_table_name(name)
            table = self._writer.store.view(self._ledger).table(name)
        except InvalidName as error:
            raise Problem("invalid-name", str(error), field="table") from error
        except LedgerUnknown as error:
            raise Problem("ledger-unknown", str(error)) from error
        if table is None:
            raise Problem("table-unknown", f"there is no table {name!r}", field="table")
        if table.state != "active":
            raise Problem("table-dropped", f"table {name!r} was dropped", field="table")
        if self._table_ids.setdefault(name, table.id) != table.id:
            raise Problem("table-dropped", str(TableDropped(name, replaced=True)), field="table")
        self._known_tables.add(name)

    # --- acknowledging ------------------------------------------------------------------------

    async def _acknowledge(self, response: web.StreamResponse | Report) -> None:
        while item := await self._queue.get():
            text, accepted, refused = await self._settled(*item)
            self._accepted += accepted
            self._refused += refused
            self._loads.metrics.bulk_accepted.inc(accepted)
            self._loads.metrics.bulk_refused.inc(refused)
            await response.write(text)

    async def _settled(
        self, chunk: Chunk, commit: asyncio.Future[Outcome] | Problem | None
    ) -> tuple[bytes, int, int]:
        """Wait for a chunk's commit; return (NDJSON acknowledgements, lines accepted, lines refused).

        `commit` is None for a chunk with only refused lines, and a Problem for one that was not submitted.
        """
        if commit is None:
            return chunk.refuse_all(None)
        try:
            if isinstance(commit, Problem):
                raise commit
            outcome = await commit
        except (CommitError, ConsensusError, Problem) as error:
            problem = _commit_problem(error)
            self._fail(problem)
            return chunk.refuse_all(problem)
        if isinstance(outcome, Committed):
            return chunk.acknowledge(outcome)
        if isinstance(outcome, Refused):
            problem = refusal(outcome)
            if outcome.reason in _FINAL_REFUSALS:
                self._fail(problem)
            return chunk.refuse_all(problem)
        raise TypeError(f"a transaction cannot have the outcome {type(outcome).__name__}")

    def _fail(self, problem: Problem) -> None:
        """End the load, with the first problem, which caused those after it.

        The sender resumes from the first line that was not committed.
        """
        if self._failure is None:
            self._failure = problem


def _commit_problem(error: Exception) -> Problem:
    return problem_of(error) or Problem("internal-error", "the commit failed")


def _first_line(call: Call) -> int:
    text = call.header(FIRST_LINE.name)
    if text is None:
        return 1
    if not re.fullmatch(FIRST_LINE.pattern, text):
        raise Problem(
            "invalid-header", "Stele-First-Line must be a line number from 1", field=FIRST_LINE.name
        )
    return int(text)


def _line_too_long() -> Problem:
    return Problem(
        "body-too-large",
        f"a line may have at most {limits.BULK_LINE_SIZE_BYTES_MAX} bytes",
        limit=limits.BULK_LINE_SIZE_BYTES_MAX,
    )
