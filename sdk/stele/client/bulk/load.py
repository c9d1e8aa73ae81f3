"""Bulk loads: stream documents out and acknowledgements in, resuming if needed.

Lines without an acknowledgement stay in a bounded window. After a disconnect they are sent again under the
same Idempotency-Key, starting at the first unacknowledged line (header Stele-First-Line); the server answers
"duplicate" for those it had committed. A full window blocks the source.
"""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable
from functools import partial
from typing import Any

import aiohttp
import msgspec

from stele.client.bulk.lines import (
    Acknowledgement,
    AcknowledgementReader,
    Chunk,
    ChunkBuilder,
    Line,
    chunks_of,
)
from stele.client.errors import (
    Conflict,
    OutcomeUnknown,
    Problem,
    ServerFailed,
    SteleError,
    Unavailable,
    counted,
    error_of,
)
from stele.client.limits import (
    ANSWER_SIZE_BYTES_MAX,
    BULK_FLUSH_S,
    BULK_HELD_BACK_S,
    BULK_NO_PROGRESS_S_MAX,
    BULK_REFUSALS_KEPT_MAX,
    BULK_WINDOW_LINES_MAX,
    BULK_WINDOW_SIZE_BYTES_MAX,
    STALL_TIMEOUT_S,
)
from stele.client.session import LedgerSession
from stele.client.transport import retry
from stele.client.transport.http import LEDGER_ID, Request
from stele.client.transport.outcome import in_doubt, is_refusal
from stele.wire.results import Result

_logger = logging.getLogger("stele.client")

_NDJSON = "application/x-ndjson"

ENDING_PROBLEMS = frozenset(
    (
        "idempotency-key-reused",
        "idempotency-key-expired",
        "ledger-importing",
        "ledger-read-only",
        "ledger-replaced",
        "ledger-unknown",
        "quota-exceeded",
    )
)
"""Error types that abort a whole bulk load.

Before aborting, the node reports the error for each input line of the batch that it was processing.
"""

OnAcknowledged = Callable[[list[Acknowledgement]], None]


class Refusal(msgspec.Struct, frozen=True):
    """A refused line and its problem."""

    line: int
    problem: Problem


class BulkReport(Result, frozen=True):
    """The result of a load.

    `accepted` includes `duplicates`, which an earlier attempt had committed, and `replaced`, which wrote a
    new version of an existing key. `refused` counts the refused lines, and `refusals` lists the first
    BULK_REFUSALS_KEPT_MAX. `left_out` counts the input file's footer rows, such as totals, that
    `stele.load.Records` skipped.
    """

    accepted: int
    refused: int
    duplicates: int
    refusals: list[Refusal]
    reconnections: int
    idempotency_key: str
    replaced: int = 0
    left_out: int = 0


class LinesRefused(SteleError):
    """`bulk` has loaded all lines except the refused ones. `report` has the counts and the refusals.

    Correct those lines, and repeat the load with all lines and the same `idempotency_key`.
    """

    code = "lines-refused"
    report: BulkReport


def final_report(report: BulkReport, lines: object) -> BulkReport:
    """Add the count of skipped rows (`lines.left_out`, if present) to the report. Raises LinesRefused."""
    report = msgspec.structs.replace(report, left_out=getattr(lines, "left_out", 0))
    if not report.refused:
        return report
    first = report.refusals[0]
    error = LinesRefused(
        f"the load has stored {counted(report.accepted, 'line')}, and refused {report.refused} (line "
        f"{first.line}: {first.problem.detail}). Correct the lines in `report.refusals`, and repeat the load "
        f"with all lines and the idempotency key {report.idempotency_key}"
    )
    error.report, error.idempotency_key = report, report.idempotency_key
    error.may_have_happened = report.accepted > 0
    raise error


