"""A rehearsal with --keep replays only new segments, and stores its result as a base."""

import json
import os
import shutil
import stat
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.restore import backup_checks, checked_restore, kept_copy
from node.restore.rehearsals import read_rehearsals
from stele.backup.archive import Archive
from storage import keys
from storage.database import directory
from storage.database.engine import Cursor, Engine
from storage.store import Store
from storage.upkeep.clearing import Clearing
from tests.archive.archiving import NewNode, Site, keys_in, steled, succeeds
from tests.archive.test_forgeries import DAMAGE, append, segment_with
from tests.archive.test_rehearsals import forge_base

pytestmark = pytest.mark.system
extended = pytest.mark.extended

KEYS = ["first", "later", "still later"]


class Host:
    """A host that rehearses in `folder`."""

    def __init__(self, site, folder, place=None):
        self.site, self.place = site, place or site.place
        self.keep, self.file = folder / "keep", folder / "rehearsals"
        self.copy = self.keep / "checked-copy"

    def run(self, *options, policy=None):
        """Returns the exit code, and whether fsck has run."""
        given = "--policy", policy or self.site.policy, "--rehearsals", self.file, "--keep", self.keep
        with patch.object(checked_restore.fsck, "check", wraps=checked_restore.fsck.check) as fsck:
            self.done = steled("check-backup", self.place, *given, *options)
        print(self.done.out, self.done.err)
        return self.done.code, fsck.called

    def bases(self):
        return [each for each in read_rehearsals(self.file, "s3://none", print) if each.is_base]

    def restore(self):
        given = "--policy", self.site.policy, "--rehearsals", self.file
        return NewNode(self.site.folder).restore(self.place, *given)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """A lost cluster, whose later puts follow the last rehearsal."""
    site = Site(tmp_path_factory.mktemp("made"))
    try:
        follower = site.follow()
        site.put("first")
        follower.catch_up()
        (site.folder / "host").mkdir()
        assert Host(site, site.folder / "host").run() == (0, True)
        for key in KEYS[1:]:
            site.put(key)
            follower.catch_up()
    finally:
        site.stop()
    return site


@pytest.fixture
def host(made, tmp_path):
    folder = shutil.copytree(made.folder / "host", tmp_path / "host")
    return Host(made, folder, shutil.copytree(made.place, tmp_path / "place"))


def test_a_run_continues_the_copy_and_a_node_starts_from_its_base(host):
    host.keep.chmod(0o755)
    with patch.object(checked_restore, "restore", side_effect=AssertionError):
        assert host.run("--json") == (0, False)
    assert json.loads(host.done.out)["archive"]["stored_base"] == host.bases()[-1].backup
    assert (keys_in(host.copy), stat.S_IMODE(host.keep.stat().st_mode)) == (KEYS, 0o700)
    node = host.restore()
    assert node.documents() == KEYS
    assert "replayed 0 log records" in node.text
    succeeds(steled("fsck", node.data_dir))
    site = host.site
    try:
        site.replace_by(node)
        site.put("new")
    finally:
        site.stop()


def test_the_cost_follows_what_is_new(site):
    host, follower, costs = Host(site, site.folder), site.follow(), []
    for size in (20, 20 + 256):  # Opening a store reads the blocks after its last whole tile of 256.
        while site.books.put("t", os.urandom(8).hex(), {}).seq < size:
            pass
        follower.catch_up()
        assert host.run()[0] == 0
        state = (host.copy / "state.json").read_bytes()
        site.put(f"new {size}")
        follower.catch_up()
        rows, scan = [], Cursor.scan

        def counted(cursor, start, rows=rows, scan=scan):
            return (rows.append(row) or row for row in scan(cursor, start))

        with (
            patch.object(Archive, "read", autospec=True, side_effect=Archive.read) as read,
            patch.object(Engine, "get", autospec=True, side_effect=Engine.get) as get,
            patch.object(Cursor, "scan", counted),
        ):
            assert host.run() == (0, False)
        applied_index = json.loads(state)["applied_index"]
        assert min(each.args[1].last for each in read.call_args_list) == applied_index
        costs.append(get.call_count + len(rows))
    assert costs[1] < costs[0] + 150, costs


def test_an_erased_value_leaves_the_folder(site):
    secret, host = os.urandom(24).hex(), Host(site, site.folder)

    def holders():
        files = [each for each in host.keep.rglob("*") if each.is_file()]
        parts = [secret[start : start + 12].encode() for start in range(0, 48, 12)]
        return [each for each in files if any(part in each.read_bytes() for part in parts)]

    follower = site.follow()
    site.books.put("t", "ada", {"secret": secret})
    follower.catch_up()
    assert host.run() == (0, True)
    assert holders()
    site.books.delete("t", "ada")
    site.books.erase("t", "ada", "all", reason="asked")
    follower.catch_up()
    assert host.run() == (0, False)
    assert not holders()
    succeeds(steled("fsck", host.copy))


