"""Readers that wait for an entry."""

from __future__ import annotations

import asyncio
import gc
from unittest.mock import Mock

import pytest

from node.ledger.applied import AnnouncingMachine, News


class _Machine:
    applied_index = 0

    def apply(self, index: int, payload: bytes) -> object:
        self.applied_index = index
        return payload


def _futures() -> int:
    return sum(type(each) is asyncio.Future for each in gc.get_objects())


async def test_readers_that_gave_up_take_no_memory() -> None:
    """A follower without a leader may be asked for months."""
    machine = AnnouncingMachine(_Machine())
    before = _futures()
    for _ in range(100):
        assert not await machine.wait_until(lambda: False, 0.0001)
    assert _futures() < before + 10
    waiting = asyncio.create_task(machine.wait_until(lambda: machine.applied_index == 1, 10))
    await asyncio.sleep(0)
    machine.apply(1, b"")
    assert await waiting


async def test_a_failing_condition_fails_its_waiter_but_not_the_entry() -> None:
    machine = AnnouncingMachine(_Machine())
    waiting = asyncio.create_task(machine.wait_until(Mock(side_effect=[False, KeyError()]), 60))
    await asyncio.sleep(0)
    machine.apply(1, b"")
    machine.apply(2, b"")
    with pytest.raises(KeyError):
        await waiting


@pytest.mark.virtual_time
async def test_a_reader_sleeps_without_entries_and_misses_none_while_it_works() -> None:
    machine = AnnouncingMachine(_Machine())
    news = News(machine, 1)
    readers = [news.reader(3_600), news.reader(3_600)]
    machine.apply(1, b"")
    for idle in readers:
        await asyncio.wait_for(idle(), 2)
    sleeping = [asyncio.ensure_future(idle()) for idle in readers]
    await asyncio.sleep(60)
    assert not any(each.done() for each in sleeping)
    machine.apply(2, b"")
    await asyncio.wait_for(asyncio.gather(*sleeping), 2)
