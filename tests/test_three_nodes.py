"""One short trip through a cluster of three processes. The long ones are in tests/cluster."""

from stele.client import BlockingClient, TrustPolicy
from storage.check import fsck
from tests.cluster.members import LEDGER, Members
from tests.waiting import eventually


def test_a_cluster_keeps_and_proves_writes_although_its_leader_is_killed(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))
    policy = tmp_path / "policy"
    with Members(tmp_path).running() as members:
        leader = members.settled()
        members.create(leader)
        assert members.stele("policy", "make", LEDGER, "--required", "2", "-o", policy).code == 0
        trust = TrustPolicy.parse(policy.read_text())
        with BlockingClient([*map(members.url, members.http)], trust=trust, timeout_s=60) as client:
            ledger = client.ledger(LEDGER)
            ledger.put("cars", "a", {"owner": "Ada"})
            members.kill(leader)
            ledger.put("cars", "a", {"owner": "Grace"})
            assert [each.data["owner"] for each in ledger.history("cars", "a")] == ["Grace", "Ada"]
            assert list(ledger.query("SELECT VALUE owner FROM cars")) == ["Grace"]
        members.start(leader)
        members.settled()
        eventually(
            lambda: members.export("n0") == members.export("n1") == members.export("n2"),
            "the nodes have the same journal",
        )
        assert members.stele("verify", LEDGER, "--policy", policy).code == 0
    assert fsck.check(tmp_path / leader).findings == []
