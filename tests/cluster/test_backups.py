"""Backups of a node that lacks what others have acknowledged."""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import signal
from collections.abc import Callable
from pathlib import Path
from urllib.request import urlopen

import pytest

from stele.backup.repository import Repository
from stele.cli.main import run
from stele.client import Client, Unavailable
from stele.client.transport.retry import RetryLater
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
    with pytest.raises(Unavailable, match=f"{behind} cannot reach a leader.* back up another node"):
        await applied_index_of_copy(members, behind)


async def test_an_idle_cluster_is_backed_up_after_a_change_of_leader(members: Members) -> None:
    members.until_whole()
    indexes = [-1, 0]
    while indexes[-1] != indexes[-2]:  # At first, the nodes still write keys and seals.
        assert len(indexes) < 100
        assert members.ask(members.leader(), "POST", "/v1/cluster/transfer")[0] == 200
        indexes.append(await asyncio.wait_for(applied_index_of_copy(members, members.leader()), 60))


def flip_a_bit(members: Members, node_id: str) -> None:
    """Damage the node's largest table file, without changing its time."""
    file = max((members.root / node_id).glob("store/*.sst"), key=lambda each: each.stat().st_size)
    status = file.stat()
    with file.open("r+b") as opened:
        opened.seek(status.st_size // 2)
        (byte,) = opened.read(1)
        opened.seek(-1, os.SEEK_CUR)
        opened.write(bytes([byte ^ 1]))
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))


def garble_the_identity(members: Members, node_id: str) -> None:
    (members.root / node_id / "store" / "IDENTITY").write_text("../elsewhere")


def last_sent_s(members: Members, node_id: str) -> float:
    with urlopen(f"http://127.0.0.1:{members.http[node_id]}/metrics", timeout=30) as answer:
        return float(answer.read().partition(b"\nstele_backup_sent_timestamp_seconds ")[2].split()[0])


@pytest.mark.parametrize(
    "damage", [flip_a_bit, pytest.param(garble_the_identity, marks=pytest.mark.extended)]
)
def test_a_damaged_node_stops_and_another_one_is_backed_up(
    members: Members, tmp_path: Path, damage: Callable[[Members, str], None]
) -> None:
    leader = members.leader()
    members.create(leader)
    for number in range(30):
        body = json.dumps({"noise": secrets.token_hex(20_000)}).encode()
        assert members.ask(leader, "PUT", f"{CARS}/{number}", body)[0] == 201
    members.until_whole()
    place = str(tmp_path / "backups")
    create = ["backup", "create", place, "--endpoints", f"http://127.0.0.1:{members.http[leader]}"]
    assert run(create) == 0
    (first,) = Repository(place).backups()
    assert [each for each in members.http if last_sent_s(members, each)] == [first.node]
    damage(members, first.node)
    assert run([*create, "--whole"]) == 0
    assert Repository(place).backups()[-1].node != first.node
    assert run(["backup", "verify", place]) == 0
