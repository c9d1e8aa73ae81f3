"""Clusters, receipts, exports, audits and backups that the releases wrote."""

import json
from contextlib import closing

import pytest

from stele.client import BlockingClient, Gone, TrustPolicy
from stele.verify import verify_export, verify_receipt
from storage.check import fsck
from storage.store import Store
from tests.cluster.members import LEDGER, Members
from tests.commands import stele, steled
from tests.releases import FIRST, PREVIOUS, RELEASES, unpack
from tests.releases.record import CARS, RECEIPTS, WRITES, write


@pytest.fixture(params=RELEASES)
def old(request, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))
    return unpack(request.param, tmp_path)


@pytest.mark.system
def test_receipts_and_exports_verify(old):
    for what in (
        ["--file", old / "export.ndjson"],
        *([old / f"receipt-{n}.json"] for n in range(len(RECEIPTS))),
    ):
        done = stele("verify", *what, "--policy", old / "policy")
        assert done.code == 0, done.err


def test_offline_verifiers_take_the_policy_of_a_client(old):
    text, receipt = (old / "policy").read_text(), (old / "receipt-0.json").read_bytes()
    lines = (old / "export.ndjson").read_bytes().splitlines()
    assert len(verify_export(lines, TrustPolicy.parse(text)).signed_by) > 1
    assert verify_receipt(receipt, TrustPolicy.parse(text)).checkpoint.size > 0
    with pytest.raises(TypeError):
        verify_receipt(receipt, text)


@pytest.mark.system
def test_stores_open(old):
    for node_id in ("n0", "n1", "n2"):
        with closing(Store.open(old / node_id)) as store:
            assert store.ledger(LEDGER).size > len(WRITES)
        assert fsck.check(old / node_id).findings == []


def blocks(lines):
    return [each for each in map(json.loads, lines) if "header" in each]


@pytest.mark.system
@pytest.mark.parametrize(
    "old",
    [
        each if each in (FIRST, PREVIOUS) else pytest.param(each, marks=pytest.mark.extended)
        for each in RELEASES
    ],
    indirect=True,
)
def test_a_cluster_opens_whole_and_verifies_under_its_policy(old):
    exported = blocks((old / "export.ndjson").read_bytes().splitlines())
    with Members(old).running() as members:
        leader = members.settled()
        for node_id in members.http:
            assert blocks(members.export(node_id))[: len(exported)] == exported
        repeated = [write(members, leader, number) for number in range(len(WRITES))]
        assert repeated == json.loads((old / "responses.json").read_text())
        with BlockingClient(
            members.url(leader), trust=TrustPolicy.parse((old / "policy").read_text())
        ) as client:
            ledger = client.ledger(LEDGER)
            ledger.put("cars", "kept", {"owner": "Alan"})
            assert [each.data["owner"] for each in ledger.history("cars", "kept")] == ["Alan", "Grace", "Ada"]
            ledger.create_index("cars", "by_n", ["n"])
            for key in ("deleted", "erased"):
                with pytest.raises(Gone):
                    ledger.get("cars", key)
        trust = "--policy", old / "policy"
        for command in (
            ("erasure", "create", LEDGER, "cars", "a", "--all", "--reason", "asked"),
            ("verify", LEDGER),
            ("audit", LEDGER, "--copy", old / "audit"),
        ):
            done = members.stele(*command, *trust)
            assert done.code == 0, done.err
    for node_id in members.http:
        assert fsck.check(old / node_id).findings == []


@pytest.mark.system
@pytest.mark.parametrize(
    "release",
    [each if each == PREVIOUS else pytest.param(each, marks=pytest.mark.extended) for each in RELEASES[1:]],
)
def test_a_backup_becomes_a_cluster(release, tmp_path):
    members = Members(unpack(release, tmp_path), ids=["n3"])
    assert stele("backup", "restore", tmp_path / "backups", tmp_path / "n3").code == 0
    steled("recover", "--config", tmp_path / "n3.toml", "--reason", "a fire")
    with members.running():
        assert members.ask(members.leader(), "GET", f"{CARS}/late")[1]["data"] == WRITES[-1][2]
