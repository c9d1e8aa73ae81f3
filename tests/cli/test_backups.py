"""`stele backup`: what is copied, what is noticed, and what is left alone."""

from __future__ import annotations

import errno
import fcntl
import gc
import os
import resource
import shutil
import subprocess
import sys
import threading
import time
import uuid
import warnings
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path

import msgspec
import pytest
from obstore.store import MemoryStore

from stele.backup.create import Copying
from stele.backup.repository import Backup, BackupFile, Repository, RepositoryFailed
from stele.backup.restore import restore
from stele.client import Client
from stele.client.admin.database_copy import DatabaseCopy
from stele.wire.cluster import DatabaseFile
from storage.store import Store
from tests.cli.conftest import Stele

pytestmark = pytest.mark.system


@pytest.fixture
def backups(stele: Stele, ledger: str, tmp_path: Path) -> Path:
    """Two, with a document more in the second."""
    place = tmp_path / "backups"
    for number in range(2):
        assert stele("document", "put", ledger, "t", f"key-{number}", f'{{"n":{number}}}').code == 0
        made = stele("backup", "create", place, "-o", "json")
        assert made.code == 0, made.err
    return place


def files_of(place: Path) -> list[Path]:
    return [path for path in (place / "files").rglob("*") if path.is_file()]


def test_a_file_of_earlier_backups_is_not_replaced_by_another_content(
    stele: Stele, backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = DatabaseCopy.read

    async def damaged(copy: DatabaseCopy, file: DatabaseFile) -> AsyncIterator[bytes]:
        async for piece in read(copy, file):
            yield piece[::-1]

    monkeypatch.setattr(DatabaseCopy, "read", damaged)
    refused = stele("backup", "create", backups, "--whole")
    assert (refused.code, "has changed since an earlier backup" in refused.err) == (6, True)
    assert stele("backup", "verify", backups).code == 0


def test_pruning_removes_the_temporary_file_of_a_killed_backup(stele: Stele, backups: Path) -> None:
    staged = files_of(backups)[0].with_name("000123.sst-1#1")
    staged.write_bytes(b"contents that are erased later")
    assert "unfinished backup" in stele("backup", "prune", backups, "--keep", 1).err
    os.utime(staged, (0, 0))
    assert stele("backup", "prune", backups, "--keep", 1).code == 0
    assert not staged.exists()


DATABASE = "0a1b2c3d-0000-4000-8000-0123456789ab"
FOREIGN = (
    "files/invoices/a.pdf",
    "files/invoices/a#1",
    "files/logs/20260101.log-1",
    f"files/{DATABASE}/report-2026",
    f"files/{DATABASE}/copy/000001.sst-1",
    "backups/notes.json#1",
)


def old_file(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"old")
    os.utime(path, (0, 0))
    return path


@pytest.mark.parametrize("scheme", ["", "file://"])
def test_pruning_deletes_only_own_files_and_follows_no_link(
    stele: Stele, backups: Path, tmp_path: Path, scheme: str
) -> None:
    kept = [old_file(backups / each) for each in FOREIGN]
    kept += [old_file(tmp_path / "other" / each) for each in ("b", "000001.sst-1", "000001.sst-1#1")]
    (backups / "files" / str(uuid.uuid4())).symlink_to(tmp_path / "other")
    own = [f"files/{DATABASE}/CURRENT-1", "backups/20260101T000000.000Z.json#1"]
    left = [old_file(backups / each) for each in own]
    repository = Repository(str(backups))
    forged = {"database": "logs", "files": [BackupFile("20260101.log", 3, 1, "")], "applied_index": 0}
    repository.complete(msgspec.structs.replace(repository.get(None), **forged))
    pruned = stele("backup", "prune", f"{scheme}{backups}", "--keep", 1)
    assert (pruned.code, pruned.err) == (0, "")
    assert [each for each in kept + left if each.exists()] == kept


def test_pruning_an_object_store_deletes_only_own_files(monkeypatch: pytest.MonkeyPatch) -> None:
    store = MemoryStore()
    for path in (*FOREIGN, f"files/{DATABASE}/000001.sst-1"):
        store.put(path, b"old")
    monkeypatch.setattr("stele.backup.destination.open_store", lambda url, **_options: store)
    monkeypatch.setattr("stele.backup.repository.ORPHANED_AFTER", timedelta(days=-1))
    assert Repository("s3://bucket").remove_orphans() == 0
    assert {each["path"] for each in store.list().collect()} == set(FOREIGN)


@pytest.mark.parametrize("folder", ["backups", "files", "files/*"])
def test_nothing_is_written_or_deleted_through_a_link(
    stele: Stele, backups: Path, tmp_path: Path, folder: str
) -> None:
    (link,) = backups.glob(folder)
    outside = link.rename(tmp_path / "outside")
    link.symlink_to(outside)
    before = {each: each.stat().st_ino for each in outside.rglob("*")}
    for command in (("create", backups, "--whole"), ("prune", backups, "--keep", 1)):
        refused = stele("backup", *command)
        assert (refused.code, "symbolic link" in refused.err) == (1, True), refused.err
    assert {each: each.stat().st_ino for each in outside.rglob("*")} == before
    assert stele("backup", "restore", backups, tmp_path / "data").code == 0


def test_a_restore_follows_no_link_in_its_target(stele: Stele, backups: Path, tmp_path: Path) -> None:
    outside = old_file(tmp_path / "other" / "b")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "restoring").symlink_to(outside.parent)
    refused = stele("backup", "restore", backups, tmp_path / "data")
    assert (refused.code, "symbolic link" in refused.err) == (1, True)
    assert list(outside.parent.iterdir()) == [outside]


