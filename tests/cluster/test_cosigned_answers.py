"""Real nodes without access control cosign answers while one of them is gone."""

from stele.client import BlockingClient, TrustPolicy
from tests.cluster.members import LEDGER


def test_any_two_replicas_answer(members, tmp_path):
    leader, policy = members.settled(), tmp_path / "trust.policy"
    with BlockingClient(members.url(leader)) as client:
        client.create_ledger(LEDGER)
        client.ledger(LEDGER).create_table("wages")
        client.ledger(LEDGER).put("wages", "a", {"pay": 1})
    assert members.stele("policy", "make", LEDGER, "-o", str(policy)).code == 0
    trust = TrustPolicy.parse(policy.read_text())
    # So far, the followers have served no client.
    with BlockingClient(members.url(leader), trust=trust, only_these=True) as client:
        assert client.ledger(LEDGER).query("SELECT VALUE pay FROM wages", cosigned=True) == [1]
    members.kill(leader)
    with BlockingClient([*map(members.url, members.http)], trust=trust, timeout_s=60) as client:
        rows = client.ledger(LEDGER).query("SELECT VALUE pay FROM wages", cosigned=True)
    assert (rows, rows.cosigned_by) == (
        [1],
        tuple(f"stele/{each}" for each in members.http if each != leader),
    )
