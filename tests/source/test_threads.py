"""A cancelled source closes no connection that a thread still uses."""

import asyncio
from threading import Event

import pytest

from stele.source.database import in_thread
from stele.source.differences import Differences

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 1e8) SELECT max(i) FROM n"


async def test_a_task_that_is_cancelled_twice_outlasts_its_thread():
    started, interrupted, may_end = Event(), asyncio.Event(), Event()
    task = asyncio.create_task(in_thread(lambda: started.set() or may_end.wait(10), interrupted.set))
    await asyncio.to_thread(started.wait, 10)
    for _ in range(2):
        interrupted.clear()
        task.cancel()
        await asyncio.wait_for(interrupted.wait(), 5)
        assert not task.done()
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_cancelling_ends_the_search_for_differences(monkeypatch):
    started, outcomes = Event(), []

    def pair(differences, _):
        started.set()
        try:
            differences._database.execute(ENDLESS)
        except Exception as error:
            outcomes.append(error.sqlite_errorname)

    monkeypatch.setattr(Differences, "_pair", pair)
    with Differences() as differences:
        task = asyncio.create_task(differences.find(None, {}))
        await asyncio.to_thread(started.wait, 10)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert outcomes == ["SQLITE_INTERRUPT"]