def test_only_what_is_new_is_copied(stele: Stele, backups: Path) -> None:
    (backups / "backups" / ".DS_Store").write_bytes(b"\0\0\0\1Bud1")  # As Finder leaves it.
    first, second = stele("backup", "list", backups, "-o", "json").json
    assert second["applied_index"] > first["applied_index"]
    assert backups.stat().st_mode & 0o777 == 0o700
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always", ResourceWarning)
        again = stele("backup", "create", backups, "-o", "json").json
        gc.collect()
    assert again["copied_size_bytes"] < again["size_bytes"]
    assert not [each for each in warned if "not closed" in str(each.message)], "an error may be printed"


def test_other_users_cannot_read_a_restored_database(stele: Stele, backups: Path, tmp_path: Path) -> None:
    assert stele("backup", "restore", backups, tmp_path / "data").code == 0
    database = tmp_path / "data" / "store"
    assert database.stat().st_mode & 0o007 == 0
    database.chmod(0o755)  # As after copying it by hand.
    Store.open(database.parent).close()
    assert database.stat().st_mode & 0o007 == 0


def test_root_restores_nothing_that_the_user_of_the_node_cannot_open(
    stele: Stele, backups: Path, tmp_path: Path
) -> None:
    target = tmp_path / "data"
    target.mkdir()
    try:
        os.chown(target, 54_321, -1)
    except PermissionError:
        pytest.skip("only root can give files away")
    refused = stele("backup", "restore", backups, target)
    assert refused.code != 0
    assert "setpriv --reuid 54321" in refused.err
    assert not list(target.iterdir())


