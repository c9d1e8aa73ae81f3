"""The queue of queries that wait for a worker process."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from node import limits
from node.query.messages import Answer, StatementRequest
from node.service import query_workers


@pytest.fixture(autouse=True)
def no_processes(monkeypatch):
    for name in ("start_async", "receive_async", "end_async"):
        monkeypatch.setattr(query_workers, name, AsyncMock())
    monkeypatch.setattr(query_workers, "os", Mock())


@pytest.mark.virtual_time
@pytest.mark.parametrize("arrivals", [(0.75, 1.1), (0.1, 0.2), (0.6, 0.9, 1.05)])
async def test_each_waiting_query_gets_the_turn_of_a_long_one(arrivals, monkeypatch):
    begun = []

    async def compute(_running, _process, ask, *_):
        begun.append(ask.parameters[0])
        await asyncio.Event().wait()

    async def arrive(number, at):
        await asyncio.sleep(at * query_workers.QUERY_LONG_S)
        await workers.run(StatementRequest("SELECT ?", [number], []), None, None)

    workers = query_workers.QueryWorkers()
    monkeypatch.setattr(workers, "_exchange_messages", compute)
    times = [0] * limits.QUERIES_MAX + list(arrivals)
    await asyncio.gather(*(arrive(*each) for each in enumerate(times)), return_exceptions=True)
    assert begun == list(range(len(times)))


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("timeouts_s", "ended"),
    [
        ((None, None, None, None), 0),
        ((100, 100, None, 100), 2),
        ((100, None, 100, 100), 1),
        ((0, 0, 0, 0), 3),
    ],
)
async def test_a_short_query_ends_one_that_has_asked_for_time_last(timeouts_s, ended, monkeypatch):
    async def compute(_running, _process, ask, *_):
        await asyncio.sleep(ask.parameters[0])
        return Answer(b"")

    async def arrive(place, timeout_s, takes_s):
        await asyncio.sleep(1.5 * place * query_workers.QUERY_LONG_S)
        return await workers.run(StatementRequest("SELECT ?", [takes_s], [], timeout_s=timeout_s), None, None)

    workers = query_workers.QueryWorkers()
    monkeypatch.setattr(workers, "_exchange_messages", compute)
    long = [arrive(place, each, 25 if each is None else 90) for place, each in enumerate(timeouts_s)]
    outcomes = await asyncio.gather(*long, arrive(len(long), None, 0), return_exceptions=True)
    assert "too many long queries" in outcomes.pop(ended).detail
    assert outcomes == [Answer(b"")] * len(long)
