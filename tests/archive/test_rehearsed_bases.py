"""The bases that rehearsals store: what they upload, who can read them, and when they go."""

import shutil
from unittest.mock import patch

import msgspec
import pyrage
import pytest

from node.restore.checked_restore import CheckedRestore, Report, read_policies
from stele.backup import follow, rehearsed, rehearsed_upload
from stele.backup.archive import Archive
from stele.backup.chains import newest_of, read_chains
from stele.backup.rehearsed import rehearsed_repository, rehearsed_sources
from stele.backup.repository import Repository
from stele.backup.restore import restore
from stele.encryption import Identities, Recipients
from tests.archive.archiving import Site, keys_in, segments_in, succeeds
from tests.commands import stele

pytestmark = pytest.mark.system


class Rehearser:
    """Stores a checked database as a base, as `steled check-backup --keep` does."""

    def __init__(self, site, folder, place=None, identities=()):
        self.place, self.keep, self.warnings = place or site.place, folder, []
        self.identities = Identities.read(identities)
        self.source, report = newest_of(self.archive, pytest.fail), Report()
        folder.mkdir()
        policies = read_policies([site.policy])
        CheckedRestore(self.source, self.identities, policies, folder, report, lambda *_: None).run()
        assert report.passed
        self.at_us = report.complete_us

    @property
    def archive(self):
        return Archive(Repository(str(self.place)))

    def store(self, earlier_us=0, recipients=(), source=None):
        return rehearsed_upload.store_rehearsed(
            self.keep / "store",
            source or self.source,
            self.source.end.last,
            self.at_us - earlier_us,
            keep=self.keep,
            recipients=Recipients.parse(recipients),
            identities=self.identities,
            warn=self.warnings.append,
        )

    def ids(self):
        return list(rehearsed_repository(self.archive).manifests())

    def files(self):
        return set(self.place.glob("archive/rehearsed/files/*/*"))

    def found(self, *backups, until_us=None):
        source = self.source._replace(until_us=until_us)
        return rehearsed_sources(source, self.keep, {each.id for each in backups}, pytest.fail)

    def keys_of(self, backup, folder):
        (source,) = self.found(backup)
        assert source.is_rehearsed
        restore(source.repository, source.backup, folder, lambda _: None, identities=self.identities)
        return keys_in(folder)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("made"))
    try:
        follower = site.follow()
        site.put("a", "b")
        follower.catch_up()
    finally:
        site.stop()
    return site


@pytest.fixture
def rehearser(made, tmp_path):
    return Rehearser(made, tmp_path / "keep", shutil.copytree(made.place, tmp_path / "place"))


def reading():
    return patch.object(rehearsed_upload, "_copied", wraps=rehearsed_upload._copied)


def test_only_new_and_lost_files_are_read_and_uploaded(rehearser, tmp_path):
    first = rehearser.store(earlier_us=1)
    lost = next(each for each in first.files if each.name.endswith(".sst"))
    (rehearser.place / "archive/rehearsed" / first.path_of(lost)).unlink()
    (rehearser.keep / "store/999999.log").touch()
    with reading() as read:
        second = rehearser.store()
        assert rehearser.store() == second
    assert [each.args[0].name for each in read.call_args_list] == [lost.name, "999999.log"]
    assert len(rehearser.files()) == len(second.files) == len(first.files) + 1
    assert (rehearser.keys_of(second, tmp_path / "restored"), rehearser.warnings) == (["a", "b"], [])


def test_a_failed_upload_keeps_its_finished_files(rehearser):
    copied = rehearsed_upload._copied

    def failing(path, target):
        if path.name == "IDENTITY":
            raise KeyboardInterrupt
        return copied(path, target)

    with patch.object(rehearsed_upload, "_copied", failing), pytest.raises(KeyboardInterrupt):
        rehearser.store()
    assert rehearser.files()
    assert not rehearser.ids()
    assert len(rehearser.store().files) == len(rehearser.files())


def test_a_forged_manifest_lends_nothing_to_the_next_base(rehearser):
    first = rehearser.store()
    files = [msgspec.structs.replace(each, sha256="0" * 64) for each in first.files]
    forged = msgspec.structs.replace(first, files=files).with_hash()
    (rehearser.place / "archive/rehearsed" / first.manifest_path).write_bytes(msgspec.json.encode(forged))
    second = rehearser.store()
    assert (second.files, second.id > first.id) == (first.files, True)


def test_the_archiver_and_a_plain_restore_do_not_see_rehearsed_bases(rehearser):
    rehearser.store()
    source = newest_of(rehearser.archive, pytest.fail)
    assert (source.backup, source.is_rehearsed) == (rehearser.source.backup, False)


def test_a_base_is_offered_only_if_the_segments_lead_on_from_it(rehearser):
    base = rehearser.store(earlier_us=10)
    assert rehearser.found(base, until_us=rehearser.at_us - 10)
    assert not rehearser.found(base, until_us=rehearser.at_us - 11)
    for each in segments_in(rehearser.place):
        each.unlink()
    assert not rehearser.found(base)
    assert rehearser.found(rehearser.store())


def test_a_base_outlasts_its_successor_by_an_hour_of_the_chain(rehearser):
    hour_us = rehearsed.SUPERSEDED_AFTER_US
    ids = [rehearser.store(each).id for each in (3 * hour_us, 2 * hour_us, hour_us, hour_us - 1, 0)]
    assert (rehearser.ids(), rehearser.warnings) == (ids[2:], [])


