"""An archive has one set of recipients at a time, and the mixed archives of 0.7.0 stay restorable."""

import json
import os
import shutil
import subprocess
from typing import NamedTuple
from unittest.mock import patch

import pyrage
import pytest

from stele.backup import follow
from stele.backup.archive import Archive
from stele.backup.repository import Repository
from stele.cli.backups import archives
from stele.common.errors import UsageError
from stele.encryption import Identities
from tests.advice.following import advised
from tests.archive.archiving import segments_in, steled, succeeds
from tests.forks import environment_of
from tests.releases import python_command, tree_of
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system


class Key(NamedTuple):
    name: str
    file: str

    @property
    def options(self):
        return {"recipient": (self.name,)}


@pytest.fixture
def keys(tmp_path):
    """Three pairs of keys."""
    secrets = [pyrage.x25519.Identity.generate() for _ in range(3)]
    for number, each in enumerate(secrets):
        (tmp_path / f"{number}.key").write_text(f"{each}\n")
    return [Key(str(each.to_public()), str(tmp_path / f"{n}.key")) for n, each in enumerate(secrets)]


def listed(site):
    return succeeds(site.stele("backup", "list", site.place, "--archive", "-o", "json")).json


def prune(site):
    succeeds(site.stele("backup", "prune", site.place, "--keep-days", 0))


def refusal(follower):
    error = follower.ended.exception(HANG_S)
    assert isinstance(error, UsageError)
    return str(error)


def write(site, key, *followers):
    site.put(key)
    for each in followers:
        each.catch_up()


def assert_only(site, key, documents):
    """After a prune, the archive names only `key`, and that key opens everything."""
    prune(site)
    rows = listed(site)
    assert [(each["encrypted"], each["recipients"]) for each in rows] == [(True, [key.name])]
    assert rows[0]["segment_recipients"] == [key.name]
    archive, identities = Archive(Repository(str(site.place))), Identities.read(key.file)
    for chain in archive.chain_ids():
        for segment in map(archive.read, archive.names(chain)):
            assert segment.is_encrypted
            segment.body(identities)
    assert "warning" not in succeeds(site.stele("backup", "verify", site.place)).err
    assert site.restore("--identity", key.file).documents() == documents


@pytest.mark.parametrize(
    "before",
    [
        pytest.param("none", marks=pytest.mark.extended),
        "--plain",
        pytest.param("old", marks=pytest.mark.extended),
    ],
)
def test_new_recipients_stop_the_other_archiver_until_it_has_them_too(site, keys, before):
    old, new, _ = keys
    options = {"none": {}, "--plain": {"plain": True}, "old": old.options}[before]
    first, second = site.follow(**options), site.follow(until_base=False, **options)
    write(site, "a", first, second)
    first.stop()
    first = site.follow(**new.options)
    error = refusal(second)
    write(site, "b", first)
    named = [[old.name] if before == "old" else [], [new.name]]
    assert [each["segment_recipients"] for each in listed(site)] == named
    assert_only(site, new, ["a", "b"])

    _, recipient = advised("again with (--recipient '.*?')", error)
    second = site.follow(until_base=False, recipient=(recipient,))
    first.stop()
    write(site, "c", second)
    assert_only(site, new, ["a", "b", "c"])


@pytest.mark.parametrize("had_recipients", [False, pytest.param(True, marks=pytest.mark.extended)])
@pytest.mark.parametrize("event", ["none", "prune", "unfollow", "recovery"])
def test_an_outdated_archiver_does_not_undo_a_change_by_starting_first(site, keys, had_recipients, event):
    old, new, _ = keys
    site.follow(**(old.options if had_recipients else {})).stop()
    site.follow(**new.options).stop()
    if event != "none":
        prune(site)
    if event == "unfollow":
        succeeds(site.stele("backup", "unfollow"))
    if event == "recovery":
        site.replace_by(site.restore("--identity", new.file))
    site.put("a")
    files = segments_in(site.place)
    refusal(site.follow(until_base=False, **(old.options if had_recipients else {})))
    assert segments_in(site.place) == files
    site.follow(until_base=event in ("unfollow", "recovery"), **new.options).catch_up()
    assert {tuple(each["recipients"]) for each in listed(site)[-1:]} == {(new.name,)}
    assert len(listed(site)) == {"prune": 1}.get(event, 2)


