"""Nodes without data come back with the settings they have, also when everybody they name was replaced."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.cluster.members import Members
from tests.commands import steled
from tests.forks import steled_command
from tests.waiting import eventually


def replace(members: Members, old: str, new: str) -> None:
    known = "n0"  # What every node that joins has in its settings, also once n0 is gone.
    added = members.join(new, known)
    done = members.stele("cluster", "replace", old, new, "--raft", added["raft"], "--http", added["http"])
    assert done.code == 0, done.err
    members.forget(old)
    members.until_whole()


def repaired(members: Members, node_id: str) -> None:
    members.stop(node_id)
    command = [*steled_command(), "repair", str(members.root / node_id), "--force"]
    subprocess.run(command, check=True, capture_output=True, timeout=200)
    members.start(node_id)
    members.until_whole()


def emptied(members: Members, node_id: str) -> None:
    members.kill(node_id)
    shutil.rmtree(members.root / node_id)
    members.start(node_id)
    eventually(lambda: members.ask(node_id, "GET", "/livez")[0] == 200, "it listens")
    steled("keys", "retire-replica", node_id, "--config", members.root / f"{node_id}.toml")
    members.until_whole()


@pytest.mark.slow
def test_nodes_without_data_come_back_after_every_founder_was_replaced(members: Members) -> None:
    leader = members.leader()
    members.create(leader)
    written = members.load(leader, "before", 0.2)
    replace(members, "n1", "n3")
    replace(members, "n2", "n4")
    # The last founder knows nobody who is left.
    repaired(members, "n0")
    emptied(members, "n0")
    replace(members, "n0", "n5")
    # Nor does anybody else now.
    repaired(members, "n3")
    emptied(members, "n4")
    leader = members.leader()
    members.load(leader, "after", 0.2)
    for node_id in members.http:
        members.until_caught_up(node_id, leader)
    exports = [members.export(each) for each in ("n3", "n4", "n5")]
    assert exports[0] == exports[1] == exports[2]
    assert len(exports[0]) > 2
    assert written
    status = members.stele("cluster", "status", "--members-only")
    assert status.code == 0
    assert status.out.count("zone-") == 3
