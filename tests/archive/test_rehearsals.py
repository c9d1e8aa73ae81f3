"""A restore trusts a rehearsal only for the very data that has passed it."""

import hashlib
import os
import shutil
import signal
import subprocess
import time
from contextlib import closing
from unittest.mock import patch

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.restore import checked_restore, installation, verifier
from node.trust.keys.signing_keys import load_log_keys
from stele.backup.archive import Archive
from stele.backup.mark import RESTORE_MARK
from stele.backup.repository import BackupFile, Repository
from stele.backup.segment import SignedCheckpoint
from stele.encryption import Identities
from stele.format.times import format_time
from storage import keys
from storage.journal.blocks import Journal
from storage.store import Store
from tests.advice.following import advised
from tests.archive.archiving import NewNode, Site, steled, succeeds
from tests.archive.test_forgeries import DAMAGE, append, segment_with
from tests.commands import stele
from tests.forks import environment_of
from tests.releases import STELE, python_command, tree_of
from tests.waiting import eventually

pytestmark = pytest.mark.system

KEYS = ["in the base", "later", "rehearsed", "still later"]


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """A lost cluster with two bases. Only the first base and the put after it are rehearsed."""
    site = Site(tmp_path_factory.mktemp("made"))
    site.rehearsals = site.folder / "rehearsals"
    try:
        site.put("in the base")
        follower = site.follow()
        site.before_rehearsed = site.chains()[0].until_us
        site.put("rehearsed")
        follower.catch_up()
        succeeds(check(site, site.place, site.rehearsals))
        site.put("later")
        follower.catch_up()
        follower.stop()
        follower = site.follow(whole=True)
        site.put("still later")
        follower.catch_up()
        site.first, site.second = (each.backup for each in site.chains()[0].bases)
    finally:
        site.stop()
    return site


@pytest.fixture
def place(made, tmp_path):
    return shutil.copytree(made.place, tmp_path / "place")


def check(site, place, rehearsals, *options):
    return steled("check-backup", place, "--policy", site.policy, "--rehearsals", rehearsals, *options)


def restore(made, place, *options, rehearsals=None, policy=None):
    """Restore, and note whether fsck and the verifier have run."""
    given = "--policy", policy or made.policy, "--rehearsals", rehearsals or made.rehearsals
    with (
        patch.object(checked_restore.fsck, "check", wraps=checked_restore.fsck.check) as fsck,
        patch.object(checked_restore, "verifying", wraps=verifier.verifying) as verifying,
    ):
        node = NewNode(made.folder).restore(place, *given, *options)
    assert fsck.called == verifying.called
    node.is_checked = fsck.called
    return node


def forge_base(place, backup, folder):
    """Give a base a row that its journal contradicts, and a manifest with the right hashes."""
    repository = Archive(Repository(str(place))).bases
    checked_restore.restore(repository, repository.get(backup.id), folder, lambda _: None)
    with closing(Store.open(folder, ignore_mark=True)) as store:
        batch = store.engine.batch()
        batch.put(keys.table_use(store.ledger("books").number, 99), b"\0" * 32)
        store.engine.write(batch, sync=True)
    files = []
    for path in (folder / "store").iterdir():
        content = path.read_bytes()
        if path.name not in (RESTORE_MARK, "LOCK"):
            files.append(BackupFile(path.name, len(content), 1, hashlib.sha256(content).hexdigest()))
            (place / "archive/bases" / backup.path_of(files[-1])).write_bytes(content)
    forged = msgspec.structs.replace(backup, files=files).with_hash()
    (place / "archive/bases" / backup.manifest_path).write_bytes(msgspec.json.encode(forged))


def test_a_restore_takes_the_rehearsed_base_and_skips_the_long_checks(made):
    node = restore(made, made.place)
    assert (node.documents(), node.is_checked) == (KEYS, False)
    assert msgspec.json.decode(made.rehearsals.read_bytes())["complete_until"] in node.text
    succeeds(steled("fsck", node.data_dir))


@pytest.mark.extended
def test_the_newest_rehearsed_base_is_preferred(made, place, tmp_path):
    rehearsals = shutil.copy(made.rehearsals, tmp_path)
    succeeds(check(made, place, rehearsals))
    with patch.object(checked_restore, "restore", wraps=checked_restore.restore) as download:
        assert not restore(made, place, rehearsals=rehearsals).is_checked
    assert download.call_args.args[1].id == made.second.id


