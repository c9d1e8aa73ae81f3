"""Repeating and resuming erasures after a restore, with uploads, holds and key changes."""

from __future__ import annotations

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.checkers.traces import files_with
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log, rotate_replica
from node.upkeep.recovery import recover
from stele.client import ApprovalRule, BlockingClient, Invalid, Put, SigningKey
from stele.verify.note import VerifierKey
from tests.cli.test_subjects import ERIKA, NOW, outcomes
from tests.client.test_subjects import contents
from tests.cluster.files import unique_text
from tests.node.served import ServedNode
from tests.node.trust.test_keys import until_signed_by

pytestmark = pytest.mark.system


class Site:
    """A cluster of one node, which a restored one can replace. Its files are in the working directory."""

    def __init__(self, stele, monkeypatch, running):
        self.stele, self.monkeypatch, self.running = stele, monkeypatch, running
        Path("n0").mkdir()
        self.start(ServedNode(Path("n0").absolute(), {"seal_interval_s": 0.05})).create_ledger("l")
        self.books.create_table("t", ["fee INT"])
        self.run("policy", "make", "l", "-o", "first.policy")

    def start(self, node):
        self.node = self.running.enter_context(node)
        self.monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client = self.running.enter_context(BlockingClient(node.url))
        self.books = client.ledger("l")
        return client

    def run(self, *command, code=0):
        done = self.stele(*command)
        assert done.code == code, done.err
        return done

    def back_up(self):
        Path("n1").mkdir()
        shutil.copy("n0/log-key.pem", "n1")
        self.run("backup", "create", "backups")

    def restore(self):
        self.running.close()
        self.run("backup", "restore", "backups", "n1/data")
        node = ServedNode(Path("n1").absolute(), self.node.settings | {"node_id": "n1"})
        recover(node.config, "a drill", lambda: None)
        self.start(node)

    def rotate(self, policy):
        config = self.node.config
        add_log_key(config)
        rotate_log(config)
        key = VerifierKey.parse(rotate_replica(config, ml_dsa=False)[0])
        until_signed_by(self.node, SYSTEM_LEDGER, [key])
        remove_former(config)
        self.running.close()
        self.start(ServedNode(self.node.directory, self.node.settings))
        self.run("policy", "make", "l", "-o", policy)

    def erase(self, prefix):
        self.run(
            "erasure",
            "subject",
            "l",
            "--prefix",
            prefix,
            "--reason",
            "r",
            *NOW,
            "--list-file",
            f"{prefix}.json",
        )

    def repeat(self, lists, policies=("first",), *, code=0, wait="--no-wait"):
        given = [*(f"{each}.json" for each in lists), *(f"--list-policy={each}.policy" for each in policies)]
        return self.run("erasure", "repeat", "l", *given, "--yes", wait, "-o", "json", code=code)

    def leave_upload(self, key, name):
        with pytest.raises(Invalid):
            self.books.attach("t", key, b"scan", name=name, data={"fee": "x"})


@pytest.fixture
def site(alone, tmp_path, monkeypatch):
    monkeypatch.setattr("node.trust.keys.key_publishing.KEY_CHECK_S", 0.2)
    monkeypatch.chdir(tmp_path)
    with ExitStack() as running:
        yield Site(alone, monkeypatch, running)


@pytest.mark.parametrize("listed", ["e", pytest.param("period", marks=pytest.mark.extended)])
def test_a_repeat_ends_the_uploads_that_the_backup_has(site, listed):
    secret, staying = unique_text(), unique_text()
    site.leave_upload("e-abandoned", secret)
    site.leave_upload("other", staying)

    def back_up_once(*_):
        if not Path("n1").exists():
            with ThreadPoolExecutor(1) as pool:  # This runs in the client's event loop.
                pool.submit(site.back_up).result()

    site.books.attach("t", "e-finished", bytes(600_000), name=secret, data={}, progress=back_up_once)
    site.erase("e")
    site.run("erasure", "export", "l", "--list-file", "period.json")
    site.restore()
    site.leave_upload("e-finished", "since the restore")

    def names():
        return sorted(each.get("name", "chunk") for each in contents(site.books, "_stele_attachments"))

    assert (names().count(secret), contents(site.books, "t")) == (2, [])
    site.repeat([listed], wait="--wait")
    assert names() == sorted([staying, "since the restore", "chunk", "chunk"])
    assert files_with(site.node.config.data_dir, secret.encode()) == []
    assert files_with(site.node.config.data_dir, staying.encode())