@pytest.mark.parametrize("damage", ["stranger", *(pytest.param(each, marks=extended) for each in DAMAGE)])
def test_a_forged_segment_fails_and_leaves_the_last_good_copy(host, tmp_path, damage):
    bases = host.bases()
    if damage == "stranger":
        append(host.place, Ed25519PrivateKey.generate())
    else:
        DAMAGE[damage](segment_with(host.place, "later"), segment_with(host.place, "still later"))
    assert host.run() == (1, False)
    assert (host.bases(), keys_in(host.copy)) == (bases, ["first"])
    host.restore().refused(1)


def test_a_forged_manifest_of_the_copys_base_is_not_trusted(host):
    assert host.run() == (0, False)
    for path in host.place.glob("archive/rehearsed/backups/*.json"):
        base = msgspec.json.decode(path.read_bytes(), type=checked_restore.Backup)
        path.write_bytes(msgspec.json.encode(msgspec.structs.replace(base, node="forger").with_hash()))
    with patch.object(checked_restore, "restore", wraps=checked_restore.restore) as download:
        assert host.restore().documents() == KEYS
    assert all(each.args[1].node != "forger" for each in download.call_args_list)
    assert host.run("--whole")[0] == 1


def test_a_failed_whole_check_ends_the_trust_even_during_a_run(host, tmp_path):
    forge_base(host.place, host.site.chains()[0].bases[0].backup, tmp_path / "forged")
    record = backup_checks.record

    def after_whole_check(*arguments):
        kept_copy.KeptCopy(host.keep, host.file).distrust()
        record(*arguments)

    other = Host(host.site, shutil.copytree(host.keep.parent, tmp_path / "other"), host.place)
    with directory.DirectoryLock(other.keep):
        assert other.run("--whole") == (1, True)
    assert not other.bases()
    with patch.object(backup_checks, "record", after_whole_check):
        assert host.run() == (2, False)
    assert (host.bases(), keys_in(host.copy)) == ([], KEYS)
    assert other.run() == (1, True)
    assert (other.bases(), keys_in(other.copy)) == ([], ["first"])


@extended
def test_a_whole_check_finds_damage_in_the_copy(host):
    assert (host.run("--whole"), len(host.bases())) == ((0, True), 1)
    with closing(Store.open(host.copy, ignore_mark=True)) as store:
        batch = store.engine.batch()
        batch.put(keys.table_use(store.ledger("books").number, 99), b"\0" * 32)
        store.engine.write(batch, sync=True)
    assert host.run() == (0, False)
    assert (host.run("--whole"), host.bases()) == ((1, True), [])
    assert host.run() == (0, True)


def test_a_second_run_is_refused(host):
    second = []

    def meanwhile(*arguments, original=backup_checks.store_rehearsed, **options):
        second.append(Host(host.site, host.keep.parent, host.place).run())
        return original(*arguments, **options)

    with patch.object(backup_checks, "store_rehearsed", meanwhile):
        assert host.run() == (0, False)
    assert (second, keys_in(host.copy)) == ([(2, False)], KEYS)


STEPS = {
    "replay": (checked_restore.Replay, "_sync", 1),
    "old copy moved": (Path, "rename", 3),
    "new copy moved": (kept_copy, "sync_directory", 1),
    "purge": (Clearing, "pending", 1),
    "upload": (backup_checks, "store_rehearsed", 1),
    "record": (backup_checks, "record", 1),
}


@pytest.mark.parametrize(
    "step", [each if each == "old copy moved" else pytest.param(each, marks=extended) for each in STEPS]
)
def test_the_files_that_a_kill_leaves_are_continued(host, tmp_path, step):
    (owner, name, number), calls = STEPS[step], []
    original = getattr(owner, name)

    def copy_first(*arguments, **options):
        calls.append(name)
        if len(calls) == number:
            shutil.copytree(host.keep.parent, tmp_path / "killed")
        return original(*arguments, **options)

    with patch.object(owner, name, copy_first):
        host.run()
    killed = Host(host.site, tmp_path / "killed", host.place)
    assert killed.copy.exists() == (step != "old copy moved")
    assert killed.run() == (0, False)
    assert keys_in(killed.copy) == KEYS
    assert {each.name for each in killed.keep.iterdir()} <= {"checked-copy", "lock", "base", "kept-by-steled"}


@extended
@pytest.mark.parametrize("change", ["version", "garbage", "table file"])
def test_an_unusable_copy_is_replaced_by_a_whole_check(host, change):
    path = host.copy / "state.json"
    if change == "version":
        path.write_text(json.dumps(json.loads(path.read_text()) | {"version": "AAAA"}))
    elif change == "garbage":
        path.write_bytes(b"{")
    else:
        max(host.copy.glob("store/*.sst"), key=lambda each: each.stat().st_size).unlink()
    assert host.run() == (0, True)
    assert (host.run(), keys_in(host.copy)) == ((0, False), KEYS)


@extended
def test_a_copy_must_meet_the_policy_of_each_run(host, site):
    bases = host.bases()
    assert host.run(policy=site.policy)[0] == 1
    assert (host.bases(), host.run()) == (bases, (0, False))


def test_unusable_options_are_refused(host):
    assert host.run("--backup", "any")[0] == 2
    assert steled("check-backup", host.place, "--policy", host.site.policy, "--keep", host.keep).code == 2
    host.keep = host.place / "keep"
    assert (host.run()[0], host.keep.exists()) == (2, False)
