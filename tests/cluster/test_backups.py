"""Backups of a node that lacks what others have acknowledged."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

from stele.client import Client, Unavailable
from stele.client.retry import RetryLater
from tests.cluster.members import LEDGER, Members

CARS = f"/v1/ledgers/{LEDGER}/tables/cars/documents"


async def applied_index_of_copy(members: Members, node_id: str) -> int:
    """The last log entry in a backup of this node."""
    url = f"http://127.0.0.1:{members.http[node_id]}"
    async with Client(url, only_these=True) as client:
        while True:
            try:
                async with client.copy_database() as copy:
                    return copy.head.applied_index
            except RetryLater:  # The node has not noticed yet that the last one has ended.
                continue


async def test_a_backup_waits_for_what_was_acknowledged_before_and_needs_a_leader(members: Members) -> None:
    leader = members.leader()
    behind, other = (each for each in members.http if each != leader)
    members.create(behind)
    os.kill(members.pid(behind), signal.SIGSTOP)
    for number in range(300):
        assert members.ask(leader, "PUT", f"{CARS}/{number}", b"{}")[0] == 201
    _, cluster = members.ask(leader, "GET", "/v1/cluster")
    os.kill(members.pid(behind), signal.SIGCONT)
    assert await applied_index_of_copy(members, behind) >= cluster["applied_index"]

    members.kill(leader)
    members.kill(other)
    with pytest.raises(Unavailable, match=f"{behind} reaches no leader.* back up another node"):
        await applied_index_of_copy(members, behind)


async def test_an_idle_cluster_is_backed_up_after_a_change_of_leader(members: Members) -> None:
    members.until_whole()
    indexes = [-1, 0]
    while indexes[-1] != indexes[-2]:  # At first, the nodes still write keys and seals.
        assert len(indexes) < 100
        assert members.ask(members.leader(), "POST", "/v1/cluster/transfer")[0] == 200
        indexes.append(await asyncio.wait_for(applied_index_of_copy(members, members.leader()), 60))