@pytest.mark.parametrize("has_recipients", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_a_return_to_earlier_recipients_needs_one_confirmation(site, keys, has_recipients):
    old, new, _ = keys
    options = old.options if has_recipients else {}
    site.follow(**options).stop()
    running = site.follow(**new.options)
    refused = site.stele("backup", "follow", site.place, *["--recipient", old.name] * has_recipients)
    assert refused.code == 2
    flags = advised(r"add ((?:--[a-z-]+ ?)+)", refused.err)
    site.follow(**options, **{each[2:].replace("-", "_"): True for each in flags}).stop()
    refusal(running)
    prune(site)
    write(site, "a", site.follow(until_base=False, **options))
    assert [each["recipients"] for each in listed(site)] == [[old.name] * has_recipients]
    assert site.restore("--identity", old.file).documents() == ["a"]


@pytest.mark.parametrize(
    "has_record", [True, pytest.param(False, marks=pytest.mark.extended)], ids=["recorded", "of 0.7.0"]
)
@pytest.mark.parametrize(
    "is_plain", [True, pytest.param(False, marks=pytest.mark.extended)], ids=["--plain", "old key"]
)
def test_outdated_flags_do_not_undo_a_change_after_a_prune(site, keys, has_record, is_plain):
    outdated = {"plain": True} if is_plain else keys[1].options
    site.follow(**outdated).stop()
    if not has_record:
        shutil.rmtree(site.place / "archive/recipients")
    current = site.follow(**keys[0].options)
    prune(site)
    refusal(site.follow(until_base=False, **outdated))
    write(site, "a", current)
    assert_only(site, keys[0], ["a"])


def test_a_first_plain_flag_ends_the_encryption(site, keys):
    site.follow(**keys[0].options).stop()
    site.follow(plain=True)
    assert [each["encrypted"] for each in listed(site)] == [True, False]


@pytest.mark.extended
@pytest.mark.parametrize("witness", ["prune", "archiver"])
def test_a_chain_that_an_archiver_of_0_7_has_joined_stays_mixed(site, keys, witness, monkeypatch):
    old, new, _ = keys
    monkeypatch.setattr(follow, "BASE_LOOKUP_S", 0.0)
    monkeypatch.setattr(follow if witness == "prune" else archives, "mark_if_mixed", lambda *_: None)
    current, tree = site.follow(**new.options), tree_of("c50c2554")
    command = python_command(tree, "-m", "stele.cli", "backup", "follow", site.place, "--recipient", old.name)
    with subprocess.Popen(command, env=environment_of(tree) | {"STELE_ENDPOINTS": site.node.url}) as other:
        try:
            current.until_said("earlier release")
        finally:
            other.terminate()
    with patch.object(follow, "_is_base_due", lambda chain: chain.base.backup.recipients != (new.name,)):
        current.until_said("stored the base", 2)
    prune(site)
    assert [(each["recipients"], each["segment_recipients"]) for each in listed(site)] == [([new.name], None)]


def test_an_outdated_archiver_that_claims_the_new_chain_first_still_stops(site, keys, monkeypatch):
    old, new, _ = keys
    outdated, record, waited = site.follow(**old.options), Archive.record_recipients, []

    def late(archive, chain, recipients, *former):
        if recipients.names == (new.name,) and not waited:
            waited.append(chain)
            eventually(lambda: chain in archive.recorded_recipients(), "the other archiver claims the chain")
        record(archive, chain, recipients, *former)

    monkeypatch.setattr(Archive, "record_recipients", late)
    current = site.follow(**new.options)
    refusal(outdated)
    write(site, "a", current)
    assert_only(site, new, ["a"])


def test_of_two_archivers_that_start_at_once_with_different_recipients_one_stops(site, keys):
    both = [site.follow(until_base=False, **each.options) for each in keys[:2]]
    eventually(lambda: any(each.ended.done() for each in both), "one archiver stops")
    winner = int(both[0].ended.done())
    refusal(both[1 - winner])
    both[winner].until_said("stored the base")
    write(site, "a", both[winner])
    assert_only(site, keys[winner], ["a"])


@pytest.mark.parametrize(
    "fate",
    [pytest.param(os.unlink, marks=pytest.mark.extended), lambda path: path.write_text("{")],
    ids=["expired", "damaged"],
)
def test_a_chain_without_its_record_is_not_continued(site, keys, fate):
    site.follow(**keys[0].options).stop()
    fate(next(site.place.glob("archive/recipients/*")))
    assert [each["segment_recipients"] for each in listed(site)] == [None]
    write(site, "a", site.follow(**keys[0].options))
    assert_only(site, keys[0], ["a"])


def mix(site, new, other, *, is_covered):
    """Archive as 0.7.0 did: the base is for `new`, and the second archiver has the options `other`.

    Both store "a". Unless `is_covered`, only the second stores "b".
    """

    def position_in(archiver, chain, _):
        position = follow.ArchivePosition(chain.id)
        return follow._advanced(position, archiver._archive.read(chain.end).head, "")

    first = site.follow(**new.options)
    with (
        patch.object(follow.Archiver, "_changes_recipients", return_value=False),
        patch.object(follow.Archiver, "_position_in", position_in),
    ):
        second = site.follow(until_base=False, **other)
        second.catch_up()
    write(site, "a", first, second)
    if not is_covered:
        first.stop()
    write(site, "b", second)
    if is_covered:
        # After the seal, the log rests. The second archiver then has the last word, but no further entry.
        succeeds(site.stele("verify", "books", "--policy", site.policy))
        first.catch_up()
        first.stop()
        with patch.object(follow, "HEARTBEAT_S", 0.0):
            second.catch_up()
    second.stop()
    shutil.rmtree(site.place / "archive/recipients")


def test_readable_segments_of_a_mixed_archive_are_reported_until_they_are_pruned(site, keys):
    new = keys[0]
    mix(site, new, {"plain": True}, is_covered=False)
    assert [(each["encrypted"], each["segment_recipients"]) for each in listed(site)] == [(False, None)]
    assert "without encryption" in succeeds(site.stele("backup", "verify", site.place)).err
    assert site.restore("--identity", new.file).documents() == ["a", "b"]
    site.follow(**new.options)
    assert_only(site, new, ["a", "b"])


@pytest.mark.parametrize("is_mixed", [pytest.param(False, marks=pytest.mark.extended), True])
def test_check_backup_reports_readable_segments(site, keys, is_mixed):
    mix(site, keys[0], {"plain": True} if is_mixed else keys[0].options, is_covered=True)
    checked = steled(
        "check-backup", site.place, "--policy", site.policy, "--identity", keys[0].file, "--json"
    )
    assert len(json.loads(succeeds(checked).out)["warnings"]) == is_mixed


@pytest.mark.extended
def test_a_mixed_archive_needs_one_identity_if_that_archiver_has_stored_every_write(site, keys):
    old, new, _ = keys
    mix(site, new, old.options, is_covered=True)
    assert site.restore("--identity", new.file).documents() == ["a", "b"]


def test_a_restore_of_a_mixed_archive_names_both_ways_out(site, keys):
    old, new, _ = keys
    mix(site, new, old.options, is_covered=False)
    assert [each["segment_recipients"] for each in listed(site)] == [None]
    error = site.restore("--identity", new.file).refused(2, "--identity")
    assert site.restore("--identity", new.file, "--identity", old.file).documents() == ["a", "b"]
    until = advised(r"add (--until \S+)", error)
    assert site.restore("--identity", new.file, *until, "--yes").documents() == ["a"]
    site.follow(**new.options)
    assert_only(site, new, ["a", "b"])


@pytest.mark.extended
def test_a_plain_chain_of_0_7_is_continued(site):
    site.follow().stop()
    shutil.rmtree(site.place / "archive/recipients")
    write(site, "a", site.follow(until_base=False))
    assert [(each["encrypted"], each["segment_recipients"]) for each in listed(site)] == [(False, [])]


@pytest.mark.extended
def test_the_bases_of_0_7_show_which_recipients_are_outdated(site, keys):
    for each in keys[:2]:
        site.follow(**each.options).stop()
    shutil.rmtree(site.place / "archive/recipients")
    refusal(site.follow(until_base=False, **keys[0].options))
