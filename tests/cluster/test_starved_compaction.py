"""Nodes whose compactions do not run stop writing before RocksDB would block their event loops."""

import json
import os
import signal

import pytest

from tests.cluster.members import LEDGER, Members
from tests.waiting import eventually

WRITES = 80
"""Each fills a memtable, so RocksDB would block before the last one."""
DOCUMENT = json.dumps({"text": "x" * 70_000}).encode()


@pytest.fixture
def members(tmp_path):
    made = Members(tmp_path)
    try:
        made.start(module="tests.cluster.starved_node")
        yield made
    finally:
        made.stop_everything()


def test_nodes_stay_responsive_and_the_leader_stays(members):
    leader = members.settled()
    members.create(leader)
    follower, other = sorted(members.http.keys() - {leader})

    def put(key):
        return members.ask(leader, "PUT", f"/v1/ledgers/{LEDGER}/tables/cars/documents/{key}", DOCUMENT)

    os.kill(members.pid(follower), signal.SIGUSR1)
    assert {put(f"a{number}")[0] for number in range(WRITES)} == {201}
    assert 0 < members.size(follower) < members.size(leader) - 10
    members.kill(other)  # The majority now needs the follower that applies nothing.
    os.kill(members.pid(leader), signal.SIGUSR1)
    status, problem = next(each for number in range(WRITES) if (each := put(f"b{number}"))[0] != 201)
    assert (status, problem["type"].rpartition(":")[2]) == (503, "overloaded")
    assert members.ask(leader, "GET", f"/v1/ledgers/{LEDGER}/tables/cars/documents/b0")[0] == 200

    for node_id in (leader, follower):
        assert members.ask(node_id, "GET", "/livez")[0] == 200
        os.kill(members.pid(node_id), signal.SIGUSR2)
    eventually(lambda: put("after")[0] == 201, "the leader takes writes again")
    members.until_caught_up(follower, leader)
    assert members.leader(leader, follower) == leader
