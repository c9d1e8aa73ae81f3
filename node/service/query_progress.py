"""Reports how many documents a running query has read."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

from node.query.pages import Page, Wanted
from node.service.query_workers import ReadPage

PROGRESS_INTERVAL_S = 1.0

Report = Callable[[int], Awaitable[None]]
"""Receives the number of documents read so far."""


@asynccontextmanager
async def reporting(read_page: ReadPage, report: Report) -> AsyncIterator[ReadPage]:
    """Yield a wrapper of `read_page` that counts documents, and `report` the count periodically.

    At its end, it raises what `report` has raised.
    """
    count, ended = 0, asyncio.Event()

    async def counted(wanted: Wanted) -> Page:
        nonlocal count
        page = await read_page(wanted)
        count += page.count
        return page

    async def keep_reporting() -> None:
        while not ended.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), PROGRESS_INTERVAL_S)
            if count and not ended.is_set():
                await report(count)

    reporter = asyncio.ensure_future(keep_reporting())
    try:
        yield counted
    finally:
        ended.set()  # A cancellation could interrupt the head of the response.
        await reporter
