"""Nodes with the data of different clusters, whose names and certificates are the same."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from consensus import limits
from consensus.errors import ClusterDiffers
from consensus.raft.recovery import make_only_voter
from tests.consensus.cluster import Cluster
from tests.consensus.rocks import RocksStore
from tests.consensus.test_live_membership import TIMING, join, on_leader, payloads, write
from tests.waiting import eventually_async


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_a_node_with_a_cluster_of_its_own_is_not_merged_into_another(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, secured: bool
) -> None:
    async with Cluster(tmp_path, 1, secured=secured, joining=1) as cluster:
        cluster.cluster_id_of = lambda node_id: "".join(
            payload.decode() for _, payload in cluster.machines[node_id].applied[:1]
        )
        first = await cluster.leader()
        await first.propose(b"of n0")
        await cluster.stop("n0")
        first = await cluster.start("n0")  # In a higher term, its log would replace the other one.
        await eventually_async(lambda: first.is_leader, "n0 leads again")
        second = await cluster.start("n1", alone=True)
        await eventually_async(lambda: second.is_leader, "n1 leads its own cluster")
        await second.propose(b"of n1")
        with pytest.raises(ClusterDiffers, match=r"n1 .* of n1.* of n0.* join = true"):
            await first.check_cluster(cluster.member("n1"))
        await on_leader(cluster, lambda _: first.add_learner(cluster.member("n1")))
        await eventually_async(lambda: second.counters.connections_refused > 3, "n1 refuses n0")
        await first.propose(b"later")
        assert (payloads(cluster, "n0"), payloads(cluster, "n1")) == ({b"of n0", b"later"}, {b"of n1"})
        assert cluster.fatal == []
        assert [each[:2] for each in (*first.other_clusters(), *second.other_clusters())] == ["n1", "n0"]
        await cluster.lose_disk("n1")  # Empty, it joins.
        await eventually_async(lambda: payloads(cluster, "n1") == {b"of n0", b"later"}, "n1 has caught up")
        monkeypatch.setattr(limits, "OTHER_CLUSTER_REPORTED_S", 0.1)
        await eventually_async(lambda: not first.other_clusters(), "n0 reports no other cluster")
    errors = [
        each.getMessage().partition(": ")[0] for each in caplog.records if each.levelno == logging.ERROR
    ]
    assert sorted(errors) == [
        "closed a connection from n0",
        f"no link to n1 at 127.0.0.1:{cluster.ports[1]}",
    ]


async def test_a_node_that_founds_a_cluster_while_connected_to_another_leaves_that(tmp_path: Path) -> None:
    async with Cluster(tmp_path, timing=TIMING) as cluster:
        cluster.cluster_id_of = lambda node_id: "" if node_id == "n2" else "first"
        await write(cluster, b"first")
        await eventually_async(lambda: all(payloads(cluster, f"n{i}") for i in range(3)), "all have it")
        for node_id in ("n0", "n1"):
            await cluster.stop(node_id)
            await cluster.start(node_id)
            await cluster.leader()
        await write(cluster, b"second")
        await eventually_async(lambda: b"second" in payloads(cluster, "n2"), "n2 follows")
        cluster.cluster_id_of = lambda node_id: "second" if node_id == "n2" else "first"
        await eventually_async(
            lambda: cluster.replicas["n2"].counters.connections_refused > 3, "n2 refuses the others"
        )
        await write(cluster, b"third")
        assert payloads(cluster, "n2") == {b"first", b"second"}


async def test_a_node_joins_a_recovered_cluster_although_its_past_has_another_id(tmp_path: Path) -> None:
    async with Cluster(tmp_path, 2, joining=1) as cluster:

        def cluster_id(node_id: str) -> str:
            """As if n2 had not applied the recovery before its log names it as a member."""
            applies_past = node_id == "n2" and cluster.replicas["n2"].membership.get("n2") is None
            return "former" if applies_past or b"recovered" not in payloads(cluster, node_id) else "recovered"

        cluster.cluster_id_of = cluster_id
        await write(cluster, b"before")
        await eventually_async(lambda: payloads(cluster, "n0") == payloads(cluster, "n1"), "both have it")
        await cluster.stop("n0")
        await cluster.stop("n1")
        store = RocksStore(tmp_path / "n0")
        make_only_voter(store, cluster.member("n0"), b"recovered")
        store.close()
        await cluster.start("n0")
        await eventually_async(lambda: b"recovered" in payloads(cluster, "n0"), "n0 serves alone")
        await join(cluster, "n2")
        await write(cluster, b"after")
        await eventually_async(
            lambda: payloads(cluster, "n2") == {b"before", b"recovered", b"after"}, "n2 follows"
        )
