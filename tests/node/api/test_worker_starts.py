"""The start of a worker process is not part of a query's time."""

import asyncio
import math
import os
from unittest.mock import Mock

import pytest

from node import limits
from node.problems import Problem
from node.query.messages import Answer, StatementRequest, framed
from node.service import query_workers
from stele.common.piped_child import with_size

pytestmark = pytest.mark.virtual_time

SLOW_S = 1.5 * limits.QUERY_TIMEOUT_S
ANSWER = Answer(b"1\n")


class Process:
    """A worker that starts in `start_s`, and then ends or answers each request at once."""

    pid = returncode = None

    def __init__(self, start_s, dies):
        self.stdin, self.stdout = self, asyncio.StreamReader()
        self._started = asyncio.get_running_loop().create_future()
        self._started.add_done_callback(self._die if dies else self._say_ready)
        if start_s < math.inf:
            asyncio.get_running_loop().call_later(start_s, self._started.set_result, None)

    def _die(self, _):
        self.returncode = 1
        self.stdout.feed_eof()

    def _say_ready(self, _):
        self.stdout.feed_data(with_size(b""))

    def write(self, _request):
        self._started.add_done_callback(lambda _: self.stdout.feed_data(framed(ANSWER)))


class Host:
    """A pool of workers. `starts` has the arguments of the next processes; later ones start at once."""

    def __init__(self):
        self.workers = query_workers.QueryWorkers()
        self.starts, self.started, self.ended = [], [], []

    async def start(self, *_):
        self.started.append(Process(*(self.starts.pop(0) if self.starts else (0, False))))
        return self.started[-1]

    async def end(self, process):
        self.ended.append(process)

    async def query(self, timeout_s=None):
        return await self.workers.run(StatementRequest("SELECT 1", [], [], timeout_s=timeout_s), None, None)

    async def give_up_after(self, seconds):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(self.query(), seconds)


@pytest.fixture
async def host(monkeypatch):
    made = Host()
    for name, fake in (("start_async", made.start), ("end_async", made.end), ("os", Mock(os))):
        monkeypatch.setattr(query_workers, name, fake)
    yield made
    await made.workers.close()
    assert sorted(map(id, made.ended)) == sorted(map(id, made.started))


async def test_waiting_queries_do_not_replace_workers_that_are_starting(host):
    host.starts = [(2 * query_workers.QUERY_LONG_S, False)] * 8
    assert await asyncio.gather(*(host.query() for _ in range(8))) == [ANSWER] * 8
    assert (len(host.started), host.ended) == (limits.QUERIES_MAX, [])


@pytest.mark.parametrize("timeout_s", [None, 0.1])
async def test_a_start_does_not_count_towards_the_timeout(host, timeout_s):
    host.starts = [(SLOW_S, False)]
    assert await host.query(timeout_s) == ANSWER


@pytest.mark.parametrize("start", [(math.inf, False), (1, True)], ids=["hangs", "dies"])
async def test_a_failed_start_is_retryable_and_frees_its_slot(host, start):
    host.starts = [start] * limits.QUERIES_MAX
    for _ in range(limits.QUERIES_MAX):
        with pytest.raises(Problem) as refusal:
            await host.query()
        assert (refusal.value.slug, host.ended) == ("overloaded", host.started)
    assert await host.query() == ANSWER


async def test_impatient_clients_do_not_prevent_a_start(host):
    host.starts = [(SLOW_S, False)]
    for _ in range(3):
        await host.give_up_after(0.3 * SLOW_S)
    assert await host.query() == ANSWER
    assert len(host.started) == 1


async def test_impatient_clients_do_not_keep_a_hung_worker(host):
    host.starts = [(math.inf, False)]
    await host.give_up_after(0.6 * query_workers.WORKER_START_TIMEOUT_S)
    with pytest.raises(Problem):
        await host.give_up_after(0.6 * query_workers.WORKER_START_TIMEOUT_S)
    assert host.ended == host.started


@pytest.mark.parametrize(("dies", "count"), [(False, 1), (True, 2)])
async def test_a_query_succeeds_long_after_an_abandoned_start(host, dies, count):
    host.starts = [(2, dies)]
    await host.give_up_after(1)
    await asyncio.sleep(2 * query_workers.WORKER_START_TIMEOUT_S)
    assert await host.query() == ANSWER
    assert len(host.started) == count


async def test_a_ready_worker_is_preferred_and_a_starting_one_is_closed(host):
    host.starts = [(1, False), (math.inf, False)]
    await asyncio.gather(host.query(), host.give_up_after(2))
    assert await host.query() == ANSWER
