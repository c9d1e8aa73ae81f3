"""A leader gives way if its disk hangs or is slow, but only to a member that does better."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from consensus import sync_watch
from consensus.config import Role
from consensus.errors import NotLeader, OutcomeUnknown, ReadFailed
from consensus.raft.messages import AppendResponse
from consensus.sync_watch import SLOW_SYNCS_MIN, SyncWatch
from tests.consensus.cluster import DEADLINE_S, Cluster
from tests.consensus.cores import Bench, Outcome
from tests.consensus.rocks import RocksStore
from tests.consensus.test_driver import LARGE
from tests.waiting import eventually_async


@pytest.fixture(autouse=True)
def stalls_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sync_watch, "STALLED_S", 0.2)


@contextmanager
def hanging(store: RocksStore) -> Iterator[None]:
    """Syncs on the thread hang. The event loop is shared with the test."""
    free, sync = threading.Event(), store.sync

    def hang() -> None:
        if threading.current_thread().name.startswith("sync"):
            assert free.wait(DEADLINE_S)
        sync()

    store.sync = hang
    try:
        yield
    finally:
        free.set()


async def test_a_hung_leader_names_its_successor_and_follows_it_later(tmp_path: Path) -> None:
    async with Cluster(tmp_path) as cluster:
        old = await cluster.leader()
        old_id, told = old.leader_id, []
        await old.propose(b"before")
        old.on_leadership(told.append)
        with hanging(cluster.stores[old_id]):
            write = old.propose(LARGE)
            await eventually_async(lambda: old.is_disk_stalled, "the disk has stalled")
            read = asyncio.ensure_future(old.read_barrier())
            assert old.is_leader
            for each in cluster.others(old):
                each.peer_lost(old_id)  # Instead of their long election timeout.
            with pytest.raises(OutcomeUnknown):
                await write
            with pytest.raises(ReadFailed):
                await read
            new = await cluster.leader()
            with pytest.raises(NotLeader) as refused:
                old.propose(b"refused")
            assert refused.value.leader_id == old.status().leader_id == new.leader_id != old_id
            assert old.status().role is Role.FOLLOWER
            await new.propose(b"after")
        index = new.status().applied_index
        await eventually_async(lambda: old.status().applied_index >= index, "it catches up")
        assert (told, cluster.fatal) == ([False], [])
        assert await new.transfer_leadership(old_id) == old_id
        await old.propose(b"again")


@pytest.mark.parametrize("size", [1, 3])
async def test_a_long_sync_fails_nothing_while_no_other_member_leads(tmp_path: Path, size: int) -> None:
    async with Cluster(tmp_path, size) as cluster:
        leader = await cluster.leader()
        with hanging(cluster.stores[leader.leader_id]):
            write = leader.propose(LARGE)
            await eventually_async(lambda: leader.is_disk_stalled, "the disk has stalled")
        await write
        assert (leader.is_leader, leader.is_disk_stalled, cluster.fatal) == (True, False, [])


class Watched:
    """The syncs of a leader, in virtual time."""

    def __init__(self, path: Path) -> None:
        self.bench, self.now_s, self.times_s = Bench(path), 0.0, []
        self.bench.elect()
        self.state = self.bench.core.state
        self.index = self.bench.core.propose(b"x", Outcome())
        self.state.clock = lambda: self.now_s
        self.watch = SyncWatch(self.state, self.times_s.append)

    def sync(self, took_s: float, answers_s: dict[str, float], behind: int = 0) -> None:
        self.now_s = 0.0
        self.watch.began()
        for peer_id, after_s in answers_s.items():
            self.now_s = after_s
            self.watch.answered(peer_id, AppendResponse(self.state.term, True, self.index - behind, 0, 0, 0))
        self.watch.ended(took_s)


@pytest.mark.parametrize(
    ("took_s", "answers_s", "behind", "faster"),
    [
        (0.4, {"n2": 0.01, "n1": 0.02}, 0, ["n2", "n1"]),
        (0.4, {"n2": 0.01, "n1": 0.02}, 1, []),
        (0.4, {"n1": 0.2, "n2": 0.3}, 0, []),
        (0.4, {"n1": 0.01}, 0, []),
        (0.05, {"n1": 0.001, "n2": 0.001}, 0, []),
    ],
)
def test_a_disk_is_slow_only_while_a_majority_is_much_faster(
    tmp_path: Path, took_s: float, answers_s: dict[str, float], behind: int, faster: list[str]
) -> None:
    leader = Watched(tmp_path)
    for _ in range(SLOW_SYNCS_MIN):
        assert leader.watch.faster_ids == []
        leader.sync(took_s, answers_s, behind)
    assert leader.watch.faster_ids == faster
    assert leader.times_s == [took_s] * SLOW_SYNCS_MIN
    leader.sync(0.001, {})
    assert leader.watch.faster_ids == []


def test_a_pause_of_the_process_is_no_stall(tmp_path: Path) -> None:
    leader = Watched(tmp_path)
    leader.watch.began()
    leader.now_s += 3600
    leader.watch.tick()
    assert not leader.watch.is_stalled
