"""Evaluate a query in a thread while its proof arrives, in bounded memory."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import islice
from typing import Any

from stele.client.proofs.index_ranges import ProvedRanges
from stele.client.queries.evaluation import result_row
from stele.complete.parts import Entry, entries_of
from stele.complete.trial import StreamedTrial, Trial

ROWS_AT_ONCE = 256
"""Rows per batch when streaming. A query over more rows runs in a thread, off the event loop."""


async def stream(
    trial: Trial, proof: ProvedRanges, take: Callable[[list[Any]], Awaitable[None]], *, typed: bool
) -> list[str]:
    """Evaluate a query while its proof arrives, and pass batches of result rows to `take`.

    Returns the query's warnings. Raises QueryError, and the errors of reading and verifying the proof.
    """
    loop = asyncio.get_running_loop()
    # The thread has one message at a time: a future for more entries, or None when it has rows or an error.
    messages: asyncio.Queue[Future[list[Entry]] | None] = asyncio.Queue(1)
    waiting: Future[list[Entry]] = Future()
    is_wanted = True

    def entries() -> Iterator[Entry]:
        nonlocal waiting
        while True:
            waiting = Future()
            if not is_wanted:
                raise InterruptedError("the query was cancelled")
            loop.call_soon_threadsafe(messages.put_nowait, waiting)
            if not (found := waiting.result()):
                return
            yield from found

    streamed = StreamedTrial(trial, entries())
    rows = (result_row(each, typed=typed) for each in streamed.rows())
    # Not the loop's executor: this thread waits for the network, which may need that one to resolve a name.
    executor = ThreadPoolExecutor(1, "stele query")

    def on_done(_: object) -> None:
        if is_wanted:
            loop.call_soon_threadsafe(messages.put_nowait, None)

    try:
        while True:
            step = executor.submit(lambda: list(islice(rows, ROWS_AT_ONCE)))
            step.add_done_callback(on_done)
            while (asked := await messages.get()) is not None:
                asked.set_result(await _next_entries(proof))
            if not (some := step.result()):
                return streamed.context.warnings
            await take(some)
    finally:
        is_wanted = False
        waiting.cancel()
        executor.shutdown(wait=False)


async def _next_entries(proof: ProvedRanges) -> list[Entry]:
    found: list[Entry] = []
    while len(found) < ROWS_AT_ONCE and (rows := await proof.next_rows()):
        found += entries_of(rows)
    return found
