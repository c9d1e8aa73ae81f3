"""The function through which commands write files, and what it cleans up."""

import errno
import fcntl
import os
from unittest.mock import Mock

import pytest
from obstore.store import GCSStore

from stele.backup.repository import Repository
from stele.common import drafts
from stele.common.drafts import draft_folder, one_writer
from stele.common.files import replacing, write_whole


def test_only_abandoned_drafts_are_removed(tmp_path):
    kept = {"a.tmp", "a.part", ".stele-notes.tmp", f".stele-{'0' * 16}.part"}
    with replacing(tmp_path / "a") as slow, draft_folder(tmp_path) as folder:
        (tmp_path / f".stele-{'0' * 16}.d").mkdir()
        for name in (*kept, f".stele-{'0' * 16}.tmp", f".stele-{'0' * 16}.d/export"):
            (tmp_path / name).touch()
        write_whole(tmp_path / "a", b"fast")
        assert folder.is_dir()
        slow.write(b"slow")
    assert set(os.listdir(tmp_path)) == {"a", *kept}
    assert (tmp_path / "a").read_bytes() == b"slow"


def test_a_draft_that_is_removed_before_its_lock_is_made_again(tmp_path, monkeypatch):
    def late(*arguments):
        monkeypatch.undo()
        drafts.remove_abandoned(tmp_path)
        fcntl.flock(*arguments)

    monkeypatch.setattr(fcntl, "flock", late)
    write_whole(tmp_path / "a", b"whole")
    assert (tmp_path / "a").read_bytes() == b"whole"


def test_the_longest_name_on_a_file_system_without_locks(tmp_path, monkeypatch):
    monkeypatch.setattr(fcntl, "flock", Mock(side_effect=OSError(errno.ENOLCK, "No locks available")))
    path = tmp_path / ("a" * 255)
    with one_writer(path), replacing(path) as slow:
        write_whole(path, b"fast")
        slow.write(b"slow")
    assert path.read_bytes() == b"slow"


def test_the_file_is_synced_before_the_rename_and_the_folder_after_it(tmp_path, monkeypatch):
    path, synced = tmp_path / "a", []
    monkeypatch.setattr(os, "fsync", lambda each: synced.append((os.fstat(each).st_ino, path.exists())))
    write_whole(path, b"whole")
    assert synced == [(path.stat().st_ino, False), (tmp_path.stat().st_ino, True)]


def test_the_wait_for_another_writer_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(drafts, "_LOCK_WAIT_S", drafts._LOCK_PAUSE_S)
    with (
        one_writer(tmp_path / "a"),
        one_writer(tmp_path / "b"),
        pytest.raises(TimeoutError),
        one_writer(tmp_path / "a"),
    ):
        pass
    assert os.listdir(tmp_path) == []


def test_a_generation_of_google_is_not_taken_for_versioning(tmp_path, monkeypatch):
    monkeypatch.setattr("obstore.head", lambda *_: {"version": "1"})
    repository = Repository(str(tmp_path))
    assert repository.keeps_versions(Mock(files=[]))
    repository.store = Mock(spec=GCSStore)
    assert not repository.keeps_versions(Mock())


def test_a_lock_that_its_holder_has_just_deleted_is_taken_anew(tmp_path, monkeypatch):
    def late(*arguments):
        monkeypatch.undo()
        with one_writer(tmp_path / "a"):
            pass
        fcntl.flock(*arguments)

    monkeypatch.setattr(fcntl, "flock", late)
    with one_writer(tmp_path / "a"):
        monkeypatch.setattr(drafts, "_LOCK_WAIT_S", drafts._LOCK_PAUSE_S)
        with pytest.raises(TimeoutError), one_writer(tmp_path / "a"):
            pass
