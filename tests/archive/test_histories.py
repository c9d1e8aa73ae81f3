"""Several histories in one archive, and pruning."""

import json
import os
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import Mock, patch

import pytest
from obstore.exceptions import GenericError

from node.restore import stored_journals
from stele.backup import follow
from stele.backup.archive import SegmentName
from stele.backup.chains import Base, Chain, history_ends
from stele.backup.repository import ChainLink, Repository
from stele.cli.backups import archives
from stele.cli.backups import commands as backups
from stele.format.times import datetime_of, format_time
from tests.advice.following import advised
from tests.archive.archiving import now, segments_in, steled, succeeds
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


def archive(site, *keys, **options):
    """Run an archiver until it has a new base and then these documents."""
    follower = site.follow(**options)
    site.put(*keys)
    follower.catch_up()
    follower.stop()


def files_in(place):
    return {each for each in (place / "archive").rglob("*") if each.is_file()}


def prune_since(site, since_us, *options):
    """Prune with the number of days that reaches back to a time."""
    with patch.object(backups, "datetime", wraps=datetime) as clock:
        clock.now.return_value = datetime_of(since_us)
        return site.stele("backup", "prune", site.place, "--keep-days", 0, *options)


def test_a_restored_cluster_continues_the_archive(site):
    archive(site, "first")
    site.replace_by(site.restore())
    old_policy = site.policy.rename(site.folder / "old.policy")
    succeeds(site.stele("policy", "make", "books", "--required", 1, "-o", site.policy))
    archive(site, "second")
    assert site.restore().documents() == ["first", "second"]
    text = site.new_node().restore(site.place, "--policy", old_policy).refused(2, "'a fire'")
    accepted = advised(r"accept it with (--backup \S+)", text)
    with patch.object(stored_journals, "SIGNING_DELAY_US", 0):
        outdated = site.new_node().restore(site.place, "--policy", old_policy, *accepted)
    assert outdated.documents() == ["first", "second"]
    assert "warning: the policy does not prove" in outdated.text
    assert "'a fire'" in outdated.text
    assert "warning" not in succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0)).err
    assert len(site.chains()) == 1
    assert site.restore().documents() == ["first", "second"]


def test_a_rehearsal_that_has_archived_to_the_same_place_is_not_restored_unasked(site):
    archive(site, "real")
    production = site.chains()[0].bases[-1].backup.id
    site.replace_by(rehearsal := site.restore())
    archive(site, "a test payment")
    site.restore().refused(2, f"on {rehearsal.settings['node_id']},", "'a fire'")
    assert site.restore("--backup", production).documents() == ["real"]


@pytest.mark.extended
def test_two_restores_from_one_archive_are_never_mixed(site):
    archive(site, "shared")
    for restored, key in zip([site.restore(), site.restore()], ("left", "right"), strict=True):
        site.replace_by(restored)
        archive(site, key)
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    text = site.new_node().restore(site.place, "--log-key-only").refused(2, "--backup")
    left, right = (each.bases[-1].backup.id for each in site.chains())
    for base, key in ((left, "left"), (right, "right")):
        assert base in text
        assert site.new_node().restore(site.place, "--log-key-only", "--backup", base).documents() == [
            key,
            "shared",
        ]
    prune = "backup", "prune", site.place, "--keep-days", 9
    assert site.stele(*prune, "--abandon", left, "--abandon", right).code == 2
    succeeds(site.stele(*prune, "--abandon", left))
    assert site.new_node().restore(site.place, "--log-key-only").documents() == ["right", "shared"]


@pytest.mark.parametrize(
    "writes", [1, pytest.param(30, marks=pytest.mark.extended)], ids=["shorter log", "longer log"]
)
def test_a_node_that_went_back_without_a_recovery_begins_another_history(site, writes):
    site.follow().stop()
    data_dir, copy = site.node.config.data_dir, site.folder / "copy"
    site.stop()
    shutil.copytree(data_dir, copy)
    site.restart()
    archive(site, *(f"lost {each}" for each in range(5)), until_base=False)
    site.stop()
    site.start(ServedNode(site.folder, {"data_dir": copy}))
    site.put(*map(str, range(writes)))
    archive(site)
    site.restore().refused(2, "diverged")
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    assert len(site.restore("--backup", site.chains()[0].bases[-1].backup.id).documents()) == 5