def test_a_repeat_keeps_contexts_until_the_contents_of_their_blocks_go(site):
    books = site.books
    books.create_table("guarded")
    books.with_context({"for": "held"}).put("t", "e-held", {})
    books.with_context({"for": "delete"}).delete("t", "e-held")
    books.with_context({"for": "free"}).put("t", "e-free", {})
    books.with_context({"for": "approval"}).put("guarded", "e", {})
    books.with_context({"for": "both"}).write([Put("t", "e-both", {}), Put("t", "m", {})])
    hold = books.place_hold("t", key="e-held", reason="lawsuit")
    site.back_up()
    books.release_hold("t", hold.id)
    books.erase("t", "m", "all", reason="by itself")
    site.erase("e")
    site.run("erasure", "export", "l", "--list-file", "period.json")
    site.restore()
    ada = SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key()
    site.books.set_approval_rules("guarded", [ApprovalRule("erase", 1, (ada,))])

    def left():
        return sorted(each["for"] for each in contents(site.books, "_stele_contexts"))

    assert [each["outcome"] for each in site.repeat("e", code=8).json].count("kept: shared") == 4
    assert left() == ["approval", "both", "delete", "held"]
    site.books.release_hold("t", hold.id)
    site.repeat(["period"], code=8)
    assert left() == ["approval"]


def test_a_repeat_erases_only_the_listed_versions_for_their_own_reasons(site):
    for patient in ("Ada", "Erika", "Max"):
        site.books.put("t", "p", {"patient": patient})
    site.back_up()
    site.books.erase("t", "p", [0], reason="a mistake")
    site.run("erasure", "subject", "l", *ERIKA, *NOW, "--keep-newer", "--list-file", "e.json")
    site.restore()
    assert [each["why"] for each in site.repeat("e").json] == ["a mistake; asked for"]
    assert contents(site.books, "t") == [{"patient": "Max"}]


def test_nothing_is_erased_in_a_cluster_that_fails_verification(site):
    site.books.put("t", "e", {"fee": 1})
    site.back_up()
    site.erase("e")
    site.run("checkpoint", "show", "l", "--policy=first.policy")
    site.restore()
    site.run("policy", "make", "l", "-o", "new.policy")
    repeat = "erasure", "repeat", "l", "e.json", "--list-policy=first.policy", "--policy=new.policy", *NOW
    subject = "erasure", "subject", "l", "--prefix=e", "--reason=r", "--list-file=new.json", *NOW
    for command in (repeat, (*subject, "--policy=new.policy")):
        site.run(*command, code=6)
        assert contents(site.books, "t") == [{"fee": 1}]
    site.run("checkpoint", "forget", "l", "--policy=new.policy")
    site.run(*repeat)
    assert contents(site.books, "t") == []


def test_lists_from_key_changes_that_the_backup_lacks_need_their_policies(site):
    site.books.write([Put("t", key, {}) for key in "abc"])
    site.back_up()
    site.erase("a")
    site.rotate("second.policy")
    site.erase("b")
    site.restore()
    site.erase("c")
    site.run("policy", "make", "l", "-o", "third.policy")
    for policy, refused in (("first", "b.json"), ("second", "a.json"), ("third", "a.json")):
        message = site.repeat("ab", [policy], code=6).err
        assert refused in message
        assert "rotation" in message
    assert "rotation" in site.run("verify", "a.json", "--policy", "second.policy", code=6).err
    assert not list(Path().rglob("evidence-*"))
    assert len(contents(site.books, "t")) == 2
    site.repeat("abc", ["third", "first", "second"])
    assert contents(site.books, "t") == []


def test_key_changes_that_the_backup_has_are_followed_and_forgeries_are_not(site):
    site.books.write([Put("t", key, {}) for key in "abcd"])
    for key, policy in (("a", "second.policy"), ("b", "third.policy")):
        site.erase(key)
        site.rotate(policy)
    site.back_up()
    site.erase("c")
    site.restore()
    for key in "ac":
        changed, stripped = (json.loads(Path(f"{key}.json").read_text()) for _ in range(2))
        changed["erasures"][0]["info"]["erasure"]["key"] = "d"
        lines = stripped["checkpoint"].splitlines(keepends=True)
        stripped["checkpoint"] = "".join(each for each in lines if "/n0 " not in each)
        for forged in (changed, stripped):
            Path("x.json").write_text(json.dumps(forged))
            assert "x.json" in site.repeat("cx", ["second"], code=6).err
    assert len(contents(site.books, "t")) == 2
    for policy in ("first", "second", "third"):
        assert outcomes(site.repeat("abc", [policy])) == [(key, "0", "erased") for key in "abc"]


