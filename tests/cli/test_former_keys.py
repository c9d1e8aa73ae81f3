"""One policy file verifies the receipts from before, during and after key rotations."""

from dataclasses import replace

import pytest

from node.trust.keys.key_rotation import (
    add_log_key,
    remove_former,
    retire_replica,
    rotate_log,
    rotate_replica,
)
from stele.client import BlockingClient, session
from stele.verify import TrustPolicy, verify_answer
from stele.verify.policy import FormerKeys, Witness
from tests.client.test_cosigned_answers import running_cluster
from tests.commands import stele
from tests.node.served import ServedNode
from tests.verify.key_ledger import cosigner_key
from tests.waiting import eventually

pytestmark = pytest.mark.system


def test_a_receipt_verifies_with_former_keys_and_a_live_read_does_not(tmp_path, monkeypatch):
    monkeypatch.setattr(session, "FOLLOW_KEYS_TIMEOUT_S", 1.0)
    policy, receipt = tmp_path / "policy", tmp_path / "receipt.json"
    with ServedNode(tmp_path, {"seal_interval_s": 0.05}) as node:

        def run(*command):
            return stele(*command, STELE_ENDPOINTS=node.url)

        node.ledger("l", "t")
        node.ask("PUT", "/v1/ledgers/l/tables/t/documents/a", {})
        run("policy", "make", "l", "-o", policy)
        run("receipt", "get", "l", "t", "a", "-o", receipt, "--policy", policy)

        # The node's keys are former ones in this policy, as those of an impostor would be.
        first = TrustPolicy.parse(policy.read_text())
        former = FormerKeys("2999-01-01T00:00:00Z", first.logs[0], (first.witnesses["n0"].key,))
        others = {"n0": Witness(replace(former.replicas[0], public_key=cosigner_key("n0").public_key))}
        (tmp_path / "other").write_text(str(replace(first, witnesses=others, former=(former,))))
        assert run("verify", receipt, "--policy", tmp_path / "other").code == 0
        assert run("document", "get", "l", "t", "a", "--policy", tmp_path / "other").code == 6

        monkeypatch.undo()
        rotate_replica(node.config, ml_dsa=False)
        add_log_key(node.config)
        rotate_log(node.config)
        node.ask("PUT", "/v1/ledgers/l/tables/t/documents/b", {})
        with BlockingClient(node.url, trust=first) as outdated:
            answer = outdated.ledger("l").query_receipt("SELECT * FROM t", cosigned=True)
        assert run("policy", "update", policy, "-o", policy).code == 0
    assert verify_answer(answer, TrustPolicy.parse(policy.read_text())).keys_replaced_at is None
    done = stele("verify", receipt, "--policy", policy)
    assert (done.code, TrustPolicy.parse(policy.read_text()).former[-1].replaced_at in done.out) == (0, True)


@pytest.mark.slow
def test_receipts_across_rotations(tmp_path):
    policy, receipts = tmp_path / "trust.policy", []

    def run(*command):
        done = stele(*command, **own.environment)
        assert (done.code, "warning" in done.err) == (0, False), done.err
        return done.out

    def save(*texts):
        for text in texts:
            receipts.append(tmp_path / f"{len(receipts)}.json")
            receipts[-1].write_bytes(text)

    def save_receipts():
        """The client has the first policy, and follows the keys only when it must."""
        save(own.books.receipt("wages", "w"))
        own.books.put("wages", "w", {"pay": len(receipts)})
        save(own.books.receipt("wages", "w"), own.books.query_receipt("SELECT * FROM wages", cosigned=True))

    def used_former_keys(file=policy):
        return ["former keys" in run("verify", each, "--policy", file) for each in receipts]

    def updated():
        run("policy", "update", policy, "-o", policy)
        return TrustPolicy.parse(policy.read_text())

    def former_replicas():
        return {key.name for each in updated().former for key in each.replicas}

    with running_cluster(tmp_path) as own:
        own.books.query("CREATE PROVABLE INDEX by_no ON invoices (no)")
        save(own.books.query_receipt("SELECT no FROM invoices WHERE no = 1"))
        save_receipts()
        for node in own.nodes:
            rotate_replica(node.config, ml_dsa=False)
            save_receipts()
        run("policy", "update", policy, "-o", policy)
        add_log_key(own.nodes[0].config)
        rotate_log(own.nodes[0].config)
        save_receipts()
        for node in own.nodes:
            remove_former(node.config)
        run("policy", "update", policy, "-o", policy)
        own.books.put("wages", "w", {"pay": 0})
        save(b"")
        run("receipt", "get", "books", "wages", "w", "-o", receipts[-1], "--policy", policy)
        used = used_former_keys()
        assert (used[:4], used[-1]) == ([True] * 4, False)
        run("policy", "make", "books", "-o", tmp_path / "made.policy")
        assert (tmp_path / "made.policy").read_text() == policy.read_text()

        own.nodes[2].stop()
        run("cluster", "remove", "n2")
        eventually(lambda: len(updated().witnesses) == 2, "the key of n2 is retired")
        assert former_replicas() == {"stele/n0", "stele/n1", "stele/n2"}
        retire_replica(own.nodes[0].config, "n1")
        rotate_replica(own.nodes[1].config, ml_dsa=False)
        run("policy", "make", "books", "-o", policy)
        assert "stele/n1" not in former_replicas()
