"""The worker processes that run statements, and the protocol with them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from msgspec import UNSET
from msgspec.structs import replace

from node import limits
from node.problems import Problem
from node.query.in_node import InNode
from node.query.messages import (
    Answer,
    Given,
    Lacks,
    Read,
    Refusal,
    Rows,
    StatementRequest,
    Wants,
    decode_answer,
    framed,
)
from node.query.pages import Page, Wanted
from node.query.statistics import QueryStatistics
from node.service.query_limits import QueryLimits
from stele.common.piped_child import end_async, receive_async, start_async
from stele.query.syntax.schema import Table
from stele.wire.postgres import PAGE_RULE, QUERY_CANCELED

QUERIES_LONG_MAX = 2
QUERY_LONG_S = 2.0
"""The running time after which a query counts as long.

When other queries wait, up to QUERIES_LONG_MAX long queries continue outside the concurrency limit.
"""

QUERY_READER_WAIT_S = 1.0
"""How long a query may wait for its client to read rows, in total. Beyond that, it is ended if others
wait."""

QUERY_STREAMED_S_MAX = 3_600.0
"""The longest time to which streaming can extend a query's timeout.

The timeout restarts whenever the client accepts rows, unless the query has set its own timeout.
"""

QUERY_SCANNED_MAX = 100_000
"""The most documents that a statement may scan for lack of an index. Such a scan takes about a second."""

WORKER_START_TIMEOUT_S = 60.0
"""How long a new worker may take to become ready. This time does not count as a query's time."""

ReadPage = Callable[[Wanted], Awaitable[Page]]
TakeRows = Callable[[bytes], Awaitable[None]]
"""Receives rows, one JSON value a line. The query waits for it."""

AllTables = Callable[[], list[Table]]
"""Returns all of a client's tables, for a request that has only those that its statement names."""

_LONG_NICENESS = 10


class _Worker(NamedTuple):
    process: asyncio.subprocess.Process
    start_deadline_s: float | None = None
    """None once the process has said that it is ready."""


@dataclass(eq=False)
class _Running:
    """A running query, and how long it has waited for its client to read rows."""

    timeout_s: float
    deadline: asyncio.Timeout = field(default_factory=lambda: asyncio.timeout(None))
    process: asyncio.subprocess.Process | None = None
    began_s: float = 0.0
    waited_s: float = 0.0
    waits_since_s: float | None = None
    is_long: bool = False
    """Whether the query has freed its slot for another query, and keeps running without one."""

    gave_way: str = ""
    """Why the query was cancelled to make room for other queries; empty if it was not."""

    missing_indexes: list[str] = field(default_factory=list)
    """CREATE INDEX statements for the indexes that the query lacks."""

    @property
    def has_more_time(self) -> bool:
        return self.timeout_s > limits.QUERY_TIMEOUT_S

    def waited_until(self, now_s: float) -> float:
        return self.waited_s + (0.0 if self.waits_since_s is None else now_s - self.waits_since_s)

    def restart_timeout(self, now_s: float) -> None:
        if not self.gave_way and not self.deadline.expired():
            next_s = min(now_s + limits.QUERY_TIMEOUT_S, self.began_s + QUERY_STREAMED_S_MAX)
            self.deadline.reschedule(max(next_s, self.began_s + self.timeout_s))

    def give_way(self, now_s: float, reason: str) -> None:
        self.gave_way = reason
        self.deadline.reschedule(now_s)


