"""What `steled restore` brings back."""

import json
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pyrage
import pytest

from node.cli import restore_command
from node.restore import checked_restore
from node.trust.keys.key_rotation import add_log_key, rotate_log
from stele.client import Conflict, Gone
from stele.format.times import format_time, parse_time
from tests.advice.following import advised
from tests.archive.archiving import NewNode, now, roots_of, segments_in, steled, succeeds
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.mark.extended
def test_new_peers_join_a_restore_only_if_asked(site):
    site.follow().stop()
    peers = [f"--peers=p{n},zone-{n},127.0.0.1:{n},http://127.0.0.1:1{n}" for n in (1, 2)]
    assert "start it and add nodes" in site.restore(*peers).text
    joined, too_few = site.restore(*peers, "--add-peers"), site.restore(peers[0], "--add-peers")
    assert "p1 and p2, which join by themselves" in joined.text
    assert ["--add-peers" in each.text for each in (joined, too_few)] == [False, True]


def test_everything_after_the_base_comes_back(site):
    books, client = site.books, site.client
    site.put("before", "erased")
    follower = site.follow()
    first = books.put("t", "once", {"n": 1}, idempotency_key="order-1")
    file = books.attach("t", "with-file", b"lease" * 1000, name="lease.pdf", data={})
    books.place_hold("t", key="before", reason="a lawsuit")
    erasure = books.erase("t", "erased", "all", reason="asked")
    eventually(lambda: books.erasure(erasure.seq).complete, "the erasure completes")
    assert books.erasure(erasure.seq).archived
    client.create_ledger("gone", deletion_protection=False)
    client.delete_ledger("gone")
    succeeds(site.stele("export", "books", "-o", site.folder / "books.ndjson", "--policy", site.policy))
    succeeds(site.stele("receipt", "get", "books", "t", "once", "-o", site.folder / "receipt"))
    follower.catch_up()
    site.stop()
    lost = roots_of(site.node.config.data_dir)

    restored = site.restore()
    assert restored.code == 0, restored.text
    assert roots_of(restored.data_dir) == lost
    assert f"books: verified: {lost['books'][0]} blocks signed" in restored.text
    site.replace_by(restored)
    books = site.books
    assert books.put("t", "once", {"n": 1}, idempotency_key="order-1").seq == first.seq
    assert books.attachments("t", "with-file")[0].sha256 == file.sha256
    with pytest.raises(Conflict):
        books.erase("t", "before", "all", reason="asked")
    with pytest.raises(Gone):
        books.get("t", "erased", version=0)
    assert site.node.alarms().keys() <= {"expiry-paused"}  # The new cluster has no archiver yet.


@pytest.mark.extended
def test_a_key_rotation_and_an_import_lie_between_base_and_end(site, new_site):
    other = new_site(cluster="other")
    other.node.ledger("moved", "t")
    other.client.ledger("moved").put("t", "imported", {})
    export = site.folder / "moved.ndjson"
    succeeds(other.stele("export", "moved", "-o", export, "--policy", other.policy))
    site.follow().stop()
    site.put("old key")
    add_log_key(site.node.config)
    rotate_log(site.node.config)
    succeeds(site.stele("import", export, "--policy", other.policy))
    site.put("new key")
    follower = site.follow(until_base=False)  # The new key also signs the entries from before the rotation.
    follower.catch_up()
    restored = site.restore()
    assert (restored.documents(), restored.documents("moved")) == (["new key", "old key"], ["imported"])


def test_an_encrypted_archive_needs_the_identity_only_to_restore(site):
    identity = pyrage.x25519.Identity.generate()
    (site.folder / "identity").write_text(f"{identity}\n")
    follower = site.follow(recipient=(str(identity.to_public()),))
    site.put("a")
    follower.catch_up()
    follower.stop()
    archive = site.chains()[0]
    assert all(each.backup.recipients for each in archive.bases)
    assert sum(b"age-encryption.org" in each.read_bytes() for each in segments_in(site.place)) >= 2
    succeeds(site.stele("backup", "verify", site.place))
    site.restore().refused(2, "--identity")
    assert site.restore("--identity", site.folder / "identity").documents() == ["a"]
    readable = site.stele("backup", "follow", site.place)
    assert (readable.code, "--plain" in readable.err) == (2, True)


def test_a_backup_without_an_archive_is_checked_with_a_policy_or_the_log_key(site, new_site):
    site.put("a")
    succeeds(site.stele("backup", "create", site.place))
    assert site.restore().documents() == ["a"]
    site.restore("--until", now()).refused(2, "needs an archive")
    node = site.new_node()
    (option,) = advised(r"add (--[a-z-]+)", node.restore(site.place).refused(2))
    assert node.restore(site.place, option).documents() == ["a"]
    stranger = new_site()
    stranger.new_node().restore(site.place, option).refused(1, "$system: failed")
    site.new_node().restore(site.place, "--policy", stranger.policy).refused(1, "$system: failed")


