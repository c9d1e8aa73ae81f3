"""A policy from the other side of a recovery, a key rotation or a move fails with its likely cause."""

import shutil

import pytest

from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log
from node.upkeep.recovery import recover
from stele.cli.process.exits import Exit
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


def evidence(stele, node, folder):
    """A policy, a receipt and an export, after a write."""
    folder.mkdir()
    policy, receipt, export = (folder / name for name in ("policy", "receipt.json", "export.ndjson"))
    node.ask("PUT", "/v1/ledgers/l/tables/t/documents/a", {})
    for command in (
        ("policy", "make", "l", "-o", policy),
        ("receipt", "get", "l", "t", "a", "-o", receipt, "--policy", policy),
        ("export", "l", "-o", export, "--policy", policy),
    ):
        done = stele(*command, "--endpoints", node.url)
        assert done.code == 0, done.err
    return policy, receipt, export


def check_offline(stele, before, after, cause):
    for (policy, *_), (own, receipt, export) in ((before, after), (after, before)):
        for file in ([receipt], ["--file", export]):
            assert stele("verify", *file, "--policy", own).code == 0
            done = stele("verify", *file, "--policy", policy)
            assert (done.code, cause in done.err) == (Exit.VERIFICATION_FAILED, True), done.err


def test_a_recovery(stele, tmp_path):
    with ServedNode(tmp_path) as node:
        node.ledger("l", "t")
        before = evidence(stele, node, tmp_path / "before")
    shutil.copytree(node.config.data_dir / "store", tmp_path / "restored" / "store")
    restored = ServedNode(tmp_path, {"node_id": "n3", "data_dir": tmp_path / "restored"})
    recover(restored.config, "a fire", lambda: None)
    with restored:
        after = evidence(stele, restored, tmp_path / "after")
        for command in (("document", "get", "l", "t", "a", "--policy"), ("policy", "update")):
            done = stele(*command, before[0], "--endpoints", restored.url)
            assert done.code == Exit.VERIFICATION_FAILED
            assert "reports a recovery" in done.err
            assert "stele policy make" in done.err
            assert stele(*command, after[0], "--endpoints", restored.url).code == 0
    check_offline(stele, before, after, "recovery")


def test_a_stolen_log_key_and_a_move(stele, tmp_path, tmp_path_factory):
    with ServedNode(tmp_path) as node:
        node.ledger("l", "t")
        before = evidence(stele, node, tmp_path / "before")
        add_log_key(node.config)
        rotate_log(node.config, stolen=True)
        remove_former(node.config)
    with ServedNode(tmp_path) as node:
        rotated = evidence(stele, node, tmp_path / "rotated")
    check_offline(stele, before, rotated, "rotation")
    with ServedNode(tmp_path_factory.mktemp("other"), {"cluster": "other"}) as other:
        assert stele("import", rotated[2], "--endpoints", other.url).code == 0
        check_offline(stele, rotated, evidence(stele, other, tmp_path / "moved"), "move")