@pytest.mark.parametrize(
    "lost", [pytest.param("nothing", marks=pytest.mark.extended), "erasures", "documents"]
)
def test_an_unfinished_erasure_can_be_finished_after_a_recovery(site, lost):
    command = "erasure", "subject", "l", *ERIKA, *NOW, "--list-file"
    site.books.put("t", "held", {"patient": "Erika"})
    hold = site.books.place_hold("t", key="held", reason="lawsuit")
    if lost == "documents":
        site.back_up()
    site.books.put("t", "a", {"patient": "Erika"})
    if lost == "erasures":
        site.back_up()
    site.run(*command, "e.json", code=8)
    if lost == "nothing":
        site.back_up()
    site.restore()
    site.books.release_hold("t", hold.id)
    if lost == "documents":
        site.books.put("t", "a", {"patient": "Max"})
        assert "another --list-file" in site.run(*command, "e.json", code=4).err
        site.repeat("e")
        assert outcomes(site.run(*command, "new.json")) == [("held", "0", "erased")]
        assert contents(site.books, "t") == [{"patient": "Max"}]
        return
    if lost == "erasures":
        assert "another name" in site.run(*command, "e.json", code=4).err
        Path("e.json").rename("old.json")
    assert outcomes(site.run(*command, "e.json")) == [("a", "0", "erased"), ("held", "0", "erased")]
    assert not Path("e.json.pending").exists()


def held_subject(site, *, code):
    command = "erasure", "subject", "l", "--prefix=e", "--reason=r", "--list-file=e.json", *NOW
    return site.run(*command, code=code)


@pytest.mark.parametrize(
    "extent", [{"key": "e-held"}, pytest.param({"prefix": "e-h"}, marks=pytest.mark.extended)]
)
def test_a_hold_that_the_restore_has_lost_is_named_and_stops_the_resumed_erasure(site, extent):
    site.books.write([Put("t", "e-held", {"fee": 1}), Put("t", "e-free", {"fee": 2})])
    site.back_up()
    hold = site.books.place_hold("t", reason="lawsuit", **extent)
    held_subject(site, code=8)
    site.restore()
    site.books.place_hold("t", key="other", reason="another case", future=True)

    assert f"hold {hold.id} (lawsuit)" in site.repeat("e", code=4).err
    Path("e.json").rename("former.json")
    assert f"hold {hold.id} " in held_subject(site, code=4).err
    assert contents(site.books, "t") == [{"fee": 1}]

    again = site.books.place_hold("t", reason="lawsuit", **extent)
    assert "hold" not in site.repeat(["former"]).err
    held_subject(site, code=8)
    site.books.release_hold("t", again.id)
    held_subject(site, code=0)
    assert contents(site.books, "t") == []


def test_a_hold_that_the_restored_ledger_has_released_is_not_lost(site):
    site.books.put("t", "e", {"fee": 1})
    hold = site.books.place_hold("t", key="e", reason="lawsuit")
    site.back_up()
    held_subject(site, code=8)
    site.restore()
    site.books.release_hold("t", hold.id)
    site.repeat("e")
    held_subject(site, code=0)
    assert contents(site.books, "t") == []


def test_a_lost_hold_is_named_although_another_one_kept_the_document(site):
    site.books.put("t", "e", {"fee": 1})
    site.books.place_hold("t", key="e", reason="first")
    site.back_up()
    later = site.books.place_hold("t", reason="second")
    held_subject(site, code=8)
    site.restore()
    assert f"hold {later.id} " in site.repeat("e", code=4).err
    site.books.place_hold("t", reason="second")
    site.repeat("e")


def test_a_hold_is_not_lost_if_a_later_list_has_erased_its_document(site):
    site.books.put("t", "e", {"fee": 1})
    site.back_up()
    hold = site.books.place_hold("t", key="e", reason="lawsuit")
    held_subject(site, code=8)
    shutil.copy("e.json", "earlier.json")
    site.books.release_hold("t", hold.id)
    held_subject(site, code=0)
    site.restore()
    site.repeat(["earlier", "e"])
    assert contents(site.books, "t") == []
