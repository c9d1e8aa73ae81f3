"""`stele backup prune` deletes no last copy: diverged histories, and expired or archived objects."""

from __future__ import annotations

import os
import shutil
import uuid
from hashlib import sha256

import obstore
import pytest
from obstore.exceptions import GenericError, PermissionDeniedError
from obstore.store import MemoryStore

from node.trust.keys.signing_keys import create_log_key
from stele.backup.mark import RESTORE_MARK
from stele.backup.repository import Backup, BackupFile, Lineage, Repository
from stele.client import BlockingClient
from tests.node.served import ServedNode
from tests.waiting import eventually

PLACE = "s3://bucket"
NEVER_RESTORED = Lineage(restores=())


def day(number, hour=0):
    return f"202601{number:02}T{hour:02}0000.000Z"


class Bucket:
    """An object store in memory that can archive objects, and refuses to delete missing ones."""

    def __init__(self, monkeypatch, stele):
        self.store, self.stele, self.count = MemoryStore(), stele, 0
        self.errors = {}
        monkeypatch.setattr("stele.backup.destination.open_store", lambda url, **_options: self.store)
        self.repository = Repository(PLACE)
        get, delete = obstore.get, obstore.delete

        def get_unless_refused(store, path, **options):
            if path in self.errors:
                raise self.errors[path]
            return get(store, path, **options)

        def delete_existing(store, paths):
            for path in [paths] if isinstance(paths, str) else paths:
                obstore.head(store, path)
                delete(store, path)

        monkeypatch.setattr(obstore, "get", get_unless_refused)
        monkeypatch.setattr(obstore, "delete", delete_existing)

    def add(self, index, lineage=NEVER_RESTORED, *, database=0, node="n0", name=None, reused=()):
        """The backup of the next day, with one new file."""
        self.count += 1
        content = bytes([self.count])
        file = BackupFile(name or f"{self.count:06}.sst", 1, self.count, sha256(content).hexdigest())
        backup = Backup(
            id=day(self.count),
            cluster="c",
            cluster_id="1" * 32,
            node=node,
            database=str(uuid.UUID(int=database)),
            applied_index=index,
            files=[file, *reused],
        )
        self.store.put(backup.path_of(file), content)
        backup = self.repository.complete(backup)
        if lineage:
            self.repository.set_lineage(backup, lineage)
        return backup

    def archive(self, path):
        self.errors[path] = GenericError("<Code>BlobArchived</Code>")

    def expire(self, path):
        self.store.delete(path)

    def prune(self, *options, keep=1, code=0):
        """The log positions of the backups that are left."""
        done = self.stele("backup", "prune", PLACE, "--keep", keep, *options)
        assert done.code == code, done.err
        return [each.applied_index for each in self.repository.backups()]


@pytest.fixture
def bucket(monkeypatch, alone):
    return Bucket(monkeypatch, alone)


def test_routine_pruning_leaves_one_backup(bucket):
    bucket.add(10, None)
    bucket.add(20, None, database=1)  # The node has installed a snapshot.
    bucket.add(30, database=2)
    fast = bucket.add(50, database=3, node="n1")
    bucket.add(40, Lineage((), concurrent=(fast.id,)), database=2)
    assert bucket.prune() == [50]
    assert len(bucket.store.list().collect()) == 3


@pytest.mark.parametrize("lineage", [None, NEVER_RESTORED])
def test_a_history_that_went_back_stays_apart_when_it_outgrows_the_former(bucket, lineage):
    for index in (10, 90, 15):
        bucket.add(index, lineage)
    assert bucket.prune() == [15, 90]
    for index in (100, 110, 120):
        bucket.add(index, lineage)
        assert bucket.prune() == [90, index]
    assert bucket.prune("--abandon", day(1), code=2) == [90, 120]
    assert bucket.prune("--abandon", day(2), "--abandon", day(6), code=2) == [90, 120]
    assert bucket.prune("--abandon", day(2)) == [120]