@dataclass(eq=False)
class QueryWorkers:
    """Worker processes for queries, started on demand. `close` ends them.

    The number of concurrent queries is limited. To free a slot for a waiting query, a query whose client
    reads slowly is cancelled. Failing that, a long-running query gives up its slot and continues at a lower
    priority; the number of such queries is limited, too. Queries with a raised timeout are cancelled last.
    Cheap statements need neither a process nor a slot.
    """

    allowed: QueryLimits = field(default_factory=QueryLimits)
    statistics: QueryStatistics = field(default_factory=QueryStatistics, init=False)
    in_node: InNode = field(default_factory=InNode, init=False)
    _slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(limits.QUERIES_MAX), init=False
    )
    _queue: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _idle: list[_Worker] = field(default_factory=list, init=False)
    _running: list[_Running] = field(default_factory=list, init=False)

    def limited(self, ask: StatementRequest) -> StatementRequest:
        """Add the limit on scans to a request."""
        return replace(ask, scanned_max=QUERY_SCANNED_MAX, refuses_scans=self.allowed.is_strict)

    async def run(
        self, ask: StatementRequest, read_page: ReadPage, take: TakeRows, all_tables: AllTables | None = None
    ) -> Answer:
        """Run a statement, and pass its rows to `take`, except the last ones, which are in the answer.

        Time in `take` counts towards the query's timeout. The answer has the changes that the statement
        makes. Raises Problem (overloaded, query-invalid, query-too-large), and what `read_page` and `take`
        raise.
        """
        found = await self._in_worker(ask, read_page, take)
        is_unplanned = isinstance(found, Refusal) and found.is_unplanned
        # An error may suggest any table.
        if is_unplanned and all_tables is not None and len(tables := all_tables()) > len(ask.tables):
            found = await self._in_worker(replace(ask, tables=tables), read_page, take)
        return accepted(found)

    async def _in_worker(
        self, ask: StatementRequest, read_page: ReadPage, take: TakeRows
    ) -> Answer | Refusal:
        await self._begin()
        running = _Running(self.allowed.timeout_s(ask))
        try:
            found = await self._answer(running, ask, read_page, take)
        finally:
            if not running.is_long:
                self._slots.release()
        if isinstance(found, Answer) and found.cheap_names is not None:
            self.in_node.plans.admit(ask, found.cheap_names)
        return found

    async def note(self, message: Lacks | Rows | Read, ask: StatementRequest, take: TakeRows) -> None:
        """Pass on the rows or statistics of a running statement."""
        if isinstance(message, Rows):
            await take(message.lines)
        elif isinstance(message, Read) and ask.ledger_id:
            self.statistics.add(ask.ledger_id, message.observed)

    async def _begin(self) -> None:
        """Wait for a slot to run a query, demoting or cancelling long or slow queries if needed.

        Raises Problem (overloaded).
        """
        now_s = asyncio.get_running_loop().time
        with suppress(TimeoutError):
            # Only the first in the queue makes room, or another query could take the turn it has freed.
            async with asyncio.timeout(limits.QUERY_SLOT_TIMEOUT_S), self._queue:
                while True:
                    makes_room = self._slots.locked() and self._make_room(now_s())
                    with suppress(TimeoutError):
                        # A query that gives way may take a while to end; end no other one for the same turn.
                        async with asyncio.timeout(None if makes_room else QUERY_READER_WAIT_S):
                            await self._slots.acquire()
                            return
        raise Problem("overloaded", f"{limits.QUERIES_MAX} queries are running already")

    def _make_room(self, now_s: float) -> bool:
        """Try to free a worker slot for a waiting query; return whether a slot is free or soon will be.

        Cancels a query whose client reads too slowly. Otherwise, a long query gives up its slot and continues
        at a lower CPU priority. If too many long queries are running, one is cancelled.
        """
        running = [each for each in self._running if not each.deadline.expired() and not each.gave_way]
        ordinary = [each for each in running if not each.has_more_time]
        slowest = max(ordinary, key=lambda each: each.waited_until(now_s), default=None)
        if slowest is not None and slowest.waited_until(now_s) >= QUERY_READER_WAIT_S:
            slowest.give_way(
                now_s,
                "other queries wait, and this client reads its rows slowly: read faster, or page the "
                "query with ORDER BY, LIMIT and OFFSET",
            )
            return not slowest.is_long
        by_age = sorted(running, key=lambda each: each.began_s)
        oldest = next((each for each in by_age if not each.is_long), None)
        if oldest is None or oldest.process is None or oldest.began_s > now_s - QUERY_LONG_S:
            return False
        if sum(each.is_long for each in running) >= QUERIES_LONG_MAX:
            old = [each for each in by_age if each.began_s <= now_s - QUERY_LONG_S]
            # Among those that have asked for more time, the newest loses the least work.
            ended = next((each for each in old if not each.has_more_time), old[-1])
            ended.give_way(now_s, "too many long queries are running: narrow this one, or retry it later")
            if not ended.is_long:
                return True
        oldest.is_long = True
        self._slots.release()
        with suppress(ProcessLookupError):
            os.setpriority(os.PRIO_PROCESS, oldest.process.pid, _LONG_NICENESS)
        return True

    async def _take_worker(self) -> _Worker:
        """An idle worker, or a new one. An idle one may have been killed, for example to free memory."""
        while self._idle:
            worker = self._idle.pop()
            if worker.process.returncode is None:
                return worker
            await end_async(worker.process)
        process = await start_async("node.query.worker", str(limits.QUERY_MEMORY_SIZE_BYTES_MAX))
        return _Worker(process, asyncio.get_running_loop().time() + WORKER_START_TIMEOUT_S)

    async def _ready_process(self) -> asyncio.subprocess.Process:
        """Take a worker, and wait until it has started. Raises Problem (overloaded)."""
        worker = await self._take_worker()
        if worker.start_deadline_s is None:
            return worker.process
        try:
            async with asyncio.timeout_at(worker.start_deadline_s):
                await receive_async(cast("asyncio.StreamReader", worker.process.stdout))
        except asyncio.CancelledError:
            # Keep it, behind the ready workers. Otherwise impatient clients would prevent every start.
            self._idle.insert(0, worker)
            raise
        except TimeoutError:
            failure = f"did not start within {WORKER_START_TIMEOUT_S:g} s"
        except asyncio.IncompleteReadError:
            failure = "ended while it was starting"
        else:
            return worker.process
        await end_async(worker.process)
        raise Problem("overloaded", f"the statement was not run, because its process {failure}")

    async def _answer(
        self, running: _Running, ask: StatementRequest, read_page: ReadPage, take: TakeRows
    ) -> Answer | Refusal:
        process = running.process = await self._ready_process()
        is_idle = False
        is_extended = ask.rows_max is None and ask.size_bytes_max is None and not ask.timeout_s

        async def take_in_time(lines: bytes) -> None:
            now_s = asyncio.get_running_loop().time
            running.waits_since_s = now_s()
            await take(lines)
            running.waited_s, running.waits_since_s = running.waited_until(now_s()), None
            if is_extended:
                running.restart_timeout(now_s())

        try:
            async with running.deadline:
                running.began_s = asyncio.get_running_loop().time()
                running.deadline.reschedule(running.began_s + running.timeout_s)
                self._running.append(running)
                try:
                    found = await self._exchange_messages(running, process, ask, read_page, take_in_time)
                finally:
                    self._running.remove(running)
            is_idle = isinstance(found, Answer) or found.kind != "query-too-large" or found.rule == PAGE_RULE
        except TimeoutError:
            if running.gave_way:
                raise Problem("overloaded", running.gave_way) from None
            ways_out = " or ".join(["narrow it", *running.missing_indexes])
            took = f"{running.timeout_s:g} s"
            if is_extended and not running.has_more_time:
                took += f" for its next rows, or {QUERY_STREAMED_S_MAX:g} s in all"
            detail = f"the query took longer than {took}: {ways_out}{self.allowed.advice(ask)}"
            sqlstate = UNSET if ask.postgres is None else QUERY_CANCELED
            raise Problem("query-too-large", detail, sqlstate=sqlstate) from None
        except (asyncio.IncompleteReadError, ConnectionError):
            raise Problem(
                "query-too-large", "the query's process has ended, perhaps because it ran out of memory"
            ) from None
        finally:
            # Reuse the process only after an answer, else it may still be busy. Its lower priority could not
            # be raised again.
            if is_idle and not running.is_long:
                self._idle.append(_Worker(process))
            else:
                await end_async(process)
        return found

    async def _exchange_messages(
        self,
        running: _Running,
        process: asyncio.subprocess.Process,
        ask: StatementRequest,
        read_page: ReadPage,
        take: TakeRows,
    ) -> Answer | Refusal:
        requests, answers = process.stdin, process.stdout
        if requests is None or answers is None:
            raise TypeError("the process has no pipes")
        message: StatementRequest | Given = ask
        while True:
            # No drain: a worker that reads ahead sends rows before it takes the pages, and would block.
            requests.write(framed(message))
            while isinstance(found := decode_answer(await receive_async(answers)), (Lacks, Rows, Read)):
                if isinstance(found, Lacks):
                    running.missing_indexes = found.indexes
                await self.note(found, ask, take)
            if not isinstance(found, Wants):
                return found
            message = await _read_pages(found, read_page)

    async def close(self) -> None:
        while self._idle:
            await end_async(self._idle.pop().process)


def accepted(found: Answer | Refusal) -> Answer:
    """Raise Problem for a refusal."""
    if isinstance(found, Answer):
        return found
    raise Problem(
        found.kind,
        found.message,
        field=found.field,
        rule=found.rule,
        sqlstate=found.sqlstate,
        position=found.position,
        table=found.table,
        constraint=found.constraint,
        duplicate=found.duplicate,
    )


async def _read_pages(wants: Wants, read_page: ReadPage) -> Given:
    """Read the pages that a worker requests, until their total exceeds QUERY_PAGE_SIZE_BYTES."""
    pages: list[Page] = []
    size_bytes = 0
    for wanted in wants.pages:
        pages.append(await read_page(wanted))
        size_bytes += pages[-1].size_bytes
        if size_bytes > limits.QUERY_PAGE_SIZE_BYTES:
            break
    return Given(pages)
