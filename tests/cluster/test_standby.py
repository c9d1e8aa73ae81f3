"""A standby among real processes: it never votes, never cosigns, and nothing but an erasure waits for it."""

from __future__ import annotations

import shutil
import urllib.request

import msgspec
import pytest

from stele.client import BlockingClient, ClusterStatus, Conflict
from tests.cli.conftest import alone
from tests.cluster.test_members import joining, stele
from tests.waiting import eventually

__all__ = ["alone", "joining", "stele"]

pytestmark = pytest.mark.system


def page(url):
    with urllib.request.urlopen(url, timeout=30) as answer:  # noqa: S310
        return answer.read().decode()


def test_the_life_of_a_standby(cluster, stele, joining):
    far = joining[0]
    far.prepare()
    far.start()
    add = ("add", "n3", "--zone", far.zone, "--raft", far.raft, "--http", far.http)
    assert stele(*add, "--standby", "--promote").code == 2
    for _ in range(2):
        assert stele(*add, "--standby").json["standby"] is True
    for command in (add, ("promote", "n3"), ("promote", "n3", "--wait"), ("transfer", "n3")):
        refused = stele(*command)
        assert (refused.code, "n3 is a standby" in refused.err) == (4, True), refused

    with BlockingClient([node.http for node in cluster.nodes()]) as client:

        def standby():
            return client.cluster(consistency="strong").member("n3")

        def there():
            return msgspec.json.decode(page(f"{far.http}/v1/cluster"), type=ClusterStatus)

        voter = client.cluster().member("n0")
        with pytest.raises(Conflict, match="n0 is a voter"):
            client.add_member("n0", zone=voter.zone, raft=voter.raft, http=voter.http, standby=True)
        client.create_ledger("far")
        ledger = client.ledger("far")
        ledger.create_table("t")
        written = ledger.put("t", "k", {"secret": 1})
        eventually(lambda: standby().lag_s == 0 and there().last_block_at, "the standby has caught up")
        eventually(lambda: there().last_block_at >= written.at, "it has the write")
        eventually(lambda: there().member("n3").lag_s == 0, "it knows its lag")
        assert (standby().role, client.cluster(consistency="strong").warnings) == ("standby", [])
        assert 'stele_standby_lag_seconds{peer="n3"}' in page(f"{far.http}/metrics")
        assert 'class="role standby"' in page(f"{voter.http}/console/cluster")

        far.kill()
        eventually(lambda: standby().lag_s > 1, "the lag grows without writes")
        before_s = standby().lag_s
        client.transfer_leadership()
        assert standby().lag_s > before_s - 1
        assert stele("status", "--wait", "--wait-s", "30").code == 0
        ledger.delete("t", "k")
        erasure = ledger.erase("t", "k", [0], reason="asked")
        assert "n3" in [each.id for each in ledger.erasure(erasure.seq).replicas if not each.complete]

        shutil.rmtree(far.directory / "data")
        far.start()
        eventually(lambda: ledger.erasure(erasure.seq).complete and standby().lag_s == 0, "it is back")
        assert (standby().standby, standby().voter) == (True, False)
        assert [each.node for each in client.keys().replicas] == ["n0", "n1", "n2"]

        # A learner has a recorded key, which it loses as a standby.
        late = joining[1]
        late.prepare()
        late.start()
        place = {"zone": late.zone, "raft": late.raft, "http": late.http}

        def cosigners():
            return {each.node for each in client.keys().replicas if each.state == "active"}

        assert not client.add_member("n4", **place).standby
        eventually(lambda: "n4" in cosigners(), "the learner cosigns")
        assert client.add_member("n4", **place, standby=True).standby
        eventually(lambda: "n4" not in cosigners(), "its key is retired")

        new = joining[2]
        new.prepare()
        new.start()
        assert stele("replace", "n4", "n5", "--raft", new.raft, "--http", new.http).json["standby"] is True
        assert [each.id for each in client.cluster(consistency="strong").members if each.standby] == [
            "n3",
            "n5",
        ]