@pytest.mark.extended
def test_a_nightly_backup_is_rehearsed_too(site):
    site.put("a")
    succeeds(site.stele("backup", "create", site.place))
    site.rehearsals = site.folder / "rehearsals"
    succeeds(check(site, site.place, site.rehearsals))
    node = restore(site, site.place)
    assert (node.documents(), node.is_checked) == (["a"], False)


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("missing", marks=pytest.mark.extended),
        pytest.param("garbage", marks=pytest.mark.extended),
        "other digest",
        "in the destination",
    ],
)
def test_an_unusable_file_leads_to_all_checks(made, place, tmp_path, kind):
    path = (place if kind == "in the destination" else tmp_path) / "rehearsals"
    line = msgspec.json.decode(made.rehearsals.read_bytes())
    if kind != "missing":
        line |= {"digest": line["digest"][::-1]} if kind == "other digest" else {}
        path.write_bytes(b"\xff\n[]" if kind == "garbage" else msgspec.json.encode(line))
    node = restore(made, place, rehearsals=path)
    assert (node.documents(), node.is_checked, "--rehearsals" in node.done.err) == (KEYS, True, True)


def test_other_data_of_the_archive_gets_all_checks(made, place):
    assert restore(made, place, "--backup", made.second.id).is_checked
    earlier = restore(made, place, "--until", format_time(made.before_rehearsed), "--yes")
    assert (earlier.documents(), earlier.is_checked) == (["in the base"], True)


@pytest.mark.parametrize("lacking", ["file", "segment"])
def test_a_rehearsed_base_that_does_not_reach_the_end_is_passed_over(made, place, lacking):
    if lacking == "segment":
        segment_with(place, "later").unlink()
    else:
        own_file(made, place).unlink()
    node = restore(made, place)
    assert (node.documents(), node.is_checked) == (KEYS, True)


def own_file(made, place):
    """A file that only the first base has."""
    shared = {made.second.path_of(each) for each in made.second.files}
    paths = [made.first.path_of(each) for each in made.first.files if each.size_bytes]
    return next(place / "archive/bases" / each for each in paths if each not in shared)


def test_a_restore_whose_segments_are_pruned_is_repeated(made, place):
    download = checked_restore.restore

    def prune_afterwards(*arguments, **options):
        download(*arguments, **options)
        succeeds(stele("backup", "prune", place, "--keep-days", 0))

    with patch.object(checked_restore, "restore", prune_afterwards):
        restore(made, place).refused(2, "repeat the command")
    assert restore(made, place).documents() == KEYS


def test_a_changed_file_is_refused_and_the_other_base_is_named(made, place):
    path = own_file(made, place)
    path.write_bytes(bytes(reversed(path.read_bytes())))
    text = restore(made, place).refused(1)
    assert restore(made, place, *advised(r"add (--backup \S+)", text)).documents() == KEYS


@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("key", ["rehearsed", pytest.param("later", marks=pytest.mark.extended)])
def test_a_changed_segment_is_refused(made, place, damage, key):
    DAMAGE[damage](segment_with(place, key), segment_with(place, "still later"))
    restore(made, place, "--backup", made.first.id).refused(1)


def test_a_forged_base_is_refused_and_never_recorded(made, place, tmp_path):
    forge_base(place, made.first, tmp_path / "forged")
    restore(made, place, "--backup", made.first.id).refused(1, "use of table 99")
    assert check(made, place, tmp_path / "new", "--backup", made.first.id).code == 1
    assert (tmp_path / "new").read_bytes() == b""


@pytest.mark.parametrize("step", [(installation, "check_policies_early"), (checked_restore, "restore")])
def test_a_base_that_is_swapped_during_the_restore_is_not_taken(made, place, tmp_path, step):
    forged, original = shutil.copytree(place, tmp_path / "other"), getattr(*step)
    forge_base(forged, made.first, tmp_path / "forged")

    def swap_first(*arguments, **options):
        shutil.copytree(forged, place, dirs_exist_ok=True)
        return original(*arguments, **options)

    with patch.object(*step, swap_first), patch.object(Repository, "_cache"):
        node = restore(made, place, "--backup", made.first.id)
    assert node.code == 1 or steled("fsck", node.data_dir).code == 0