def test_two_clones_that_continue_one_chain_are_not_mixed(site):
    site.follow().stop()
    site.stop()
    shutil.copytree(site.node.config.data_dir, site.folder / "clone")
    second = shutil.copytree(site.place, site.folder / "second")
    site.restart()
    archive(site, "left", until_base=False)
    site.stop()
    site.start(ServedNode(site.folder, {"data_dir": site.folder / "clone"}))
    archive(site, "right", place=second, until_base=False)
    shutil.copytree(second, site.place, dirs_exist_ok=True)
    site.restore().refused(1, "another history")


def test_prune_keeps_every_time_since_the_given_days(site):
    times = []
    for key in "abc":
        archive(site, key, whole=True)
        times.append(site.chains()[0].until_us)
    follower = site.follow(until_base=False)
    first, second, third = site.chains()[0].bases
    assert "add --keep-days" in succeeds(site.stele("backup", "prune", site.place, "--keep", 1)).err
    assert len(site.chains()[0].bases) == 3

    count = len(segments_in(site.place))
    pruned = succeeds(prune_since(site, times[1]))
    assert f"can restore is {format_time(second.link.at_us)}" in pruned.err
    assert (site.chains()[0].bases, len(segments_in(site.place)) < count) == ([second, third], True)
    assert site.restore("--until", format_time(times[1]), "--yes").documents() == ["a", "b"]
    site.restore("--until", format_time(times[0]), "--yes").refused(2, "not known to be complete")
    assert not any(first.backup.id in str(each) for each in files_in(site.place))

    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    site.put("d")
    follower.catch_up()
    succeeds(site.stele("backup", "verify", site.place))
    assert site.restore().documents() == [*"abcd"]


def test_prune_removes_erased_contents_with_their_segments(site):
    follower = site.follow()
    site.put("secret")
    succeeds(site.stele("erasure", "create", "books", "t", "secret", "--all", "--reason", "x", "--wait"))
    follower.stop()
    with_secret = set(segments_in(site.place))
    archive(site, whole=True)
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    assert not with_secret & set(segments_in(site.place))


@pytest.mark.parametrize("damage", [pytest.param("missing", marks=pytest.mark.extended), "changed"])
def test_prune_keeps_the_last_sound_base(site, damage):
    archive(site, "a")
    archive(site, "b", whole=True)
    older, newer = site.chains()[0].bases
    file = (
        site.place
        / "archive/bases"
        / newer.backup.path_of(max(newer.backup.files, key=lambda each: each.size_bytes))
    )
    file.unlink() if damage == "missing" else file.write_bytes(file.read_bytes()[::-1])
    site.stele("backup", "prune", site.place, "--keep-days", 0)
    site.restore().refused(1)
    assert site.restore("--backup", older.backup.id).documents() == ["a", "b"]
    assert (
        advised("restart the archiver as (.*)", site.stele("backup", "verify", site.place).err)[-1]
        == "--whole"
    )
    archive(site, whole=True)
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    succeeds(site.stele("backup", "verify", site.place))


def test_prune_does_not_take_a_diverged_history_for_the_heir_of_a_damaged_base(site):
    archive(site, "shared")
    rehearsal = site.restore()
    archive(site, "real", whole=True)
    older, newer = (each.backup for each in site.chains()[0].bases)
    file = site.place / "archive/bases" / newer.path_of(max(newer.files, key=lambda each: each.size_bytes))
    file.write_bytes(file.read_bytes()[::-1])
    site.replace_by(rehearsal)
    archive(site, "a test payment")
    before = files_in(site.place)
    assert site.stele("backup", "prune", site.place, "--keep-days", 0).code == 6
    assert files_in(site.place) == before
    restored = site.new_node().restore(site.place, "--log-key-only", "--backup", older.id)
    assert restored.documents() == ["real", "shared"]


