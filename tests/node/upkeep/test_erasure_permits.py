"""Voters rewrite their files in turn."""

import asyncio
import random
from functools import partial
from types import SimpleNamespace

import pytest

from node.notices import PermitAnswered, encode_notice
from node.upkeep import erasure_permits
from node.upkeep.erasure_permits import ErasurePermits

pytestmark = pytest.mark.virtual_time


class Voters(dict):
    """Their notices take 10 ms, and some are lost."""

    def __init__(self, count, loss=0.0):
        self.ids, self.loss = frozenset(f"n{number}" for number in range(count)), loss
        self.rewriting, self.most = set(), 0
        for node_id in sorted(self.ids):
            self.start(node_id)

    def start(self, node_id):
        replica = SimpleNamespace(
            membership=SimpleNamespace(voter_ids=self.ids),
            peers_with=lambda revision: self.ids - {node_id},
            notify=partial(self.send, node_id),
        )
        self[node_id] = ErasurePermits(node_id, replica)

    def send(self, source, target, body):
        if target in self and random.random() >= self.loss:
            asyncio.get_running_loop().call_later(0.01, self[target].take, source, body)

    async def rewrite(self, node_id, *seconds):
        for each in seconds:
            async with self[node_id].permit():
                self.rewriting.add(node_id)
                self.most = max(self.most, len(self.rewriting))
                await asyncio.sleep(each)
                self.rewriting.remove(node_id)


@pytest.mark.parametrize(("count", "at_once"), [(1, 1), (2, 1), (3, 1), (4, 1), (5, 2)])
async def test_only_a_minority_rewrites_at_once(count, at_once):
    voters = Voters(count, loss=0.1)
    async with asyncio.timeout(count * 10 * 20):
        await asyncio.gather(*[voters.rewrite(each, *random.choices([0.01, 1, 20], k=10)) for each in voters])
    assert voters.most == at_once


async def test_a_busy_voter_does_not_starve_another():
    voters = Voters(3)
    busy = asyncio.create_task(voters.rewrite("n0", *[10] * 9))
    await asyncio.sleep(25)
    other = asyncio.create_task(voters.rewrite("n2", 0))
    await asyncio.sleep(1)
    assert voters["n2"].awaited_ids() == ["n0"]
    await asyncio.wait_for(other, 5)
    await busy


async def test_a_restarted_voter_does_not_share_the_turn_of_a_waiting_one():
    voters = Voters(3)
    passes = []
    for node_id in ("n1", "n2", "n0"):
        if node_id == "n0":
            voters.start(node_id)
        passes.append(asyncio.create_task(voters.rewrite(node_id, 30)))
        await asyncio.sleep(10)
    await asyncio.gather(*passes)
    assert voters.most == 1


async def test_a_late_answer_to_an_earlier_request_is_no_permit():
    voters = Voters(3)
    await voters.rewrite("n1", 0)  # With the ticket 1.
    busy = asyncio.create_task(voters.rewrite("n0", 30))
    await asyncio.sleep(1)
    waiting = asyncio.create_task(voters.rewrite("n1", 1))
    await asyncio.sleep(1)
    voters["n1"].take("n0", encode_notice(PermitAnswered(1, agrees=True)))
    await asyncio.gather(busy, waiting)
    assert voters.most == 1


async def test_neither_a_silent_voter_nor_a_hanging_pass_blocks_an_erasure(monkeypatch):
    monkeypatch.setattr(erasure_permits, "WAIT_S_MAX", 60)
    voters = Voters(3)
    del voters["n2"]
    hanging = asyncio.create_task(voters.rewrite("n0", 1_000))
    await asyncio.sleep(erasure_permits.SILENCE_S_MAX + 1)
    assert voters.rewriting == {"n0"}
    await asyncio.wait_for(voters.rewrite("n1", 0), 61)
    hanging.cancel()
