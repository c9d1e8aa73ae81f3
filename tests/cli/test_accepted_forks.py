"""What `stele checkpoint save` says of a fork, and how exports are judged after one."""

import shutil
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from stele.audit import checkpoint_saving
from stele.audit.checkpoint_place import CheckpointPlace
from stele.client import BlockingLedger, Unavailable
from tests.cli.test_saved_checkpoints import Desk

pytestmark = pytest.mark.system


class Story(Desk):
    """A ledger with the checkpoints `saved`, and copies "at0" and "at1" of its node at the first two."""

    def begin(self):
        self.saved = []
        with self.serving():
            self.create()
            self.keep()
        self.copy("node", "at0")
        with self.serving():
            self.keep(900)
            self.genuine = self.export("genuine")
        self.copy("node", "at1")
        with self.serving():
            self.keep(1)
            self.keep(2)
            self.lost = self.export("lost")

    def copy(self, source, name):
        shutil.copytree(self.folder / source, self.folder / name)

    def keep(self, *amounts):
        self.pay(*amounts)
        self.save("books")
        self.saved.append(self.newest())

    def refusal(self):
        return self.run("checkpoint", "save", self.place, "books", code=6).err

    def accept(self, value="books"):
        return self.run("checkpoint", "save", self.place, "books", "--accept-fork", value).err

    def forge(self):
        """Return an export from "at0" that has the size of the second checkpoint, and another payment."""
        self.copy("at0", "forger")
        with self.serving("forger"):
            self.pay(100)
            return self.export("forged")


@pytest.fixture
def story(tmp_path):
    story = Story(tmp_path)
    story.begin()
    return story


def names(said, held, failed):
    return f"holds: {held or 'none'}. First that does not: {failed}" in said


def test_a_rewrite_and_a_restore_are_told_apart_also_after_a_fork(story):
    saved = story.saved
    with story.serving("at0"):
        story.pay(100, 1, 2, 3)
        assert names(story.refusal(), saved[0], saved[1])
    with story.serving("at1"):
        assert names(story.refusal(), saved[1], saved[2])
        story.pay(7)
        assert names(story.accept(), saved[1], saved[2])
        first_of_branch = story.newest()
    story.copy("at1", "at4")
    with story.serving("at1"):
        story.keep(8)
    for copy, held, failed in (
        ("at4", first_of_branch, saved[4]),
        ("node", saved[3], first_of_branch),
        ("at0", saved[0], saved[1]),
    ):
        with story.serving(copy):
            said = story.refusal()
        assert names(said, held, failed), said
        assert ("earlier accepted fork" in said) == (copy == "at0")


def test_no_checkpoint_holds_for_a_deleted_or_replaced_ledger(story):
    with story.serving():
        story.run("ledger", "delete", "books")
        assert names(story.refusal(), None, story.saved[0])
        story.create()
        assert names(story.refusal(), None, story.saved[0])
        story.run("ledger", "delete", "books")
        assert names(story.accept(), None, story.saved[0])


def test_a_failed_search_says_why_and_hides_no_fork(story, monkeypatch):
    with story.serving("at1"):
        with monkeypatch.context() as patch:
            patch.setattr(BlockingLedger, "consistency", Mock(side_effect=Unavailable("no leader")))
            next(story.place.rglob("01-*.json")).unlink()
            assert "object 1" in story.refusal()
            story.place = story.folder / "other"
            for number, each in enumerate((story.saved[0], story.saved[3])):
                CheckpointPlace(story.place).add(replace(each, number=number))
            assert "no leader" in story.refusal()
            assert "no leader" in story.accept()
        assert story.newest().forks == 1


@pytest.mark.extended
def test_the_search_reads_few_objects_and_sees_simultaneous_runs(story, monkeypatch):
    story.place = story.folder / "many"
    place, saved = CheckpointPlace(story.place), story.saved
    monkeypatch.setattr("stele.audit.checkpoint_place.sync_directory", Mock())
    for number in range(1_000):
        place.add(replace(saved[0 if number <= 321 else 3], number=number))
    for each in saved[1:3]:
        place.add(replace(each, number=321))
    reads, read = [], CheckpointPlace.read
    monkeypatch.setattr(CheckpointPlace, "read", lambda self, path: reads.append(path) or read(self, path))
    with story.serving("at1"):
        assert names(story.refusal(), saved[1], saved[2])
    assert len(reads) < 25


