"""Backups cost the same, and refuse the same, however many earlier backups there are."""

from __future__ import annotations

import gc
from collections import Counter

import obstore
import pytest
from msgspec.json import encode
from msgspec.structs import replace
from obstore.store import MemoryStore

from stele.backup.earlier import EarlierBackups
from stele.backup.repository import BackupFile, Repository
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

PLACE = "s3://bucket"


@pytest.fixture
def repository(monkeypatch):
    store = MemoryStore()
    monkeypatch.setattr("stele.backup.destination.open_store", lambda url, **_options: store)
    return Repository(PLACE)


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as node:
        node.ledger("cars")
        yield node.url


@pytest.fixture
def create(alone, url, repository):
    def run(code=0):
        done = alone("backup", "create", PLACE, "--endpoints", url, "-o", "json")
        assert done.code == code, done.err
        return done

    run()
    return run


def repeat_newest(repository, count, **changes):
    newest = repository.get(max(repository.manifests()))
    lineage = repository.lineage(newest.id)
    for _ in range(count):
        repository.set_lineage(repository.complete(replace(newest, **changes)), lineage)


def test_a_backup_reads_few_manifests_once_and_lists_no_files(repository, create, monkeypatch):
    get, listed, read, folders, counts = obstore.get, obstore.list, Counter(), set(), []
    monkeypatch.setattr(obstore, "get", lambda at, path, **more: read.update([path]) or get(at, path, **more))
    monkeypatch.setattr(obstore, "list", lambda at, folder: folders.add(folder) or listed(at, folder))
    for count in (10, 40):
        repeat_newest(repository, count)
        read.clear()
        create()
        assert max(read.values()) == 1
        counts.append(sum(not each.startswith("files/") for each in read))
    assert (counts, folders) == ([8, 8], {"backups", "lineage"})


def test_a_history_that_ended_long_ago_is_still_told_apart(repository, create, alone):
    repeat_newest(repository, 3)
    lost = repository.get(None)
    lineage = repository.lineage(lost.id)
    longer = tuple(replace(each, size=each.size + 1000) for each in lineage.journals)
    repository.set_lineage(lost, replace(lineage, journals=longer))
    create()
    repository.store.put(lost.manifest_path, b"unreadable for a night")
    create()
    repository.store.put(lost.manifest_path, encode(lost))
    repeat_newest(repository, 12)
    made = create()
    assert lost.id in made.err
    assert repository.lineage(made.json["id"]).diverged_from == (lost.id,)
    assert alone("backup", "prune", PLACE, "--keep", 1).code == 0
    assert list(repository.manifests()) == [lost.id, made.json["id"]]


@pytest.mark.parametrize("nights_before", [1, 2])
def test_a_backup_without_a_lineage_does_not_hide_a_lost_history(repository, create, alone, nights_before):
    create()
    lost = repository.get(None)
    lineage = repository.lineage(lost.id)
    longer = tuple(replace(each, size=each.size + 1000) for each in lineage.journals)
    repository.set_lineage(lost, replace(lineage, journals=longer))
    for _ in range(nights_before + 1):
        killed = create().json["id"]
    repository.store.delete(f"lineage/{killed}.json")
    for _ in range(4):
        made = create().json["id"]
        assert repository.lineage(made).diverged_from == (lost.id,)
    assert alone("backup", "prune", PLACE, "--keep", 1).code == 0
    assert lost.id in repository.manifests()


def test_a_copied_backup_of_another_cluster_is_noticed(repository, create):
    repeat_newest(repository, 12)
    other = replace(repository.backups()[5], cluster_id="0" * 32).with_hash()
    repository.store.put(other.manifest_path, encode(other))
    assert "another cluster" in create(1).err


def test_the_files_of_a_node_that_was_backed_up_long_ago_are_reused(repository, create):
    repeat_newest(repository, 12, node="n9", files=[])
    made = create().json
    assert made["copied_size_bytes"] < made["size_bytes"]


def test_a_file_that_only_an_old_backup_needs_is_not_replaced(repository, create):
    first = repository.get(None)
    repeat_newest(repository, 1, files=[])
    repeat_newest(repository, 1, files=[replace(each, sha256="0" * 64) for each in first.files])
    repeat_newest(repository, 5, files=[])
    repository.store.delete(first.manifest_path)
    assert "has changed since an earlier backup" in create(6).err


@pytest.mark.parametrize("command", ["list", "verify", "restore", "prune"])
def test_few_lists_of_files_are_in_memory(repository, create, alone, monkeypatch, tmp_path, command):
    repeat_newest(repository, 40)
    newest, get, counts = repository.get(None), obstore.get, []

    def count():
        return sum(
            type(each) is list and bool(each) and type(each[0]) is BackupFile for each in gc.get_objects()
        )

    def counted(store, path, **options):
        if path == newest.manifest_path:
            counts.append(count())
        return get(store, path, **options)

    gc.collect()
    before = count()
    monkeypatch.setattr(obstore, "get", counted)
    options = {"restore": [tmp_path / "data"], "prune": ["--keep", 20]}.get(command, [])
    assert alone("backup", command, PLACE, *options).code == 0
    assert max(counts) - before < 12


def test_the_last_backup_before_a_restore_is_read(repository, create):
    repeat_newest(repository, 8)
    ids = list(repository.manifests())
    # A break at a backup's own id precedes that backup.
    chosen = [each.id for each in EarlierBackups(repository, [ids[4]]).backups]
    assert chosen == [ids[0], ids[3], *ids[-2:]]