def test_a_base_of_another_chain_is_not_offered_and_goes_with_its_chain(rehearser):
    own, source = rehearser.store(), rehearser.source
    link = msgspec.structs.replace(own.link, chain="20200101T000000Z-00000000")
    repository = rehearsed_repository(rehearser.archive)
    other = repository.complete(msgspec.structs.replace(own, link=link))
    assert [each.backup.id for each in rehearser.found(own, other)] == [own.id]
    rehearsed.remove_outdated(repository, read_chains(source.archive))
    assert rehearser.ids() == [own.id]


def test_an_incomplete_successor_replaces_no_base(rehearser):
    hour_us = rehearsed.SUPERSEDED_AFTER_US
    with patch.object(rehearsed_upload, "remove_outdated"):
        first = rehearser.store(3 * hour_us)
        (rehearser.keep / "store/999999.log").touch()
        second = rehearser.store(2 * hour_us)
    next(each for each in rehearser.files() if "999999" in each.name).unlink()
    rehearsed.remove_outdated(rehearsed_repository(rehearser.archive), read_chains(rehearser.archive))
    assert rehearser.ids() == [first.id, second.id]


def test_new_recipients_get_no_file_of_an_earlier_base(rehearser):
    rehearser.store(earlier_us=1)
    with patch.object(rehearsed_upload, "_check_recipients"):
        base = rehearser.store(recipients=[str(pyrage.x25519.Identity.generate().to_public())])
    paths = [rehearser.place / "archive/rehearsed" / base.path_of(each) for each in base.files]
    assert {each.read_bytes()[:19] for each in paths} == {b"age-encryption.org/"}


def test_a_destination_that_refuses_leaves_one_base_on_the_host(rehearser, tmp_path):
    before = sorted(rehearser.place.rglob("*"))
    with patch.object(rehearsed_upload, "rehearsed_repository") as opened:
        opened.return_value = refusing = Repository(str(rehearser.place))
        refusing.writer = lambda path: open(rehearser.place / "absent" / path, "wb")  # noqa: SIM115
        first, second = rehearser.store(earlier_us=1), rehearser.store()
    assert sorted(rehearser.place.rglob("*")) == before
    assert (len(rehearser.warnings), rehearser.found(first)) == (2, [])
    assert rehearser.keys_of(second, tmp_path / "restored") == ["a", "b"]
    assert second.files == first.files
    rehearser.store()
    assert not list(rehearser.keep.glob("base/files/*/*"))


def test_a_base_is_uploaded_only_for_the_recipients_of_both_chain_and_operator(site, tmp_path):
    own, other = (pyrage.x25519.Identity.generate() for _ in range(2))
    (tmp_path / "identity").write_text(f"{own}\n")
    names, others = (str(own.to_public()),), (str(other.to_public()),)
    site.put("a")
    site.follow(recipient=names).stop()
    rehearser = Rehearser(site, tmp_path / "keep", identities=[tmp_path / "identity"])
    for given in ((), others):
        rehearser.store(recipients=given)
    with patch.object(rehearsed_upload, "recipients_of_chain", return_value=()):  # A forger says so.
        rehearser.store()
    assert (len(rehearser.warnings), rehearser.files()) == (3, set())
    base = rehearser.store(recipients=names)
    assert base.recipients == names
    assert all(each.read_bytes().startswith(b"age-encryption.org/") for each in rehearser.files())
    assert rehearser.keys_of(base, tmp_path / "restored") == ["a"]


def test_a_base_from_before_an_erasure_goes_with_the_archivers_even_if_it_is_stored_later(site, tmp_path):
    site.put("secret")
    follower = site.follow()
    rehearser = Rehearser(site, tmp_path / "keep")
    base = rehearser.store()
    follower.stop()
    site.books.erase("t", "secret", "all", reason="asked")
    site.follow(whole=True).stop()
    succeeds(stele("backup", "prune", site.place, "--keep-days", 1))
    assert rehearser.ids() == [base.id]
    succeeds(stele("backup", "prune", site.place, "--keep-days", 0.0000001))
    assert (len(site.chains()[0].bases), rehearser.ids(), rehearser.files()) == (1, [], set())
    rehearser.store()
    assert (rehearser.ids(), rehearser.files()) == ([], set())


def test_list_and_verify_cover_rehearsed_bases(rehearser):
    base = rehearser.store()
    assert base.id in succeeds(stele("backup", "list", rehearser.place, "--archive")).err
    succeeds(stele("backup", "verify", rehearser.place))
    table = next(each for each in rehearser.files() if ".sst" in each.name)
    table.write_bytes(bytes(table.stat().st_size))
    verified = stele("backup", "verify", rehearser.place)
    assert (verified.code, table.name in verified.err) == (6, True)
    shutil.rmtree(rehearser.place / "archive/rehearsed")
    assert len(rehearser.store().files) == len(rehearser.files())
    succeeds(stele("backup", "verify", rehearser.place))


def test_a_restarted_archiver_counts_the_writes_since_its_base(site, monkeypatch):
    monkeypatch.setattr(follow, "BASE_AFTER_SIZE_BYTES", 100_000)
    follower = site.follow()
    site.books.put("t", "first", {"text": "x" * 60_000})
    follower.catch_up()
    follower.stop()
    follower = site.follow(until_base=False)
    follower.catch_up()
    assert len(site.chains()[0].bases) == 1
    site.books.put("t", "second", {"text": "x" * 60_000})
    follower.until_said("stored the base")