def test_the_archiver_replaces_a_base_that_was_deleted(site, monkeypatch):
    monkeypatch.setattr(follow, "BASE_LOOKUP_S", 0.0)
    follower = site.follow()
    shutil.rmtree(site.place / "archive/bases/backups")
    follower.until_said("stored the base", 2)
    assert site.restore().documents() == []


def test_prune_deletes_a_chain_whose_only_heir_goes_with_it(site):
    """The third chain does not name the first, whose newest segment has a ledger that was deleted since."""
    scratch = site.client.ledger(site.client.create_ledger("scratch", deletion_protection=False).name)
    scratch.create_table("t")
    site.put("a")  # Before the base, or its seal could be alone in the newest segment.
    follower = site.follow()
    scratch.put("t", "last", {})
    follower.catch_up()
    follower.stop()
    succeeds(site.stele("backup", "unfollow"))
    follower = site.follow()
    site.client.delete_ledger("scratch")
    site.put("b")
    follower.catch_up()
    follower.stop()
    succeeds(site.stele("backup", "unfollow"))
    archive(site, "c")
    first, _, third = site.chains()
    assert not third.continues(first)
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    assert site.chains() == [third]
    assert site.restore().documents() == [*"abc"]


def test_backups_beside_the_archive_are_pruned_by_age_or_abandoned(site):
    def create():
        return succeeds(site.stele("backup", "create", site.place, "-o", "json")).json["id"]

    def listed():
        return [each["id"] for each in succeeds(site.stele("backup", "list", site.place, "-o", "json")).json]

    create()
    since_us = round(datetime.now(UTC).timestamp() * 1e6)
    recent = [create(), create()]
    archive(site, "a")
    assert f"remains is {recent[0]}" in succeeds(prune_since(site, since_us)).err
    assert listed() == recent
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 9, "--abandon", recent[1]))
    assert (listed(), site.restore("--until", now()).code) == ([], 2)
    assert "steled restore" in site.stele("backup", "restore", site.place, site.folder / "data2").err


@pytest.mark.parametrize(("end_us", "ends"), [(15, ["new"]), (25, ["old", "new"])])
def test_a_chain_that_grew_after_the_comparison_is_a_history_of_its_own(end_us, ends):
    old = Chain("old", [Base(None, ChainLink("old", 10, {}))], SegmentName("old", 9, 8, end_us))
    new = Chain("new", [Base(None, ChainLink("new", 20, {"old": 20}))], None)
    assert [each.id for each in history_ends([old, new])] == ends


def test_a_base_without_its_proving_segment_does_not_count(site):
    archive(site, "a")
    archive(site, "b", whole=True)
    older, newer = site.chains()[0].bases
    (proof,) = [each for each in segments_in(site.place) if str(newer.link.at_us) in each.name]
    proof.unlink()
    assert site.stele("backup", "verify", site.place).code == 6
    listed = site.stele("backup", "list", site.place, "--archive", "-o", "json").json
    assert listed[1]["restores_until"] is None
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    assert site.chains()[0].bases == [older, newer]


def test_a_deleted_ledger_does_not_show_that_a_history_was_continued(site):
    scratch = site.client.ledger(site.client.create_ledger("scratch", deletion_protection=False).name)
    scratch.create_table("t")
    follower = site.follow()
    before = now()
    site.put("only in the old history")
    succeeds(site.stele("verify", "books", "--policy", site.policy))
    follower.catch_up()
    scratch.put("t", "last", {})
    follower.catch_up()
    site.replace_by(site.restore("--until", before, "--yes"))
    site.client.delete_ledger("scratch")
    archive(site)
    assert "diverged" in succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0)).err
    assert len(site.chains()) == 2


def test_a_later_backup_of_another_history_needs_a_choice(site):
    site.stop()
    shutil.copytree(site.node.config.data_dir, site.folder / "copy")
    site.restart()
    archive(site, *map(str, range(30)))
    site.stop()
    site.start(ServedNode(site.folder, {"data_dir": site.folder / "copy"}))
    site.put("only in the backup")
    succeeds(site.stele("backup", "create", site.place))
    site.restore().refused(2, "another history")