def test_a_segment_needs_the_log_key_and_true_checkpoints(made, place, tmp_path):
    stranger = shutil.copytree(place, tmp_path / "stranger")
    append(stranger, Ed25519PrivateKey.generate())
    restore(made, stranger).refused(1, "no log key of this cluster")
    (key,) = load_log_keys(made.node.config.log_key_path)
    append(place, key, checkpoints=[SignedCheckpoint(1, 1, "stele/books\n1\nAAAA\n\n", [])])
    restore(made, place).refused(1, "checkpoint")


def test_a_segment_needs_true_cosignatures(made, place):
    archive = Archive(Repository(str(place)))
    bodies = [archive.read(each).body(Identities()) for each in archive.names(archive.chain_ids()[0])]
    true = next(each for body in bodies for each in body.checkpoints if each.cosignatures)
    key_id, _, line = true.cosignatures[0]
    forged = msgspec.structs.replace(true, cosignatures=[(key_id, "another", line)])
    append(place, *load_log_keys(made.node.config.log_key_path), checkpoints=[forged])
    restore(made, place).refused(1, "checkpoint")


def test_a_rehearsal_does_not_stand_for_the_signed_root(made):
    with patch.object(Journal, "root", return_value=bytes(32)):
        node = restore(made, made.place)
    assert not node.is_checked
    node.refused(1, "root of the first")


def test_a_rehearsal_does_not_stand_for_the_policy(made, site):
    node = restore(made, made.place, policy=site.policy)
    node.refused(1, "$system: failed")
    node = restore(made, made.place, policy=site.policy, rehearsals=site.folder / "none")
    assert (node.code, node.is_checked) == (1, False)


def test_an_unusable_file_stops_a_rehearsal_before_its_work(made, place, tmp_path):
    with patch.object(checked_restore, "restore", side_effect=AssertionError):
        for path in (tmp_path / "no folder/rehearsals", place / "rehearsals"):
            assert check(made, place, path).code == 2


def test_a_used_node_id_is_found_before_the_long_checks(made):
    node = NewNode(made.folder)
    node.options = [str(each).replace(node.settings["node_id"] + ",", "n0,") for each in node.options]
    node.options[1] = "n0"
    with patch.object(checked_restore.fsck, "check", side_effect=AssertionError):
        node.restore(made.place, "--policy", made.policy).refused(2, "n0 was a member")


@pytest.mark.extended
@pytest.mark.parametrize(("share", "code", "is_checked"), [(1.1, 74, False), (0.6, 0, True)])
def test_little_space_is_found_before_the_long_checks(made, tmp_path, share, code, is_checked):
    """With room for only one of the checks, they run in turn."""
    free_bytes = 1 << 40
    with (
        patch.object(checked_restore, "_revisions_of", return_value=1),
        patch.object(checked_restore, "_SCRATCH_SIZE_BYTES", int(free_bytes * share)),
        patch.object(checked_restore.directory, "free_size_bytes", return_value=free_bytes),
    ):
        node = restore(made, made.place, rehearsals=tmp_path / "none")
    assert (node.code, node.is_checked) == (code, is_checked)


def test_a_verifier_that_is_killed_proves_nothing(made, tmp_path):
    start = subprocess.Popen

    def killed(*arguments, **options):
        process = start(*arguments, **options)
        os.kill(process.pid, signal.SIGKILL)
        return process

    with patch.object(verifier.subprocess, "Popen", killed):
        assert check(made, made.place, tmp_path / "new").code == 2
    assert (tmp_path / "new").read_bytes() == b""


@pytest.mark.extended
def test_an_archive_of_release_0_7_is_rehearsed_and_restored(site):
    site.put("a")
    follow = "-m", STELE, "backup", "follow", site.place, "--endpoints", site.node.url
    tree, site.rehearsals = tree_of("c50c2554"), site.folder / "rehearsals"
    with subprocess.Popen(python_command(tree, *follow), env=environment_of(tree)) as archiver:
        try:
            eventually(lambda: any(site.place.glob("archive/bases/backups/*.json")), "a base is stored")
            site.put("b")
            written_us = time.time_ns() // 1_000
            site.put("c")
            eventually(lambda: site.chains()[0].until_us > written_us, "the writes are archived")
        finally:
            archiver.terminate()
    succeeds(check(site, site.place, site.rehearsals))
    node = restore(site, site.place)
    assert (node.documents()[:2], node.is_checked) == (["a", "b"], False)
