"""Pages and strong reads of many clients at once."""

from __future__ import annotations

import asyncio
import time
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest

from consensus.errors import NotLeader, ReadFailed
from node.ledger.reads import Reads


async def test_much_goes_in_between_two_long_pieces_of_work() -> None:
    nothing: Any = None
    reads, pieces = Reads(nothing, nothing, nothing), 0

    async def read_page() -> None:
        nonlocal pieces
        async with reads.slice():
            pieces += 1
            time.sleep(0.02)  # noqa: ASYNC251 - as a page does that is read from the disk

    await read_page()
    pages = [asyncio.create_task(read_page()) for _ in range(10)]
    for _ in range(15):
        await asyncio.sleep(0)
    assert pieces == 1
    await asyncio.gather(*pages)


async def test_many_iterations_lie_between_short_slices_that_ask_for_them(monkeypatch):
    reads, rounds, begun = Reads(None, None, None), 0, []
    monkeypatch.setattr("node.ledger.reads.time", SimpleNamespace(perf_counter=count(0, 0.0005).__next__))

    async def run():
        async with reads.slice(20):
            begun.append(rounds)

    runs = asyncio.gather(*[run() for _ in range(4)])
    while not runs.done():
        rounds += 1
        await asyncio.sleep(0)
    assert begun[2] - begun[1] >= 10


@pytest.mark.virtual_time
async def test_a_slice_waits_only_while_another_has_or_awaits_its_turn():
    reads = Reads(None, None, None)

    async def read_page():
        async with reads.slice():
            pass

    with pytest.raises(StopIteration):
        read_page().send(None)
    cancelled, waiting = [asyncio.create_task(read_page()) for _ in range(2)]
    await asyncio.sleep(0)
    cancelled.cancel()
    while not waiting.done():
        assert reads.is_slicing
        await asyncio.sleep(0)
    await asyncio.sleep(1)
    assert not reads.is_slicing


class Leader:
    """A replica whose read barriers the test completes."""

    is_leader, is_confirmed = True, False

    def __init__(self):
        self.barriers = asyncio.Queue()

    async def read_barrier(self):
        barrier = asyncio.get_running_loop().create_future()
        self.barriers.put_nowait(barrier)
        await barrier


def test_a_confirmed_leader_needs_no_barrier():
    leader = Leader()
    leader.is_confirmed = True
    with pytest.raises(StopIteration):
        Reads(leader, None, None).strong().send(None)


@pytest.mark.virtual_time
async def test_reads_share_only_a_barrier_that_begins_after_them():
    reads = Reads(leader := Leader(), None, None)
    cancelled, *early = [asyncio.create_task(reads.strong()) for _ in range(3)]
    first = await leader.barriers.get()
    late = [asyncio.create_task(reads.strong()) for _ in range(2)]
    second = await leader.barriers.get()
    cancelled.cancel()
    first.set_result(None)
    await asyncio.gather(*early)
    second.set_exception(NotLeader("n1"))
    assert [type(each) for each in await asyncio.gather(*late, return_exceptions=True)] == [NotLeader] * 2


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_all_reads_fail_if_their_barrier_is_not_passed(is_cancelled):
    reads = Reads(leader := Leader(), None, None)
    waiting = asyncio.gather(reads.strong(), reads.strong(), return_exceptions=True)
    barrier = await leader.barriers.get()
    if is_cancelled:
        barrier.cancel()
    assert [type(each) for each in await waiting] == [ReadFailed] * 2