def test_only_the_older_of_archive_and_backups_can_be_abandoned_whole(site, monkeypatch):
    archive(site, "a")
    site.put("only in the backup")
    backup = succeeds(site.stele("backup", "create", site.place, "-o", "json")).json["id"]
    prune = "backup", "prune", site.place, "--keep-days", 0
    assert site.stele(*prune, "--abandon", backup).code == 2
    monkeypatch.setattr(archives, "_ENDED_AFTER", timedelta())
    abandon = advised(r"prune with (--abandon \S+)", succeeds(site.stele(*prune)).err)
    assert site.stele(*prune, *abandon, "--abandon", backup).code == 2
    succeeds(site.stele(*prune, *abandon))
    left = [each.name for each in files_in(site.place) if not {"files", "recipients"} & {*each.parts}]
    assert left == ["id"]
    assert site.restore().documents() == ["a", "only in the backup"]


@pytest.mark.extended
def test_check_backup_checks_both_the_archive_and_the_newest_backup(site):
    archive(site, "a")
    site.put("b")
    succeeds(site.stele("backup", "create", site.place))
    check = "check-backup", site.place, "--policy", site.policy, "--json"
    report = json.loads(succeeds(steled(*check)).out)
    assert report["backup"] != report["archive"]["backup"]
    for folder in ("files", "archive/bases/files"):
        (site.place / folder).rename(site.folder / "away")
        assert steled(*check).code == 1
        (site.folder / "away").rename(site.place / folder)


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("file", marks=pytest.mark.extended),
        pytest.param("link", marks=pytest.mark.extended),
        pytest.param("folder", marks=pytest.mark.extended),
        "denied",
    ],
)
def test_only_commands_that_answer_for_the_archive_need_it(site, monkeypatch, kind):
    succeeds(site.stele("backup", "create", site.place))
    top = site.place / "archive"
    if kind == "denied":
        denial = GenericError("Server returned non-2xx status code: 403 Forbidden: Access Denied")
        monkeypatch.setattr("stele.backup.archive.open_folder", Mock(side_effect=denial))
    elif kind == "folder":
        (top / "log").mkdir(parents=True)
    else:
        top.write_text("notes") if kind == "file" else top.symlink_to(site.folder)
    for command in (["list"], ["prune", "--keep", 1], ["restore", site.folder / "restored"]):
        succeeds(site.stele("backup", command[0], site.place, *command[1:]))
    (backup_id,) = Repository(str(site.place)).manifests()
    check = partial(steled, "check-backup", site.place, "--policy", site.policy)
    verify = partial(site.stele, "backup", "verify", site.place)
    prune = partial(site.stele, "backup", "prune", site.place, "--keep-days", 1)
    is_hidden = kind in ("link", "denied")
    for command, code in ((check, 2), (verify, 1), (prune, 1)):
        done = command()
        assert done.code == (code if is_hidden else 0)
        if is_hidden:
            succeeds(command(*advised(r"or add (\S+)", done.err)))
    for command in (check, verify):
        succeeds(command("--backup", backup_id))


def test_an_archive_that_has_lost_its_folder_of_bases_hides_no_backup(site):
    site.put("a")
    succeeds(site.stele("backup", "create", site.place))
    archive(site, "b")
    shutil.rmtree(site.place / "archive/bases")
    succeeds(site.stele("backup", "list", site.place))
    assert site.stele("backup", "verify", site.place).code == 1
    succeeds(site.stele("backup", "prune", site.place, "--keep", 1))
    (backup_id,) = advised(r"choose the backup (\S+)", site.restore().refused(2))
    assert site.restore("--backup", backup_id).documents() == ["a"]
    assert not (site.place / "archive/bases").exists()


def test_prune_deletes_the_draft_of_a_killed_archiver(site):
    archive(site, "a")
    draft = segments_in(site.place)[0].with_name(".stele-0123456789abcdef.tmp")
    draft.write_text("contents")
    os.utime(draft, (0, 0))
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))
    assert not draft.exists()
