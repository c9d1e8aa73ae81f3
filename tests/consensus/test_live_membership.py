"""Membership on real replicas and real sockets: joining, leaving, replacing, and disks that are lost."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from consensus.config import Timing
from consensus.errors import ConsensusError, LeftBehind, NotLeader, OutcomeUnknown
from consensus.membership import Membership, MembershipRefused
from consensus.raft.recovery import make_only_voter, members_of
from consensus.replica import Replica
from tests.consensus.cluster import DEADLINE_S, Cluster
from tests.consensus.rocks import RocksStore
from tests.waiting import eventually_async

pytestmark = pytest.mark.system

TIMING = Timing(
    heartbeat_s=0.05, election_s_min=0.4, election_s_max=0.8, leader_fallback_s=0.8, start_wait_s=0.2
)
"""For tests in which a leader falls silent while its process runs."""

PASSING = ("change-in-progress", "not-ready", "not-caught-up", "quorum-at-risk")


async def leading(cluster: Cluster) -> Replica:
    """The newest leader, whether or not those who wait to be added have heard of it."""
    await eventually_async(
        lambda: any(each.is_leader for each in cluster.replicas.values()), "there is a leader"
    )
    return max(
        (each for each in cluster.replicas.values() if each.is_leader), key=lambda each: each.status().term
    )


async def on_leader(
    cluster: Cluster, change: Callable[[Replica], Coroutine[Any, Any, None]], *, done: str = "member-exists"
) -> None:
    """Makes a change on whoever leads, again and again until it is made; `done` says that it was before."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                await change(await leading(cluster))
            except (NotLeader, OutcomeUnknown):
                await asyncio.sleep(0.01)
            except MembershipRefused as refused:
                if refused.reason == done:
                    return
                if refused.reason not in PASSING:
                    raise
                await asyncio.sleep(0.01)
            else:
                return


