"""What a rehearsal with --keep does when files are lost, a failure lasts, or there is no archive."""

# ruff: noqa: F811

import shutil
import stat
from unittest.mock import patch

import msgspec
import pytest

from node.restore import checked_restore
from stele.backup import rehearsed_upload
from stele.backup.repository import RepositoryFailed
from tests.archive.archiving import NewNode, keys_in, segments_in, succeeds
from tests.archive.test_forgeries import segment_with
from tests.archive.test_kept_copy import KEYS, Host, host, made  # noqa: F401

pytestmark = pytest.mark.system


def take_from(host, key):
    """Delete the segments from the one with a key on. Returns a function that puts them back."""
    first = segment_with(host.place, key)
    taken = {each: each.read_bytes() for each in segments_in(host.place) if each >= first}
    for each in taken:
        each.unlink()
    return lambda: [each.write_bytes(content) for each, content in taken.items()]


def downloads():
    return patch.object(checked_restore, "restore", wraps=checked_restore.restore)


def test_a_lost_segment_before_the_copy_leaves_it_trusted(host):
    assert host.run()[0] == 0
    segment_with(host.place, "later").unlink()
    assert (host.run("--whole")[0], host.run()) == (1, (0, False))
    assert host.restore().documents() == KEYS


def test_a_truncated_archive_fails_until_it_is_repaired_or_given_up(host, tmp_path):
    assert host.run()[0] == 0
    put_back = take_from(host, "later")
    assert (host.run("--whole")[0], host.run(), keys_in(host.copy)) == (1, (1, False), KEYS)
    put_back()
    assert host.run() == (0, False)
    take_from(host, "later")
    host.copy.rename(tmp_path / "elsewhere")
    assert (host.run(), keys_in(host.copy)) == ((0, True), ["first"])


def test_a_whole_check_fails_without_the_copys_base(host):
    shutil.rmtree(host.place / "archive/rehearsed")
    assert (host.run("--whole")[0], host.run()) == (1, (0, False))


@pytest.mark.extended
def test_damaged_files_of_a_base_are_uploaded_anew(host):
    assert host.run()[0] == 0
    for each in host.place.glob("archive/rehearsed/files/*/*.sst*"):
        each.write_bytes(bytes(each.stat().st_size))
    assert (host.run("--whole")[0], host.run()) == (1, (0, False))
    assert host.restore().documents() == KEYS


@pytest.mark.extended
def test_the_copy_follows_a_recovery_but_not_the_loss_of_its_chain(site):
    host, follower = Host(site, site.folder), site.follow()
    site.put("a")
    follower.catch_up()
    assert host.run() == (0, True)
    site.stop()
    earlier = shutil.copytree(site.place, site.folder / "earlier")
    site.replace_by(host.restore())
    site.put("b")
    site.follow().catch_up()
    assert (host.run(), keys_in(host.copy)) == ((0, True), ["a", "b"])
    host.place = earlier
    assert (host.run(), keys_in(host.copy)) == ((1, False), ["a", "b"])


def test_only_a_folder_of_its_own_is_used(host, tmp_path):
    host.place = host.place.rename(host.keep / "place")
    assert host.run() == (2, False)
    host.keep = tmp_path / "other"
    (host.keep / "lost+found").mkdir(parents=True)
    (host.keep / "base").mkdir()
    host.keep.chmod(0o755)
    assert (host.run(), stat.S_IMODE(host.keep.stat().st_mode)) == ((2, False), 0o755)
    (host.keep / "base").rmdir()
    assert host.run() == (0, True)


@pytest.mark.parametrize("reader", ["restore", pytest.param("whole", marks=pytest.mark.extended)])
def test_a_local_base_stays_while_it_is_read(host, reader):
    original, waiting = checked_restore.restore, [Host(host.site, host.keep.parent, host.place)]

    def meanwhile(repository, *arguments, **options):
        if waiting:
            assert str(host.keep) in repository.place
            put_back()
            assert waiting.pop().run()[0] == 0
        return original(repository, *arguments, **options)

    shutil.rmtree(host.place / "archive/rehearsed")
    with patch.object(rehearsed_upload, "rehearsed_repository", side_effect=RepositoryFailed("denied")):
        put_back = take_from(host, "still later")
        assert host.run()[0] == 0
        with patch.object(checked_restore, "restore", meanwhile):
            if reader == "whole":
                assert host.run("--whole")[0] == 0
            else:
                given = "--policy", host.site.policy, "--rehearsals", host.file, "--kept", host.keep
                assert NewNode(host.site.folder).restore(host.place, *given).documents() == KEYS
        assert host.run()[0] == 0
    assert len(list(host.keep.glob("base/backups/*"))) == 1


def test_a_lasting_failure_is_not_downloaded_again(host):
    lost = segment_with(host.place, "later")
    content = lost.read_bytes()
    lost.unlink()
    with downloads() as download:
        assert (host.run()[0], download.call_count) == (1, 0)
        shutil.rmtree(host.copy)
        assert (host.run()[0], host.run()[0], download.call_count) == (1, 1, 1)
    lost.write_bytes(content)
    (host.keep / "failed").unlink()
    assert host.run() == (0, True)


@pytest.mark.extended
def test_without_an_archive_each_backup_is_checked_once(site):
    host = Host(site, site.folder)
    for options in ((), ("--without-archive",)):
        site.put(f"key {len(options)}")
        succeeds(site.stele("backup", "create", site.place))
        assert [host.run(*options), host.run(*options)] == [(0, True), (0, False)]
    assert host.run("--whole", "--without-archive") == (0, True)


@pytest.mark.extended
def test_a_base_repeats_no_unproved_claim_of_the_archivers_manifest(host):
    (path,) = host.place.glob("archive/bases/backups/*.json")
    base = msgspec.json.decode(path.read_bytes(), type=checked_restore.Backup)

    def run_with(**claims):
        path.write_bytes(msgspec.json.encode(msgspec.structs.replace(base, **claims).with_hash()))
        return host.run()[0]

    link = msgspec.structs.replace(base.link, continues={"forged": 1})
    assert run_with(recoveries=("forged",), link=link) == 0
    assert not any(b"forged" in each.read_bytes() for each in host.place.glob("archive/rehearsed/backups/*"))
    assert run_with(cluster="forged") == 1