class Load(ABC):
    """Base class of bulk loads.

    The producer of lines calls offer() and finish(); run() sends until all lines are acknowledged.
    """

    def __init__(
        self, session: LedgerSession, table: str, key: str, acknowledged: OnAcknowledged | None
    ) -> None:
        self._session, self._table, self._key, self._acknowledged = session, table, key, acknowledged
        self._changed = asyncio.Condition()
        self._finished = self._ended = False
        self._source_error: Exception | None = None
        self._accepted = self._refused = self._duplicates = self._replaced = self._reconnections = 0
        self._refusals: list[Refusal] = []

    async def offer(self, chunk: Chunk) -> None:
        """Add the next chunk; return when there is room for another. Raises LoadEnded.

        A cancelled call has added the chunk.
        """
        # Before the first await, so that chunks of two callers stay in order and cancelling loses none.
        if chunk.end > chunk.first:
            self._add(chunk)
        async with self._changed:
            self._changed.notify_all()
            await self._changed.wait_for(lambda: self._ended or self._has_room())
            if self._ended:
                raise LoadEnded

    async def finish(self, error: Exception | None = None) -> None:
        """Signal that no more lines will be queued. If `error` is given, run() raises it."""
        async with self._changed:
            self._finished, self._source_error = True, error
            self._changed.notify_all()

    async def run(self) -> BulkReport:
        """Send all lines that `offer` queues. Raises SteleError; its idempotency_key resumes the load."""
        try:
            await self._send_all()
        finally:
            async with self._changed:
                self._ended = True
                self._changed.notify_all()
        counts = self._accepted, self._refused, self._duplicates
        return BulkReport(*counts, self._refusals, self._reconnections, self._key, self._replaced)

    @abstractmethod
    def _add(self, chunk: Chunk) -> None: ...

    @abstractmethod
    def _has_room(self) -> bool: ...

    @abstractmethod
    async def _send_all(self) -> None: ...


class LoadEnded(Exception):
    """The load has failed and takes no more lines. run() raises the reason."""


