"""Settings, parameters and functions of the first release do what they did."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import ApprovalRule, BlockingClient, Client, Conflict, Delete, Put, SigningKey
from stele.format.cosignature import Cosigner
from stele.verify import TrustPolicy, VerifierKey
from storage import keys
from storage.database.engine import Batch, Engine
from tests.cluster.members import Members
from tests.node.served import ServedNode
from tests.waiting import eventually


@pytest.mark.filterwarnings("error::DeprecationWarning")
async def test_transact_takes_operations(tmp_path):
    with ServedNode(tmp_path) as node:
        async with Client(node.url) as client:
            ledger = client.ledger(node.ledger("books"))
            await ledger.transact([Put("cars", "a", {"n": 1})])
            await ledger.transact(operations=[Delete("cars", "a")])
            assert [each.data async for each in ledger.history("cars", "a")] == [None, {"n": 1}]


def test_allow_erasure_false_refuses_every_way_to_erase(tmp_path):
    ada = SigningKey("ada", Ed25519PrivateKey.generate())
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("books"))
        ledger.create_table("deeds")
        for table in ("cars", "deeds"):
            ledger.put(table, "a", {"n": 1})
        ledger.set_approval_rules("deeds", [ApprovalRule("erase", 1, (ada.verifier_key(),))])
        pending = ledger.request_erasure("deeds", "a", "all", reason="asked")
    with ServedNode(tmp_path, {"allow_erasure": False}) as node, BlockingClient(node.url) as client:
        ledger = client.ledger("books")
        for erase in (
            lambda: ledger.erase("cars", "a", "all", reason="asked"),
            lambda: ledger.set_retention("cars", keep_days=0, erase_after_days=1),
            lambda: ledger.request_erasure("deeds", "a", "all", reason="again"),
            lambda: ledger.approve(pending, ada),
        ):
            with pytest.raises(Conflict) as refused:
                erase()
            assert refused.value.problem.slug == "erasure-not-allowed"
        assert ledger.set_retention("cars", keep_days=1).keep_days == 1
        assert ledger.get("cars", "a").data == ledger.get("deeds", "a").data == {"n": 1}


def test_the_nearest_signers_are_replicas():
    key = Ed25519PrivateKey.generate
    outside, one, two = (Cosigner(name, key()).verifier_key() for name in ("outside", "c/n1", "c/n2"))
    policy = TrustPolicy.parse(
        f"log {SigningKey('c/books', key()).verifier_key()}\nwitness o {outside} https://witness.example\n"
        f"witness a {one}\nwitness b {two}\ngroup g 2 o a b\nquorum g\n"
    )
    assert [each.key for each in policy.nearest_signers()] == [VerifierKey.parse(one), VerifierKey.parse(two)]
    assert policy.least_signers() == 2


@pytest.mark.system
def test_a_newer_store_ends_the_node_with_a_code_that_systemd_does_not_restart(tmp_path):
    engine, batch = Engine(tmp_path / "n0/store"), Batch()
    batch.put(keys.FORMAT, b"stele-store-99")
    engine.write(batch)
    engine.close()
    with Members(tmp_path, ids=["n0"]).running() as members:
        assert eventually(lambda: members.ended("n0"), "it ends") == 2
        assert "stele-store-99" in members.log("n0")