def test_a_forged_export_stays_forged_after_forks(story):
    forged = story.forge()
    story.verify(*forged, code=6)
    story.copy("at1", "again")
    for copy, value in (("at1", "books"), ("again", "books@2")):
        with story.serving(copy):
            story.pay(7, 8)
            story.accept(value)
        assert names(story.verify(*forged, code=6).err.rpartition("differs")[2], *story.saved[:2])
        story.verify(*story.genuine)
        story.verify(*story.lost)
    with story.serving("forger"):
        assert names(story.verify(code=6).err.rpartition("differs")[2], *story.saved[:2])


def test_an_export_from_between_a_restore_and_its_acceptance_is_not_called_forged(story):
    with story.serving("at0"):
        story.pay(100)
        early = story.export("early")
        story.pay(5)
        story.accept()
    assert str(story.saved[1]) in story.verify(*early, code=1).err.rpartition("contradicts")[2]
    with story.serving():
        story.accept("books@2")
    story.verify(*early, code=1)


@pytest.mark.extended
def test_an_export_of_a_lost_branch_passes_although_the_saving_clock_is_behind(story, monkeypatch):
    monkeypatch.setattr(checkpoint_saving, "_now", lambda: "2020-01-01T00:00:00.000000Z")
    with story.serving("at0"):
        story.pay(100)
        story.accept()
    story.verify(*story.genuine)
    story.verify(*story.lost)


@pytest.mark.extended
def test_a_checkpoint_of_a_later_branch_counts_for_the_branch_that_shares_it(story):
    with story.serving("at1"):
        story.pay(7)
        story.accept()
    story.copy("at1", "forger")
    with story.serving("at1"):
        story.keep(900)
    story.copy("at1", "restored")
    with story.serving("at1"):
        story.keep(1)
    with story.serving("restored"):
        story.pay(2, 3)
        story.accept("books@2")
        story.verify()
    with story.serving("forger"):
        story.pay(100)
        forged = story.export("forged")
    story.verify(*forged, code=6)


@pytest.mark.parametrize("has_times", [True, pytest.param(False, marks=pytest.mark.extended)])
def test_a_new_export_does_not_pass_as_a_part_of_the_lost_branch(tmp_path, monkeypatch, has_times):
    if not has_times:  # As after a correction of the ledger's time.
        fetch = checkpoint_saving.Saver._fetch
        monkeypatch.setattr(checkpoint_saving.Saver, "_fetch", lambda *a: replace(fetch(*a), sealed_at=None))
    story = Story(tmp_path)
    with story.serving():
        story.create()
        story.save("books")
    story.copy("node", "restored")
    story.copy("node", "forger")
    with story.serving():
        story.pay(*range(12))
        story.save("books")
    with story.serving("restored"):
        story.pay(900)
        story.accept()
    with story.serving("forger"):
        story.pay(100, 1, 2, 3, 4)
        forged = story.export("forged")
    story.run("verify", *forged, "--checkpoints", story.place, code=6)


@pytest.mark.extended
def test_a_fork_that_continues_one_of_two_simultaneous_checkpoints_is_not_called_forged(tmp_path):
    story, folders = Story(tmp_path), {}
    with story.serving():
        story.create()
        story.save("books")
    story.copy("node", "twin")
    place, other_place = story.place, shutil.copytree(story.place, tmp_path / "other")
    for amount, (folder, story.place) in enumerate((("node", place), ("twin", other_place))):
        story.variables["STELE_STATE_DIR"] = tmp_path / f"state-{folder}"
        with story.serving(folder):
            story.pay(amount)
            story.save("books")
        folders[story.newest().note] = folder
    CheckpointPlace(place).add(story.newest())
    for number, saved in enumerate(CheckpointPlace(place).newest("books")):
        story.place = shutil.copytree(place, tmp_path / f"place-{number}")
        story.variables["STELE_STATE_DIR"] = tmp_path / f"state-{number}"
        with story.serving(folders[saved.note]):
            story.accept()
            story.run("verify", "books", "--checkpoints", story.place)