def test_a_later_backup_dates_a_restore_among_those_of_earlier_versions(bucket):
    bucket.add(10, None)
    bucket.add(20, None)
    bucket.add(30, None, node="n1", database=1)
    bucket.add(40, Lineage((day(2, 12),)), node="n1", database=1)
    assert bucket.prune() == [20, 40]


def test_a_volume_that_went_back_is_noticed_by_its_files(bucket):
    shared = bucket.add(5).files
    bucket.add(10, name="000009.sst", reused=shared)
    bucket.add(20, name="000009.sst", reused=shared)
    bucket.add(30, name="000009.sst")  # A snapshot has replaced all files.
    assert bucket.prune() == [10, 30]


@pytest.mark.system
def test_a_restore_without_a_recovery_begins_a_history(alone, tmp_path):
    place, data = tmp_path / "backups", tmp_path / "data"
    create_log_key(tmp_path / "log-key.pem")

    def write_and_back_up(node, names):
        with BlockingClient(node.url) as client:
            for name in names:
                client.create_ledger(f"ledger-{name}")
        return alone("backup", "create", place, "--endpoints", node.url, "-o", "json").json

    with ServedNode(tmp_path, {"data_dir": data}) as node:
        first, lost = write_and_back_up(node, "a"), write_and_back_up(node, "b")
    refused = alone("backup", "restore", place, data)
    shutil.rmtree(data / "store")
    restored = alone("backup", "restore", place, data, "--backup", first["id"])
    for each in (refused, restored):
        assert "steled recover" in each.err
        assert "steled repair" in each.err
    with ServedNode(tmp_path, {"data_dir": data}) as node:
        eventually(lambda: not (data / "store" / RESTORE_MARK).exists(), "the restore is recorded")
        assert alone("retention", "resume", "--yes", "--endpoints", node.url).code == 0
        longer = write_and_back_up(node, range(lost["applied_index"] - first["applied_index"]))
        newest = write_and_back_up(node, "c")
    assert longer["applied_index"] > lost["applied_index"]
    assert len(Repository(str(place)).lineages()[newest["id"]].restores) == 1
    undecided = alone("backup", "restore", place, tmp_path / "again")
    assert (undecided.code, lost["id"] in undecided.err, newest["id"] in undecided.err) == (1, True, True)
    assert alone("backup", "restore", place, tmp_path / "again", "--backup", newest["id"]).code == 0
    of_earlier_version = shutil.copytree(place, tmp_path / "old", ignore=shutil.ignore_patterns("lineage"))
    for folder in (place, of_earlier_version):
        pruned = alone("backup", "prune", folder, "--keep", 1)
        assert (pruned.code, lost["id"] in pruned.err) == (0, True)
        assert [each.id for each in Repository(str(folder)).backups()] == [lost["id"], newest["id"]]


@pytest.mark.parametrize("lose", [Bucket.archive, Bucket.expire])
def test_an_incomplete_backup_is_marked_and_neither_counted_nor_reused(bucket, alone, lose):
    *_, broken = (bucket.add(index) for index in (10, 20, 30, 40))
    columns = alone("backup", "list", PLACE, "-o", "csv").out.splitlines()[0]
    lose(bucket, broken.path_of(broken.files[0]))
    listed = alone("backup", "list", PLACE, "-o", "json").json
    assert [each["incomplete"] for each in listed] == [False, False, False, True]
    assert alone("backup", "list", PLACE, "-o", "csv").out.startswith(columns)
    assert alone("backup", "verify", PLACE).code == (1 if lose is Bucket.archive else 6)
    assert bucket.repository.kept_files(broken) == []
    assert bucket.prune(code=6) == [10, 20, 30, 40]
    assert bucket.prune(keep=2) == [20, 30, 40]
    bucket.add(50, Lineage((day(4, 12),)))
    assert bucket.prune() == [30, 40, 50]
    assert bucket.prune("--abandon", broken.id) == [50]


