"""Members that move to another address, and members whose settings do not name them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.consensus.cluster import Cluster
from tests.consensus.test_live_membership import join, leading, payloads, write
from tests.waiting import eventually_async


async def move(cluster: Cluster, *node_ids: str) -> None:
    for node_id in node_ids:
        await cluster.stop(node_id)
        cluster.move(node_id)
    for node_id in node_ids:
        await cluster.start(node_id, contact="n1")


async def restart(cluster: Cluster, node_id: str) -> None:
    """With the present addresses of the members that its settings name."""
    await cluster.stop(node_id)
    await cluster.start(node_id, contact="n1")


async def lead(cluster: Cluster, node_id: str) -> None:
    await cluster.leader()
    leader = await leading(cluster)
    if leader is not cluster.replicas[node_id]:
        await leader.transfer_leadership(node_id)


async def all_know(cluster: Cluster) -> None:
    """Waits until the log has the present address of every member."""

    def recorded() -> bool:
        known = [
            {each.id: each.port for each in replica.membership.members}
            for replica in cluster.replicas.values()
        ]
        return all(ports == {f"n{i}": port for i, port in enumerate(cluster.ports)} for ports in known)

    await eventually_async(recorded, "all have the new addresses")


@pytest.mark.system
@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_a_member_hears_a_leader_that_moved_and_is_not_in_its_settings(
    tmp_path: Path, secured: bool
) -> None:
    async with Cluster(tmp_path, joining=2, secured=secured) as cluster:
        await join(cluster, "n3", contact="n1")
        await move(cluster, "n0")
        for node_id in ("n1", "n2"):
            await restart(cluster, node_id)
        await lead(cluster, "n0")
        await write(cluster, b"moved")
        await eventually_async(lambda: b"moved" in payloads(cluster, "n3"), "n3 hears n0")
        # Neither n0 nor n3 has the other one in its settings.
        await move(cluster, "n3")
        await lead(cluster, "n0")
        await write(cluster, b"both moved")
        await eventually_async(lambda: b"both moved" in payloads(cluster, "n3"), "n3 hears n0 again")
        await join(cluster, "n4", contact="n1")
        await write(cluster, b"joined")
        await eventually_async(lambda: b"joined" in payloads(cluster, "n4"), "n4 hears n0")
        await all_know(cluster)
        assert cluster.fatal == []


async def test_a_member_whose_settings_have_the_former_address_names_them(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with Cluster(tmp_path) as cluster:
        await cluster.leader()
        former = cluster.ports[0]
        await move(cluster, "n0")
        said = f"n0 is at 127.0.0.1:{cluster.ports[0]}, not at 127.0.0.1:{former}: correct its line in peers"
        await eventually_async(lambda: caplog.text.count(said) == 2, "n1 and n2 have said so")


async def test_a_voter_that_moved_is_found_without_a_leader(tmp_path: Path) -> None:
    """The settings of n0 do not name n1, and neither can lead alone."""
    async with Cluster(tmp_path, size=1, joining=1) as cluster:
        await join(cluster, "n1")
        await cluster.stop("n1")
        await cluster.stop("n0")
        cluster.move("n1")
        await cluster.start("n0")
        await cluster.start("n1")
        await write(cluster, b"moved")
        await eventually_async(lambda: b"moved" in payloads(cluster, "n1"), "n1 follows")
        await all_know(cluster)


async def test_a_cluster_that_moved_as_a_whole_records_all_addresses(tmp_path: Path) -> None:
    """Also that of its leader, which does not dial itself."""
    async with Cluster(tmp_path, joining=1) as cluster:
        await join(cluster, "n3", contact="n1")
        await move(cluster, "n0", "n1", "n2", "n3")
        await all_know(cluster)
        await write(cluster, b"moved")
        for node_id in cluster.machines:
            await eventually_async(lambda: b"moved" in payloads(cluster, node_id), f"{node_id} has it")  # noqa: B023