async def write(cluster: Cluster, payload: bytes) -> None:
    """Until it is acknowledged."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                await (await leading(cluster)).propose(payload)
            except ConsensusError:
                await asyncio.sleep(0.01)
            else:
                return


def payloads(cluster: Cluster, node_id: str) -> set[bytes]:
    return {payload for _, payload in cluster.machines[node_id].applied}


async def join(cluster: Cluster, node_id: str, contact: str = "n0") -> None:
    await cluster.start(node_id, contact=contact)
    await on_leader(cluster, lambda leader: leader.add_learner(cluster.member(node_id)))
    await on_leader(cluster, lambda leader: leader.promote(node_id))


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_a_server_joins_catches_up_and_votes(tmp_path: Path, secured: bool) -> None:
    async with Cluster(tmp_path, size=1, joining=2, secured=secured) as cluster:
        heard: list[Membership] = []
        (await cluster.leader()).on_membership(heard.append)
        await write(cluster, b"before")
        for node_id in ("n1", "n2"):
            await join(cluster, node_id)
            await eventually_async(
                lambda n=node_id: b"before" in payloads(cluster, n), "it has what was written before"
            )
        assert {each.id for each in heard[-1].voters} == {"n0", "n1", "n2"}
        # They carry the cluster without the one that began it.
        await cluster.stop("n0")
        await write(cluster, b"after")
        assert cluster.fatal == []


async def test_every_member_is_replaced_under_load_and_nothing_is_lost(tmp_path: Path) -> None:
    """The leader too: it hands over, and whoever is removed hears of it and stops asking for votes."""
    async with Cluster(tmp_path, joining=3) as cluster:
        written: set[bytes] = set()
        stopped = False

        async def load() -> None:
            while not stopped:
                payload = b"%d" % len(written)
                await write(cluster, payload)
                written.add(payload)

        loading = asyncio.create_task(load())
        for old, new in (("n0", "n3"), ("n1", "n4"), ("n2", "n5")):
            await join(cluster, new, contact=old)
            await on_leader(cluster, lambda leader: leader.remove(old), done="member-unknown")  # noqa: B023
            await eventually_async(
                lambda n=old: cluster.replicas[n].membership_committed, "it knows that it is out"
            )
            assert cluster.replicas[old].membership.get(old) is None
            await cluster.stop(old)
        stopped = True
        await loading
        leader = await leading(cluster)
        assert leader.membership.retired == ("n0", "n1", "n2")
        with pytest.raises(MembershipRefused) as refused:
            await leader.add_learner(cluster.member("n0"))
        assert refused.value.reason == "member-retired"
        await eventually_async(
            lambda: all(written <= payloads(cluster, each) for each in ("n3", "n4", "n5")), "all have all"
        )
        assert cluster.fatal == []


async def test_a_lost_disk_comes_back_by_itself(tmp_path: Path) -> None:
    async with Cluster(tmp_path) as cluster:
        await write(cluster, b"first")
        for node_id in ("n1", "n0", "n2"):  # One of them leads.
            former = cluster.replicas[node_id].membership[node_id].incarnation
            await cluster.lose_disk(node_id)

            def is_back(node_id: str = node_id, former: bytes = former) -> bool:
                known = [each.membership.get(node_id) for each in cluster.replicas.values()]
                return all(
                    each is not None and each.voter and each.incarnation not in (b"", former)
                    for each in known
                )

            await eventually_async(is_back, f"{node_id} votes again, with another disk")
            await write(cluster, node_id.encode())
        await eventually_async(
            lambda: all(
                payloads(cluster, each) == {b"first", b"n0", b"n1", b"n2"} for each in cluster.machines
            ),
            "all have all",
        )
        assert cluster.fatal == []


async def test_two_lost_disks_of_three_do_not_make_a_new_cluster(tmp_path: Path) -> None:
    """Whoever still has the log does not vote for those who have none, and they cannot do without it."""
    async with Cluster(tmp_path, timing=TIMING) as cluster:
        await write(cluster, b"acknowledged")
        for node_id in ("n0", "n1", "n2"):
            await cluster.stop(node_id)
        for node_id in ("n0", "n1"):
            await cluster.lose_disk(node_id)
        survivor = await cluster.start("n2")
        await eventually_async(lambda: all(each.connected for each in survivor.status().members), "they meet")
        await asyncio.sleep(2 * TIMING.election_s_max)  # In which they would have elected one.
        assert [each.is_leader for each in cluster.replicas.values()] == [False] * 3
        assert payloads(cluster, "n0") == payloads(cluster, "n1") == set()
        assert cluster.fatal == []


async def test_a_member_that_was_away_lets_in_who_was_added_meanwhile(tmp_path: Path) -> None:
    """n2 knows n0 and n1 only; the leader is n3, which it has to let in before it can hear of it."""
    async with Cluster(tmp_path, joining=1) as cluster:
        await write(cluster, b"first")
        await cluster.stop("n2")
        await join(cluster, "n3")
        await on_leader(cluster, lambda leader: leader.remove("n0"), done="member-unknown")
        await cluster.stop("n0")
        leader = await leading(cluster)
        if leader is not cluster.replicas["n3"]:
            await leader.transfer_leadership("n3")
        await cluster.start("n2")
        await eventually_async(
            lambda: cluster.replicas["n2"].membership.get("n3") is not None, "n2 has caught up"
        )
        await cluster.stop("n1")
        await write(cluster, b"last")
        assert payloads(cluster, "n3") == {b"first", b"last"}


async def test_a_cluster_made_by_recovery_leaves_a_running_one_alone(tmp_path: Path) -> None:
    """An operator recovers n2 although the others serve; both clusters go on, each by itself."""
    async with Cluster(tmp_path, joining=1) as cluster:
        await write(cluster, b"before")
        await eventually_async(lambda: b"before" in payloads(cluster, "n2"), "n2 has it, too")
        await cluster.stop("n2")
        for number in range(20):
            await write(cluster, b"since%d" % number)
        await join(cluster, "n3")  # The others have a newer membership than n2 now.
        store = RocksStore(tmp_path / "n2")
        make_only_voter(store, cluster.member("n2"), b"recovered")
        assert set(members_of(store).retired) == {"n0", "n1"}
        store.close()
        n2 = await cluster.start("n2")
        await eventually_async(lambda: b"recovered" in payloads(cluster, "n2"), "n2 serves alone")
        others = [cluster.replicas[each] for each in ("n0", "n1", "n3")]
        await eventually_async(lambda: n2.counters.connections_refused, "n2 has refused a former member")
        await eventually_async(
            lambda: n2.is_leader and any(each.is_leader for each in others), "both have a leader"
        )
        assert cluster.fatal == []
        assert payloads(cluster, "n2") == {b"before", b"recovered"}
        assert not any(b"recovered" in payloads(cluster, each) for each in ("n0", "n1", "n3"))


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_members_that_a_recovery_gave_up_stop_when_they_return(tmp_path: Path, secured: bool) -> None:
    """Together they are a majority, and would continue the old cluster beside the new one."""
    async with Cluster(tmp_path, secured=secured) as cluster:
        await write(cluster, b"before")
        await eventually_async(lambda: b"before" in payloads(cluster, "n2"), "n2 has it, too")
        for node_id in ("n0", "n1", "n2"):
            await cluster.stop(node_id)
        store = RocksStore(tmp_path / "n2")
        make_only_voter(store, cluster.member("n2"), b"recovered")
        assert set(members_of(store).retired) == {"n0", "n1"}
        store.close()
        await cluster.start("n2")
        await eventually_async(lambda: b"recovered" in payloads(cluster, "n2"), "n2 serves alone")
        for node_id in ("n0", "n1"):
            await cluster.start(node_id)
        await eventually_async(lambda: len(cluster.fatal) == 2, "both have stopped")
        assert {node_id for node_id, _ in cluster.fatal} == {"n0", "n1"}
        assert all(isinstance(error, LeftBehind) for _, error in cluster.fatal)
        await write(cluster, b"after")
        assert payloads(cluster, "n2") == {b"before", b"recovered", b"after"}


async def test_a_member_cannot_stop_others_by_claiming_a_recovery(tmp_path: Path) -> None:
    async with Cluster(tmp_path, secured=True) as cluster:
        await write(cluster, b"before")
        await eventually_async(lambda: b"before" in payloads(cluster, "n2"), "n2 has it, too")
        for node_id in ("n0", "n1", "n2"):
            await cluster.stop(node_id)
        store = RocksStore(tmp_path / "n2")
        make_only_voter(store, cluster.member("n2"), b"claimed")
        store.close()
        cluster.secrets["n2"] = "guessed"
        n2 = await cluster.start("n2")
        await eventually_async(lambda: b"claimed" in payloads(cluster, "n2"), "n2 turns the others away")
        others = [await cluster.start(node_id) for node_id in ("n0", "n1")]
        await eventually_async(lambda: n2.counters.connections_refused > 3, "n2 has told both")
        await eventually_async(lambda: any(each.is_leader for each in others), "the others have a leader")
        assert cluster.fatal == []


async def test_a_removed_member_is_refused_and_disturbs_nobody(tmp_path: Path) -> None:
    async with Cluster(tmp_path) as cluster:
        leader = await cluster.leader()
        gone = next(each for each in ("n0", "n1", "n2") if each != leader.leader_id)
        await cluster.stop(gone)
        await on_leader(cluster, lambda each: each.remove(gone))
        leader = await leading(cluster)
        term = leader.status().term
        await cluster.start(gone)
        await eventually_async(lambda: leader.counters.connections_refused > 2, "it is refused")
        assert (leader.is_leader, leader.status().term) == (True, term)
        assert [each.id for each in leader.status().members] == sorted({"n0", "n1", "n2"} - {gone})


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("keeps_disk", [False, True], ids=["empty", "away"])
async def test_a_member_comes_back_although_all_it_knows_were_replaced(
    tmp_path: Path, keeps_disk: bool, secured: bool
) -> None:
    """n0 is away, or loses its disk, and knows n1 and n2 only; n3 and n4 have their places."""
    async with Cluster(tmp_path, joining=2, secured=secured) as cluster:
        await write(cluster, b"before")
        await eventually_async(lambda: b"before" in payloads(cluster, "n0"), "n0 has it")
        await cluster.stop("n0")
        for old, new in (("n1", "n3"), ("n2", "n4")):
            await join(cluster, new, contact=old)
            await on_leader(cluster, lambda leader: leader.remove(old), done="member-unknown")  # noqa: B023
            await eventually_async(lambda: not cluster.replicas[old].is_leader, f"{old} has handed over")  # noqa: B023
            await cluster.stop(old)
        await write(cluster, b"after")
        await (cluster.start("n0") if keeps_disk else cluster.lose_disk("n0"))
        await eventually_async(lambda: {b"before", b"after"} <= payloads(cluster, "n0"), "n0 has everything")

        def votes() -> bool:
            return all(each.membership.voter_ids == {"n0", "n3", "n4"} for each in cluster.replicas.values())

        await eventually_async(votes, "n0 votes again")
        # Its vote counts: without one of the others it is needed.
        await cluster.stop("n3")
        await write(cluster, b"with the vote of n0")
        assert cluster.fatal == []
