"""Advice about backups, and to consumers after a restore."""

import json
import shutil
from pathlib import Path
from unittest.mock import patch

import pytest

from node.upkeep.recovery import recover
from stele.backup.repository import Repository
from stele.client import BlockingLedger, PositionLost, Unavailable
from storage.errors import RestoreUnfinished
from tests.advice.following import advised, changes_of, succeeds, written
from tests.sink.test_events import SECRETS, receiving


@pytest.mark.parametrize("is_behind", [True, False], ids=["behind the backup", "ahead of it"])
def test_a_sink_delivers_every_change_after_a_restore(site, monkeypatch, is_behind):
    monkeypatch.setenv("STELE_WEBHOOK_SECRET", " ".join(SECRETS))
    with receiving() as receiver:
        url = f"http://127.0.0.1:{receiver.server_port}/"
        command = "sink", "webhook", "books", url, "--position-file", "position", "--once"
        site.put("o0")
        succeeds(site.stele(*command))
        site.put("o1", "o2", "o3")
        site.back_up()
        site.put("o4", "o5")
        receiver.status_of = lambda _: 410 if is_behind else 204
        assert bool(site.stele(*command).code) == is_behind
        site.restore()
        site.put("new")
        receiver.status_of = lambda _: 204
        first_seq = int(*advised(r"(?:begin with block|--from) (\d+)", site.stele(*command).err))
        receiver.events = [each for each in receiver.events if each["data"]["seq"] < first_seq]
        Path("position").unlink()
        succeeds(site.stele(*command, "--from", first_seq))
    puts = [each["data"] for each in receiver.events if each["type"] == "document.put"]
    assert [each["document"] for each in sorted(puts, key=lambda each: each["seq"])] == written(site.books)


def test_consumers_continue_after_two_restores(site):
    """One consumer has missed both restores, and the other only the second."""
    consumers = []
    for place in ("first", "second"):
        site.put(f"kept-{place}")
        site.back_up(place)
        site.put(*"abcdef")
        consumers.append(changes_of(site.books))
        site.restore(place)
    site.put("new")
    for seen in consumers:
        with pytest.raises(PositionLost) as lost:
            next(site.books.changes(after=seen[-1].position))
        first_seq = int(*advised(r"begin with block (\d+)", lost.value))
        assert first_seq == lost.value.kept_seq + 1
        assert seen[:first_seq] + changes_of(site.books, first_seq) == changes_of(site.books)
    later_seq = int(*advised(r"only the newest recovery, the blocks up to (\d+)", lost.value)) + 1
    assert later_seq > first_seq
    assert consumers[1][:later_seq] + changes_of(site.books, later_seq) == changes_of(site.books)


def test_watch_resumes_where_it_says(stele, books):
    for key in "abc":
        books.put("t", key, {})
    changes = changes_of(books)

    def breaking_off(*_, **__):
        yield from changes[:-2]
        raise Unavailable("no node answers")

    command = "watch", books.name, "--from", 0
    with patch.object(BlockingLedger, "changes", breaking_off):
        first = stele(*command)
    rest = succeeds(stele(*command, *advised("add (--after .*)", first.err), "--limit", 2))
    printed = [json.loads(line)["position"] for line in (first.out + rest.out).splitlines()]
    assert printed == [each.position for each in changes]


def test_a_backup_that_has_lost_files_is_made_again(site):
    complete = Repository.complete

    def pruned_first(self, backup, *arguments, **options):
        Path("backups", backup.path_of(backup.files[0])).unlink()
        return complete(self, backup, *arguments, **options)

    site.put("a")
    with patch.object(Repository, "complete", pruned_first):
        advised("(make it again)", site.stele("backup", "create", "backups").err)
    site.back_up()
    site.restore()
    assert written(site.books) == [{"key": "a"}]


def test_a_damaged_backup_is_deleted(site):
    site.put("a")
    site.back_up()
    (manifest,) = Path("backups/backups").glob("*.json")
    site.put("b")
    site.back_up()
    manifest.write_text("{")
    arguments = "backups", "--keep", 1
    refused = site.stele("backup", "prune", *arguments)
    succeeds(site.stele(*advised("delete it: stele (.*)", refused.err), *arguments))
    site.restore()
    assert written(site.books) == [{"key": "a"}, {"key": "b"}]


def test_an_unfinished_restore_is_repeated(site):
    def leave_unfinished(config):
        (config.data_dir / "restoring").mkdir(parents=True)
        (config.data_dir / "restoring" / "CURRENT").write_text("MANIF")
        with pytest.raises(RestoreUnfinished, match="repeat stele backup restore"):
            recover(config, "a fire", lambda: None)

    site.put("a")
    site.back_up()
    site.restore(before=leave_unfinished)
    assert written(site.books) == [{"key": "a"}]


def test_an_audit_continues_in_a_new_folder(stele, books):
    def audit(folder):
        return stele("audit", books.name, "--copy", folder, "--policy", "policy")

    books.put("t", "a", {"n": 1})
    succeeds(stele("policy", "make", books.name, "-o", "policy"))
    succeeds(audit("old"))
    whole = Path("old/journal.ndjson").read_bytes()
    Path("old/journal.ndjson").write_bytes(whole[: len(whole) // 2])
    (name,) = advised(r"copy its (\S+) into a new folder", audit("old").err)
    Path("new").mkdir()
    shutil.copy(Path("old", name), "new")
    succeeds(audit("new"))
    assert Path("new/journal.ndjson").read_bytes() == whole


def test_an_audit_begins_anew_after_a_recovery(site):
    def audit(folder):
        return site.stele("audit", "books", "--copy", folder, "--verifier-key", key)

    key = site.books.info().verifier_key
    site.back_up()
    site.put(*"abcdef")
    succeeds(audit("old"))
    site.restore()
    refused = audit("old")
    assert (refused.code, "checkpoint forget" in refused.err) == (6, False)
    advised("(audit into a new folder)", refused.err)
    succeeds(audit("new"))


def test_a_verifying_delta_sink_begins_anew_after_a_recovery(site):
    def sink(folder):
        return site.stele("sink", "delta", "books", folder, "--once", *trust)

    trust = "--verifier-key", site.books.info().verifier_key
    site.back_up()
    site.put(*"abcdef")
    succeeds(sink("old"))
    site.restore()
    succeeds(site.stele(*advised("`stele (checkpoint forget) LEDGER", sink("old").err), "books", *trust))
    succeeds(sink("new"))


def test_changes_of_an_unknown_ledger_point_to_the_acts(stele):
    refused = stele("changes", "absent")
    assert (refused.code, "--table ledgers" in refused.err) == (3, True)


def test_acts_on_ledgers_name_their_roles(stele):
    with patch("stele.cli.journal.changes.has_role", return_value=False):
        assert "auditor or admin" in stele("changes", "$access", "--table", "ledgers").err