def test_a_newer_backup_beside_the_archive_is_not_passed_over(site):
    follower = site.follow()
    succeeds(site.stele("backup", "create", site.place))
    site.put("a")
    follower.catch_up()
    follower.stop()
    assert site.restore().documents() == ["a"]
    site.put("b")
    succeeds(site.stele("backup", "create", site.place))
    text = site.restore().refused(2, "is newer")
    assert site.restore(*advised(r"that backup with (--backup [\w.]+)", text)).documents() == ["a", "b"]
    assert site.restore(*advised(r"the archive with (--backup [\w.]+)", text)).documents() == ["a"]


@pytest.mark.parametrize(
    "step",
    [pytest.param((checked_restore.fsck, "check"), marks=pytest.mark.extended), (restore_command, "recover")],
)
def test_an_interrupted_restore_is_repeated(site, step):
    follower = site.follow()
    site.put("a")
    follower.catch_up()
    site.stop()
    node, options = site.new_node(), (site.place, "--policy", site.policy)
    # A kill leaves the folder that an interrupt would delete.
    with patch.object(*step, side_effect=KeyboardInterrupt), patch("tempfile.TemporaryDirectory.cleanup"):
        assert "run the command again" in node.restore(*options).text
    for _ in range(2):
        assert node.restore(*options).documents() == ["a"]
        assert "the data is complete up to" in node.text
    assert {each.name for each in node.data_dir.iterdir()} == {"store", "lock", "synced"}

    other = (*options, "--until", format_time(site.chains()[0].bases[0].link.at_us), "--yes")
    assert "move that folder out" in node.restore(*other).text
    shutil.move(node.data_dir / "store", site.folder / "moved")
    assert node.restore(*other).documents() == []
    site.replace_by(node)
    site.put("only here")
    site.stop()
    assert (node.restore(*other).code, "Keep it" in node.text) == (2, True)
    site.replace_by(node)
    assert site.books.get("t", "only here").data == {"key": "only here"}


def test_an_earlier_time_lists_what_it_undoes_and_asks(site):
    site.put("erased", "held")
    follower = site.follow()
    shop = site.client.ledger(site.client.create_ledger("shop", deletion_protection=False).name)
    shop.create_table("t")
    token = site.client.create_token("ada", datetime.now(UTC) + timedelta(days=1))
    site.client.add_grant("ada", "reader")
    before = now()
    shop.put("t", "last", {})
    site.books.erase("t", "erased", "all", reason="a mistake")
    site.books.place_hold("t", key="held", reason="a lawsuit")
    site.client.revoke_token(token.split("_")[1])
    site.client.remove_grant("ada", "reader")
    site.client.delete_ledger("shop")
    site.put("later")
    follower.catch_up()

    text = site.restore("--until", before).refused(2, "add --yes")
    for act in (
        "erasure of books/t/erased",
        "hold on books/t/held",
        "token",
        "grant ada:reader",
        "ledger shop",
    ):
        assert act in text
    early = site.restore("--until", before, "--yes")
    assert (early.documents(), early.documents("shop")) == (["erased", "held"], [])
    assert f"complete up to {before}" in early.text
    (until,) = advised(r"For all of them, restore with --until (\S+)", early.text)
    with patch.object(restore_command, "is_agreed", return_value=False):
        site.restore("--until", until).refused(2, "nothing was restored")
    with patch.object(restore_command, "is_agreed", return_value=True):
        whole = site.restore("--until", until)
    assert whole.documents("shop") == ["last"]
    assert "shop: equal to the record of its deletion" in whole.text
    too_late = site.restore("--until", format_time(parse_time(until) + 1), "--yes")
    assert "shop" not in roots_of(too_late.data_dir)
    assert re.search(rf"not undone: .* shop; --until {until}", too_late.text)


@pytest.mark.extended
def test_check_backup_replays_the_archive(site):
    follower = site.follow()
    site.put("a")
    succeeds(site.stele("verify", "books", "--policy", site.policy))
    before_end = now()
    site.put("b")
    follower.catch_up()
    report = json.loads(succeeds(steled("check-backup", site.place, "--policy", site.policy, "--json")).out)
    assert report["archive"]["complete_until"] > before_end
    assert report["archive"]["replayed_entries"] >= 2


@pytest.mark.extended
def test_the_wrong_log_key_is_found_before_the_download(site, new_site):
    site.put("a")
    site.follow()
    site.stop()
    node = NewNode(site.folder, new_site().folder / "log-key.pem")
    options = site.place, "--policy", site.policy
    with patch.object(checked_restore, "restore", side_effect=AssertionError):
        (option,) = advised("is lost, (--[a-z-]+)", node.restore(*options).refused(2))
    serve = [sys.executable, "-m", "node.cli.main", "serve", *map(str, node.options)]
    assert subprocess.run(serve, capture_output=True, timeout=60, check=False).returncode == 2
    assert node.restore(*options, option).documents() == ["a"]


def test_a_node_that_has_run_is_not_restored_again(site):
    site.follow()
    site.stop()
    node, options = NewNode(site.folder), (site.place, "--policy", site.policy)
    assert node.restore(*options).documents() == []
    with ServedNode(site.folder, node.settings):
        pass
    assert node.restore(*options).code == 2