def test_a_flipped_byte_is_named_and_nothing_is_restored(stele: Stele, backups: Path, tmp_path: Path) -> None:
    assert stele("backup", "verify", backups).code == 0
    newest = Repository(str(backups)).get(None)
    for file in newest.files:
        path = backups / newest.path_of(file)
        content = bytearray(path.read_bytes())
        if not content:
            continue
        content[len(content) // 2] ^= 1
        path.write_bytes(content)
        for command in (("verify", backups), ("restore", backups, tmp_path / "data")):
            refused = stele("backup", *command)
            assert refused.code == 6
            assert path.name in refused.err
        assert not list((tmp_path / "data").iterdir())
        content[len(content) // 2] ^= 1
        path.write_bytes(content)
    path = backups / newest.path_of(newest.files[0])
    path.unlink()
    assert f"{path.name} is missing" in stele("backup", "verify", backups).err


def test_a_flipped_bit_anywhere_in_a_table_is_noticed(backups: Path) -> None:
    repository = Repository(str(backups))
    made = repository.get(None)
    table = backups / "backups" / f"{made.id}.json"
    intact = table.read_bytes()
    for place, byte in enumerate(intact):
        table.write_bytes(intact[:place] + bytes([byte ^ 1]) + intact[place + 1 :])
        repository.backups()
        assert list(repository.unreadable) == [made.id], intact[: place + 1]


def test_pruning_keeps_the_last_backup_that_has_its_files(stele: Stele, backups: Path) -> None:
    older, newer = Repository(str(backups)).backups()
    (own, *_) = [each for each in newer.files if each not in older.files]
    (backups / newer.path_of(own)).unlink()
    assert stele("backup", "prune", backups, "--keep", 1).code == 6
    assert stele("backup", "verify", backups, "--backup", older.id).code == 0


def test_every_backup_is_verified_and_shared_files_are_read_once(
    stele: Stele, backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = Repository(str(backups))
    oldest, newest = repository.backups()
    read, opened = Repository.read, []

    def noted(self: Repository, backup: Backup, file: BackupFile) -> Iterator[bytes]:
        opened.append(backup.path_of(file))
        return read(self, backup, file)

    monkeypatch.setattr(Repository, "read", noted)
    verified = stele("backup", "verify", backups, "-o", "json").json
    assert [each["id"] for each in verified] == [oldest.id, newest.id]
    assert sorted(opened) == sorted({str(path.relative_to(backups)) for path in files_of(backups)})
    own = {oldest.path_of(each) for each in oldest.files} - {newest.path_of(each) for each in newest.files}
    path = backups / next(each for each in own if (backups / each).stat().st_size)
    path.write_bytes(path.read_bytes()[:-1])
    refused = stele("backup", "verify", backups, "-o", "json")
    assert refused.code == 6
    assert [each["id"] for each in refused.json] == [newest.id]
    assert f"{path.name} has changed" in refused.err
    assert f"needed by {oldest.id}" in refused.err
    assert "1 of 2 backups are damaged" in refused.err


def test_backups_that_are_pruned_during_a_check_are_not_called_damaged(
    stele: Stele, backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    oldest = Repository(str(backups)).backups()[0]
    read = Repository.read

    def pruned_first(self: Repository, backup: Backup, file: BackupFile) -> Iterator[bytes]:
        monkeypatch.undo()
        Repository(str(backups)).remove([oldest])
        return read(self, backup, file)

    monkeypatch.setattr(Repository, "read", pruned_first)
    assert stele("backup", "verify", backups).code == 0


def test_the_backup_that_contains_most_is_kept_and_restored(
    stele: Stele, backups: Path, tmp_path: Path
) -> None:
    """Earlier versions also made backups of nodes that were cut off from the cluster."""
    repository = Repository(str(backups))
    oldest, newest = repository.backups()
    stale = repository.complete(msgspec.structs.replace(oldest, node="n9"))
    assert stale.id > newest.id
    listed = stele("backup", "list", backups, "-o", "json")
    assert [each["id"] for each in listed.json] == [oldest.id, stale.id, newest.id]
    said = f"the backup {stale.id} of n9 has less than the older {newest.id}"
    assert said in listed.err
    assert stele("backup", "restore", backups, tmp_path / "data", "-o", "json").json["id"] == newest.id
    assert said in stele("backup", "restore", backups, tmp_path / "other", "--backup", stale.id).err
    assert stele("backup", "prune", backups, "--keep", 1).code == 0
    assert [each.id for each in repository.backups()] == [newest.id]


def test_a_recovered_cluster_replaces_the_former_one_also_with_less(stele: Stele, backups: Path) -> None:
    repository = Repository(str(backups))
    newest = repository.get(None)
    recovered = repository.complete(msgspec.structs.replace(newest, applied_index=1, recoveries=("n3-1",)))
    listed = stele("backup", "list", backups, "-o", "json")
    assert (listed.json[-1]["id"], listed.err) == (recovered.id, "")
    assert repository.get(None).id == recovered.id


def test_files_are_restored_together_and_a_failure_stops_the_others(backups, tmp_path, monkeypatch) -> None:
    repository, begun, ended = Repository(str(backups)), threading.Event(), []
    newest = repository.get(None)

    def read(backup, file):
        if file == newest.files[0]:
            assert begun.wait(30)
            raise RepositoryFailed("planted")
        begun.set()
        for _ in range(1_000):
            time.sleep(0.01)
            yield b"x"
        ended.append(file)

    monkeypatch.setattr(repository, "read", read)
    with pytest.raises(RepositoryFailed, match="planted"):
        restore(repository, newest, tmp_path / "data", lambda _: None)
    assert (ended, [*(tmp_path / "data").iterdir()]) == ([], [])


def test_a_restore_reports_each_byte_and_never_in_two_threads_at_once(backups, tmp_path) -> None:
    repository, done = Repository(str(backups)), 0
    newest = repository.get(None)

    def progress(size_bytes):
        nonlocal done
        before = done
        time.sleep(0.02)
        done = before + size_bytes

    restore(repository, newest, tmp_path / "data", progress)
    assert done == newest.size_bytes


def test_two_restores_do_not_mix_their_files(stele: Stele, backups: Path, tmp_path: Path) -> None:
    part = tmp_path / "data" / "restoring"
    part.mkdir(parents=True)
    (part / "left").touch()
    descriptor = os.open(part, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    refused = stele("backup", "restore", backups, tmp_path / "data")
    assert (refused.code, "another restore is writing to" in refused.err) == (1, True)
    assert (part / "left").exists()
    os.close(descriptor)
    assert stele("backup", "restore", backups, tmp_path / "data").code == 0
    assert not (tmp_path / "data" / "store" / "left").exists()


def test_a_new_backup_relies_on_nothing_that_is_gone(stele: Stele, backups: Path) -> None:
    newest = Repository(str(backups)).get(None)
    largest = backups / newest.path_of(max(newest.files, key=lambda each: each.size_bytes))
    content = largest.read_bytes()
    largest.unlink()
    made = stele("backup", "create", backups, "-o", "json").json
    assert stele("backup", "verify", backups, "--backup", made["id"]).code == 0
    largest.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    damaged = stele("backup", "verify", backups, "--backup", newest.id)
    assert (damaged.code, "create --whole" in damaged.err) == (6, True)
    assert stele("backup", "create", backups, "--node", newest.node, "--whole").code == 0
    whole = Repository(str(backups)).get(None)
    is_repaired = largest in [
        backups / whole.path_of(each) for each in whole.files
    ]  # Not after a compaction.
    assert stele("backup", "verify", backups, "--backup", newest.id).code == (0 if is_repaired else 6)


def test_files_that_are_pruned_meanwhile_are_missed(backups: Path) -> None:
    repository = Repository(str(backups))
    newest = repository.get(None)
    (backups / newest.path_of(newest.files[0])).unlink()
    with pytest.raises(RepositoryFailed, match="make it again"):
        repository.complete(newest)


def test_a_folder_that_is_renamed_meanwhile_is_missed(backups: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    repository = Repository(str(backups))
    newest = repository.get(None)
    moved = backups.with_name("moved")
    monkeypatch.setattr("stele.backup.repository.os.sync", lambda: moved.exists() or backups.rename(moved))
    try:
        with pytest.raises(RepositoryFailed, match="moved while the backup was made"):
            repository.complete(newest)
        assert files_of(backups) == []
    finally:
        shutil.rmtree(backups)
        moved.rename(backups)


def test_pruning_leaves_the_newest_whole(stele: Stele, backups: Path, tmp_path: Path) -> None:
    before = len(files_of(backups))
    assert stele("backup", "prune", backups, "--keep", 1).code == 0
    (left,) = stele("backup", "list", backups, "-o", "json").json
    assert len(files_of(backups)) < before
    assert stele("backup", "restore", backups, tmp_path / "data").code == 0
    assert stele("backup", "restore", backups, tmp_path / "data").code == 1
    assert stele("backup", "verify", backups, "--backup", left["id"]).code == 0
    assert stele("backup", "verify", backups, "--backup", "20260101T000000Z").code == 1


def test_the_backup_that_was_made_last_is_the_newest(stele: Stele, backups: Path) -> None:
    """Also when the clock was a century ahead once: pruning would else delete all but that one."""
    repository = Repository(str(backups))
    ahead = repository.complete(msgspec.structs.replace(repository.get(None), id="20990101T000000.000Z"))
    made = stele("backup", "create", backups, "-o", "json").json
    assert made["id"] > ahead.id
    assert repository.get(None).id == made["id"]


def test_pruning_removes_what_a_backup_that_broke_off_has_left(stele: Stele, backups: Path) -> None:
    before = files_of(backups)
    folder = backups / "files" / str(uuid.uuid4())
    folder.mkdir()
    for name, age_s in (("000001.sst-1", 2 * 86_400), ("000002.sst-1", 0)):
        (folder / name).write_bytes(b"left")
        modified_s = time.time() - age_s
        os.utime(folder / name, (modified_s, modified_s))
    assert stele("backup", "prune", backups, "--keep", 9).code == 0
    assert sorted(files_of(backups)) == sorted([*before, folder / "000002.sst-1"]), "it may be on its way"


async def test_a_copy_that_breaks_off_goes_on_with_what_is_missing(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read, files = DatabaseCopy.read, []

    async def broken(copy: DatabaseCopy, file: DatabaseFile) -> object:
        files.append(file.name)
        async for piece in read(copy, file):
            yield piece
        if len(files) in (2, 4):
            raise ConnectionResetError

    monkeypatch.setattr(DatabaseCopy, "read", broken)
    repository = Repository(str(tmp_path / "backups"), create=True)
    async with Client(os.environ["STELE_ENDPOINTS"], only_these=True) as client:
        backup = await Copying(client, repository, lambda *_: None).run(None)
    repository.complete(backup)
    assert stele("backup", "verify", tmp_path / "backups").code == 0
    assert len(files) > len(backup.files)


def test_backups_of_two_clusters_are_told_apart(stele: Stele, backups: Path, tmp_path: Path) -> None:
    """Also when both clusters have the same name."""
    repository = Repository(str(backups))
    own = repository.get(None)
    assert own.cluster_id
    repository.complete(msgspec.structs.replace(own, cluster_id=""))  # As earlier versions wrote it.
    assert stele("backup", "create", backups).code == 0
    other = repository.complete(msgspec.structs.replace(own, cluster_id="0" * 32))
    refused = stele("backup", "create", backups)
    assert (refused.code, "a place of its own" in refused.err) == (1, True)
    refused = stele("backup", "restore", backups, tmp_path / "data")
    assert (refused.code, "choose one with --backup" in refused.err) == (1, True)
    assert len(stele("backup", "verify", backups, "-o", "json").json) == 5
    refused = stele("backup", "prune", backups, "--keep", 1)
    assert (refused.code, "choose one with --cluster" in refused.err) == (2, True)
    assert stele("backup", "prune", backups, "--keep", 1, "--cluster", "unknown").code == 2
    assert len(repository.backups()) == 5
    assert stele("backup", "prune", backups, "--keep", 1, "--cluster", own.cluster_id).code == 0
    assert [each.cluster_id for each in repository.backups()] == ["", "0" * 32, own.cluster_id]
    assert stele("backup", "prune", backups, "--keep", 1, "--cluster", "").code == 0
    assert stele("backup", "verify", backups, "--backup", other.id).code == 0


def test_a_rehearsal_neither_locks_production_out_nor_displaces_it(
    stele: Stele, backups: Path, tmp_path: Path
) -> None:
    repository = Repository(str(backups))
    first, second = repository.backups()
    rehearsal = repository.complete(msgspec.structs.replace(first, recoveries=("n3-1",)))
    assert stele("backup", "prune", backups, "--keep", 1).code == 0
    assert repository.backups() == [second, rehearsal]
    made = stele("backup", "create", backups, "-o", "json")
    assert (made.code, rehearsal.id in made.err) == (0, True)
    refused = stele("backup", "restore", backups, tmp_path / "data")
    assert (refused.code, "--backup" in refused.err) == (1, True)
    assert stele("backup", "prune", backups, "--keep", 1, "--abandon", rehearsal.id).code == 0
    assert [each.id for each in repository.backups()] == [made.json["id"]]


def test_a_second_restore_replaces_the_first(
    stele: Stele, backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = Repository(str(backups))
    abandoned = {"recoveries": ("n3-100", "n4-200"), "applied_index": 10**9}
    repository.complete(msgspec.structs.replace(repository.get(None), **abandoned))
    monkeypatch.setattr("stele.cli.backups.copies._recoveries", lambda client: ("n5-300",))
    made = stele("backup", "create", backups, "-o", "json")
    assert repository.get(None).id == made.json["id"]


def test_a_damaged_table_leaves_the_other_backups_usable(stele: Stele, backups: Path, tmp_path: Path) -> None:
    oldest, newest = Repository(str(backups)).backups()
    table = backups / "backups" / f"{oldest.id}.json"
    table.write_bytes(table.read_bytes()[:100])
    for code, *command in (
        (0, "list", backups),
        (6, "verify", backups),
        (0, "restore", backups, tmp_path / "data"),
    ):
        done = stele("backup", *command)
        assert (done.code, f"{table.name} is not a backup manifest" in done.err) == (code, True), done.err
    assert stele("backup", "create", backups).code == 0
    assert stele("backup", "verify", backups, "--backup", oldest.id).code == 6
    files = files_of(backups)
    refused = stele("backup", "prune", backups, "--keep", 1)
    assert (refused.code, "--delete-unreadable" in refused.err) == (1, True)
    assert files_of(backups) == files
    assert stele("backup", "prune", backups, "--keep", 2, "--delete-unreadable").code == 0
    assert not table.exists()
    assert stele("backup", "verify", backups, "--backup", newest.id).code == 0
    (backups / "backups" / f"{Repository(str(backups)).get(None).id}.json").write_bytes(b"{}")
    assert stele("backup", "restore", backups, tmp_path / "other").code == 6, (
        "the newest is not the one restored"
    )


@pytest.mark.parametrize("command", [("list",), ("verify",), ("prune", "--keep", 1), ("restore", "data")])
def test_a_mistyped_place_is_not_created(alone: Stele, tmp_path: Path, command: tuple[object, ...]) -> None:
    refused = alone("backup", command[0], tmp_path / "typo", *command[1:])
    assert (refused.code, f"there is no directory {tmp_path / 'typo'}" in refused.err) == (1, True)
    assert not (tmp_path / "typo").exists()
    (tmp_path / "typo").mkdir()
    refused = alone("backup", command[0], tmp_path / "typo", *command[1:])
    assert (refused.code, "holds no backup" in refused.err) == (1, True)


def test_a_restore_to_a_full_disk_names_it_and_leaves_nothing(
    stele: Stele, backups: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patched:
        patched.setattr("stele.backup.restore.os.fsync", full)
        refused = stele("backup", "restore", backups, tmp_path / "data")
    assert (refused.code, f"{tmp_path / 'data'}: No space left on device" in refused.err) == (1, True)
    assert not list((tmp_path / "data").iterdir())


def test_a_backup_to_a_full_disk_names_the_place_and_the_next_one_completes(
    stele: Stele, backups: Path, tmp_path: Path
) -> None:
    """A limit on the size of files stands in for the disk: writes fail after some of them."""
    command = [sys.executable, "-m", "stele.cli.main", "backup", "create", str(tmp_path / "small")]
    size_bytes = max(each.stat().st_size for each in files_of(backups)) // 2
    limit = partial(resource.setrlimit, resource.RLIMIT_FSIZE, (size_bytes, size_bytes))
    refused = subprocess.run(command, preexec_fn=limit, capture_output=True, text=True)
    assert refused.returncode == 1, refused.stderr
    assert f"stele: {tmp_path / 'small'}: files/" in refused.stderr
    assert stele("backup", "create", tmp_path / "small").code == 0
    assert stele("backup", "verify", tmp_path / "small").code == 0


def test_backups_that_may_be_of_several_clusters_are_kept(stele: Stele, backups: Path) -> None:
    """Earlier versions did not record the cluster's id."""
    repository = Repository(str(backups))
    own = repository.get(None)
    for each in repository.backups():
        table = msgspec.structs.replace(each, cluster_id="", sha256="")
        (backups / "backups" / f"{each.id}.json").write_bytes(msgspec.json.encode(table))
    other = msgspec.structs.replace(own, cluster_id="", database="another", files=[])
    others = [repository.complete(other).id for _ in range(2)]
    refused = stele("backup", "prune", backups, "--keep", 1)
    assert (refused.code, f"add --cluster {own.cluster}" in refused.err) == (1, True)
    assert len(repository.backups()) == 4
    assert stele("backup", "create", backups, "--node", own.node).code == 0  # The same database as the first.
    pruned = stele("backup", "prune", backups, "--keep", 1)
    assert (pruned.code, "kept 2 backups of an earlier version" in pruned.err) == (0, True)
    assert [each.id for each in repository.backups()][:-1] == others
    assert stele("backup", "prune", backups, "--keep", 1, "--cluster", "").code == 0
    assert [each.id for each in repository.backups()][:-1] == others[1:]


def test_a_backup_that_is_made_while_another_is_pruned_is_not_left_incomplete(
    backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository = Repository(str(backups))
    oldest, newest = repository.backups()
    delete = Repository._delete

    def complete_first(self: Repository, paths: list[str]) -> None:
        if any(each.startswith("files/") for each in paths):
            monkeypatch.undo()
            Repository(str(backups)).complete(oldest)
        delete(self, paths)

    monkeypatch.setattr(Repository, "_delete", complete_first)
    with pytest.raises(RepositoryFailed, match="make it again"):
        repository.remove([oldest])
    assert [each.id for each in repository.backups()] == [newest.id]


def test_a_mistyped_url_is_no_directory(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert stele("backup", "create", "s3:/bucket/folder").code == 1
    assert not (tmp_path / "s3:").exists()


def test_backups_and_exports_are_private(stele: Stele, ledger: str, tmp_path: Path) -> None:
    place = tmp_path / "shared"
    place.mkdir()
    (place / "export").touch()
    assert stele("backup", "create", place).code == 0
    assert stele("export", ledger, "-o", place / "export").code == 0
    assert {each.stat().st_mode & 0o077 for each in place.rglob("*")} == {0}


def test_an_export_replaces_the_target_of_a_link(stele: Stele, ledger: str, tmp_path: Path) -> None:
    link, target = tmp_path / "latest", tmp_path / "export"
    target.touch()
    link.symlink_to(target.name)
    assert stele("export", ledger, "-o", link).code == 0
    assert link.is_symlink()
    assert ledger in target.read_text()