class BulkLoad(Load):
    """A bulk load that streams documents to a node as JSON lines, numbered from `first_line`."""

    def __init__(
        self,
        session: LedgerSession,
        table: str,
        key: str,
        acknowledged: OnAcknowledged | None,
        first_line: int = 1,
    ) -> None:
        super().__init__(session, table, key, acknowledged)
        self._window: deque[Chunk] = deque()
        self._window_size_bytes = 0
        self._dropped_chunks = 0
        self._next = first_line  # the first line without an acknowledgement
        self._end = first_line  # the line after the last one offered
        self._empty: deque[int] = deque()  # empty lines from _next on, which get no acknowledgement
        self._reconnections = -1  # The first stream is not a reconnection.
        self._sent = False
        self._sent_end = first_line
        self._held_back = False
        self._ledger_id = session.pinned_id
        self._deadline: asyncio.Timeout | None = None  # of the stream that is open

    def _add(self, chunk: Chunk) -> None:
        self._window.append(chunk)
        self._window_size_bytes += len(chunk.data)
        self._end = chunk.end
        self._empty += chunk.empty

    async def finish(self, error: Exception | None = None) -> None:
        await super().finish(error)
        if error is not None and self._deadline is not None and not self._deadline.expired():
            self._deadline.reschedule(0)  # End the open stream: the load has failed.

    def _has_room(self) -> bool:
        return (
            self._end - self._next < BULK_WINDOW_LINES_MAX
            and self._window_size_bytes < BULK_WINDOW_SIZE_BYTES_MAX
        )

    async def _send_all(self) -> None:
        try:
            await self._session.transport.until_served()
            complete = False
            while not complete:
                async for attempt in retry.attempts(BULK_NO_PROGRESS_S_MAX):
                    with attempt:
                        complete = await self._stream()
        except (retry.RetryLater, SteleError, *retry.CONNECTION_ERRORS) as error:
            raise self._failure(error) from error

    def _failure(self, error: Exception) -> Exception:
        if error is self._source_error:
            return error
        final = retry.final_error(error)
        if self._sent and isinstance(final, Unavailable) and self._next < self._end:
            known = f"lines up to {self._next - 1} are acknowledged, some after them may be committed"
            final = OutcomeUnknown(f"{final}; {known}", problem=final.problem)
        elif self._sent and not is_refusal(final):
            final = in_doubt(final)
        if final.problem is not None and final.problem.slug == "quota-exceeded":
            rest = "then repeat the load with the same lines and idempotency key to load the rest"
            final = Conflict(
                f"{final}; {counted(self._accepted, 'document')} had been loaded: {rest}",
                problem=final.problem,
            )
        final.idempotency_key = self._key
        final.may_have_happened |= self._sent
        return final

    async def _stream(self) -> bool:
        """Send one request. Returns whether the load is complete; False if it only made progress."""
        async with self._changed:
            # The server times out silent streams, so open one only when there is a line to send.
            await self._changed.wait_for(partial(self._knows_more_than, self._dropped_chunks))
        if self._source_error is not None:
            raise self._source_error
        self._reconnections += 1
        before = self._sent_end = self._next
        self._held_back = False
        # Pin the load to one ledger: a new ledger with the same name would lack the acknowledged lines.
        identity = {} if self._ledger_id is None else {"ledger_id": self._ledger_id}
        request = Request(
            "POST",
            self._session.path + "/bulk",
            query={"table": self._table, **identity},
            headers={"Content-Type": _NDJSON, "Accept": _NDJSON, "Stele-First-Line": str(before)},
            idempotency_key=self._key,
        )
        response = None
        try:
            async with asyncio.timeout(STALL_TIMEOUT_S) as self._deadline:
                async with self._session.transport.open(request, body=self._lines()) as response:
                    self._note_ledger(response)
                    with self._session.transport.watching(response, self._deadline):
                        await self._read(response)
            return self._finished and self._next == self._end
        except (retry.RetryLater, SteleError, *retry.CONNECTION_ERRORS) as error:
            if self._source_error is not None:
                raise self._source_error from None
            has_outlived_token = response is not None and self._session.transport.may_renew(error)
            if not has_outlived_token and (self._next == before or not retry.passes(error)):
                raise
            _logger.info("resuming the load at line %d over a new connection: %r", self._next, error)
            return False
        finally:
            self._deadline = None

    def _note_ledger(self, response: aiohttp.ClientResponse) -> None:
        if self._ledger_id is None and LEDGER_ID in response.headers:
            self._ledger_id = response.headers[LEDGER_ID]
            self._session.note_ledger(self._ledger_id)

    async def _lines(self) -> AsyncIterator[bytes]:
        """Yield one connection's request body: the unacknowledged lines, then new chunks."""
        position = self._dropped_chunks
        first = True
        while True:
            async with self._changed:
                self._held_back = not await self._knows_more(position)
                if self._source_error is not None:
                    raise self._source_error
                if not self._has_chunk(position):
                    return
                position = max(position, self._dropped_chunks)
                chunk = self._window[position - self._dropped_chunks]
            position += 1
            data = chunk.after(self._next).data if first else chunk.data
            first = False
            if self._deadline is not None and self._deadline.when() is None:
                self._touch()
            self._sent = True
            self._sent_end = chunk.end
            yield data

    async def _knows_more(self, position: int) -> bool:
        """Wait until input beyond the first `position` chunks is queued, or the input ends; return True.

        Returns False if sent lines stay unacknowledged: a proxy such as nginx may buffer the request until it
        is complete, so the request has to end.
        """
        while True:
            before = self._next
            owed = position > self._dropped_chunks
            try:
                async with asyncio.timeout(BULK_HELD_BACK_S if owed else None):
                    await self._changed.wait_for(partial(self._knows_more_than, position))
                return True
            except TimeoutError:
                if self._next == before:
                    return False

    def _knows_more_than(self, position: int) -> bool:
        return self._finished or self._has_chunk(position)

    def _has_chunk(self, position: int) -> bool:
        return position - self._dropped_chunks < len(self._window)

    def _touch(self) -> None:
        """Restart the timeout for the next acknowledgement; disable it if none is pending."""
        if self._deadline is not None and not self._deadline.expired():
            owed = self._end - self._next > len(self._empty) or self._finished
            self._deadline.reschedule(asyncio.get_running_loop().time() + STALL_TIMEOUT_S if owed else None)

    async def _read(self, response: aiohttp.ClientResponse) -> None:
        reader = AcknowledgementReader(ANSWER_SIZE_BYTES_MAX)
        while True:
            self._touch()
            piece = await response.content.readany()
            if not piece:
                raise ConnectionResetError("the acknowledgements ended before the load did")
            try:
                acknowledgements = reader.feed(piece)
            except (ValueError, RecursionError) as error:
                raise ServerFailed(f"an acknowledgement cannot be read: {error}") from error
            last = acknowledgements.pop() if acknowledgements and not acknowledgements[-1].line else None
            await self._take(acknowledgements)
            if last is not None:
                if last.done:
                    self._pass_empty(self._sent_end)
                    await self._settle([])
                self._check_end(last)
                return

    def _check_end(self, last: Acknowledgement) -> None:
        """Raise unless the server ended the stream after acknowledging everything sent."""
        if last.done and (self._finished or self._held_back) and self._next == self._sent_end:
            return
        if last.error is None:
            raise ServerFailed("the server ended the load before it had all lines")
        problem = parse_refusal(last.error)
        if problem.slug == "incomplete-body":
            raise ConnectionResetError(problem.detail)  # The node timed out while the source paused.
        raise error_of(problem)

    async def _take(self, acknowledgements: list[Acknowledgement]) -> None:
        taken = 0
        try:
            for acknowledgement in acknowledgements:
                if self._empty:
                    self._pass_empty(acknowledgement.line)
                if acknowledgement.line != self._next:
                    line = acknowledgement.line
                    raise ServerFailed(f"line {line} was acknowledged in place of {self._next}")
                if acknowledgement.error is not None:
                    self._take_refusal(acknowledgement.line, acknowledgement.error)
                else:
                    self._accepted += 1
                    self._duplicates += acknowledgement.duplicate
                    self._replaced += bool(acknowledgement.version)
                self._next += 1
                taken += 1
        finally:
            await self._settle(acknowledgements[:taken])

    def _pass_empty(self, end: int) -> None:
        """Count the next empty lines before `end` as acknowledged. The server has read past them."""
        while self._empty and self._empty[0] == self._next < end:
            self._empty.popleft()
            self._next += 1

    async def _settle(self, acknowledgements: list[Acknowledgement]) -> None:
        newest = next((each.seq for each in reversed(acknowledgements) if each.seq is not None), None)
        if newest is not None:
            self._session.note_written(newest)
        if self._acknowledged is not None and acknowledgements:
            self._acknowledged(acknowledgements)
        async with self._changed:
            while self._window and self._window[0].end <= self._next:
                self._window_size_bytes -= len(self._window.popleft().data)
                self._dropped_chunks += 1
            self._changed.notify_all()

    def _take_refusal(self, line: int, document: dict[str, Any]) -> None:
        problem = parse_refusal(document)
        # A temporary failure is not a refusal of the line: send it again.
        if problem.retryable or problem.slug in ENDING_PROBLEMS:
            raise error_of(problem)
        self._refused += 1
        if len(self._refusals) < BULK_REFUSALS_KEPT_MAX:
            self._refusals.append(Refusal(line, problem))


