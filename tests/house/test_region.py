"""The runbook for a lost region as written, with writes that the standby never got."""

from __future__ import annotations

import gzip
import json

import pytest

from tests.house.hosts import Hosts, sections
from tests.waiting import eventually

VOTERS = ("n0", "n1", "n2")


def standby_of(hosts: Hosts) -> dict:
    return json.loads(hosts.run("stele cluster status -o json 2>/dev/null"))["members"][3]


@pytest.mark.slow
def test_a_standby_takes_over_and_the_cluster_moves_back(hosts: Hosts) -> None:
    hosts.found()
    parts = sections("runbooks/region")
    hosts.follow(parts["Set up a standby"])
    eventually(lambda: standby_of(hosts)["lag_s"] == 0, "the standby has everything")
    assert "n0, n1, n2 still runs" in hosts.run(
        "ssh n3 'systemctl stop steled@n3; ! steled recover --config /etc/stele/n3.toml --reason mistake'"
    )
    hosts.run("stele document put accounts balances lost {}")
    hosts.run("stele document get accounts balances lost --policy accounts.policy")
    for node_id in VOTERS:
        hosts.crash(node_id)
    hosts.boot("n3")
    hosts.run("until curl -fsk https://10.0.1.14:7400/livez; do sleep 0.1; done")
    hosts.follow(parts["Take over"] + parts["Clients that had seen the lost writes"])
    hosts.run("! stele document get accounts balances lost")

    for node_id in VOTERS:
        hosts.boot(node_id)
    old = "stele document get accounts balances lost --endpoints https://10.0.1.11:7400"
    hosts.run(f"STELE_CA_FILE=cluster/ca.pem {old}")
    assert "certificate" in hosts.run(f"! {old}")
    hosts.follow(parts["Keep the old region out"])
    assert b"lost" in gzip.decompress((hosts.desk / "lost.ndjson.gz").read_bytes())
    (recovery,) = json.loads(hosts.run("stele document list '$system' recoveries -o json 2>/dev/null"))
    (shared_seq,) = recovery["data"]["last_shared_seq"].values()
    lines = gzip.decompress((hosts.desk / "lost.ndjson.gz").read_bytes()).splitlines()[1:]
    later = [
        each["leaf"]["key"]
        for line in lines[shared_seq + 1 :]
        for each in json.loads(line).get("revisions", ())
    ]
    assert later == ["lost"]
    first_voter, others, leaving = parts["Move back"].partition("Add the other voters")
    assert others
    hosts.follow(first_voter + first_voter.replace("n4", "n5").replace("10.0.1.15", "10.0.1.16") + leaving)
    hosts.run("stele document put accounts balances back {}")
    hosts.run("stele document get accounts balances back --policy accounts.policy")