def test_a_job_that_may_not_read_files_still_reuses_them(bucket):
    backup = bucket.add(10)
    bucket.errors[backup.path_of(backup.files[0])] = PermissionDeniedError("AccessDenied")
    assert bucket.repository.kept_files(backup) == backup.files


def test_an_archived_manifest_stops_no_backup_and_is_not_deleted(bucket):
    bucket.archive(bucket.add(10).manifest_path)
    bucket.add(20)
    bucket.prune("--delete-unreadable", code=1)
    bucket.errors.clear()
    assert bucket.prune(keep=2) == [10, 20]


def test_the_only_backup_stays_although_its_manifest_is_damaged(bucket):
    bucket.store.put(bucket.add(10).manifest_path, b"{")
    bucket.prune("--delete-unreadable", code=6)
    assert list(bucket.repository.unreadable) == [day(1)]


@pytest.mark.system
def test_old_files_are_copied_again(stele, ledger, tmp_path):
    place = tmp_path / "backups"
    assert stele("backup", "create", place).code == 0
    repository = Repository(str(place))
    first = repository.get(None)
    assert repository.kept_files(first, 7) == first.files
    for file in first.files:
        os.utime(place / first.path_of(file), (0, 0))
    made = stele("backup", "create", place, "--reuse-days", 7, "-o", "json").json
    assert made["copied_size_bytes"] == made["size_bytes"]


def test_the_last_sound_backup_stays(bucket):
    *_, newest = (bucket.add(index) for index in (10, 20, 30))
    bucket.store.put(newest.path_of(newest.files[0]), b"x")
    assert bucket.prune(code=6) == [10, 20, 30]
    assert bucket.prune(keep=2) == [20, 30]


@pytest.mark.system
def test_a_volume_that_went_back_is_noticed_by_its_journals(alone, tmp_path, monkeypatch):
    # The backups of two nodes have no files in common.
    monkeypatch.setattr("stele.backup.histories._was_rolled_back", lambda *_: False)
    place, data = tmp_path / "backups", tmp_path / "data"
    create_log_key(tmp_path / "log-key.pem")

    def back_up(puts):
        with ServedNode(tmp_path, {"data_dir": data}) as node, BlockingClient(node.url) as client:
            if puts:
                client.delete_ledger("brief")
            client.create_ledger("brief", deletion_protection=False)
            client.create_ledger("cars")
            client.ledger("cars").create_table("cars")
            for _ in range(puts):
                client.ledger("cars").add("cars", {})
            return alone("backup", "create", place, "--endpoints", node.url, "-o", "json").json["id"]

    back_up(0)
    shutil.copytree(data, tmp_path / "old")
    lost = back_up(1)
    shutil.rmtree(data)
    (tmp_path / "old").rename(data)
    back_up(9)
    newest = back_up(1)
    assert alone("backup", "prune", place, "--keep", 1).code == 0
    assert [each.id for each in Repository(str(place)).backups()] == [lost, newest]


@pytest.mark.system
def test_a_job_without_access_to_lineages_creates_and_restores(bucket, alone, tmp_path, monkeypatch):
    listed = obstore.list

    def list_unless_lineage(store, prefix=None, **options):
        if prefix == "lineage":
            raise PermissionDeniedError("AccessDenied")
        return listed(store, prefix, **options)

    monkeypatch.setattr(obstore, "list", list_unless_lineage)
    with ServedNode(tmp_path) as node:
        assert alone("backup", "create", PLACE, "--endpoints", node.url).code == 0
        assert alone("backup", "restore", PLACE, tmp_path / "restored").code == 0
        second = alone("backup", "create", PLACE, "--endpoints", node.url, "-o", "json").json["id"]
    assert "--backup" in alone("backup", "restore", PLACE, tmp_path / "again").err
    assert alone("backup", "restore", PLACE, tmp_path / "again", "--backup", second).code == 0