def parse_refusal(document: dict[str, Any]) -> Problem:
    """Parse the error with which the server rejected a line of a bulk load. Raises ServerFailed."""
    try:
        return msgspec.convert(document, Problem)
    except msgspec.ValidationError as error:
        raise ServerFailed(f"a refusal cannot be read: {error}") from error


async def load(load: Load, lines: Iterable[Line] | AsyncIterable[Line]) -> BulkReport:
    """Run a load from an iterable.

    A plain iterable is read on the event loop and must not block.
    """
    source = asyncio.create_task(_pump(load, lines), name="stele bulk source")
    try:
        return final_report(await load.run(), lines)
    finally:
        source.cancel()
        await asyncio.gather(source, return_exceptions=True)


async def _pump(load: Load, lines: Iterable[Line] | AsyncIterable[Line]) -> None:
    error: Exception | None = None
    try:
        if isinstance(lines, AsyncIterable):
            await _pump_slowly(load, lines)
        else:
            for chunk in chunks_of(lines):
                await load.offer(chunk)
                await asyncio.sleep(0)
    except LoadEnded:
        return
    except Exception as failure:  # the source is the caller's: run() raises whatever it raised
        error = failure
    await load.finish(error)


async def flush(load: Load, take: Callable[[], Chunk]) -> None:
    """Periodically queue buffered input lines for sending, until cancelled. Raises LoadEnded."""
    while True:
        await asyncio.sleep(BULK_FLUSH_S)
        await load.offer(take())


async def _pump_slowly(load: Load, lines: AsyncIterable[Line]) -> None:
    """Read a source that may pause; send collected lines at least every BULK_FLUSH_S."""
    builder = ChunkBuilder()
    flusher = asyncio.create_task(flush(load, builder.take), name="stele bulk flush")
    try:
        async for line in lines:
            if builder.add(line):
                await load.offer(builder.take())
    finally:
        flusher.cancel()
        await asyncio.gather(flusher, return_exceptions=True)
    await load.offer(builder.take())
