"""A cluster whose nodes have other addresses than when it was founded."""

from __future__ import annotations

import aiohttp
import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.members import Members
from tests.ports import free_demo_port


async def test_nodes_that_moved_are_found_where_the_settings_say(cluster: Cluster) -> None:
    """The log keeps their former addresses, where another cluster may answer by now."""
    cluster.stop()
    cluster.port = free_demo_port()
    cluster.start()
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=30)) as session:
        for node in cluster.nodes():
            async with session.put(f"{node.http}/v1/ledgers/by-{node.id}") as answer:
                assert answer.status == 201, await answer.text()
            async with session.get(f"{node.http}/v1/cluster") as answer:
                members = (await answer.json())["members"]
            assert [each["http"] for each in members] == [each.http for each in cluster.nodes()]


@pytest.mark.extended
def test_a_node_that_was_added_later_forwards_to_a_leader_that_moved(members: Members) -> None:
    """Its settings name another founder."""
    added = members.join("n3", "n0")
    where = ["--zone", added["zone"], "--raft", added["raft"], "--http", added["http"]]
    assert members.stele("cluster", "add", "n3", *where, "--promote").code == 0
    members.move("n1", known_to=["n0", "n2"])
    members.start("n1")
    members.until_whole()
    assert members.stele("cluster", "transfer", "n1").code == 0
    assert members.leader("n1", "n3") == "n1"
    assert members.ask("n3", "PUT", "/v1/ledgers/moved")[0] == 201
    _, status = members.ask("n3", "GET", "/v1/cluster")
    assert [each["http"] for each in status["members"]] == [
        f"http://127.0.0.1:{port}" for _, port in sorted(members.http.items())
    ]
